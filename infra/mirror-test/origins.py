"""Stand-ins for the origins of plain zones: npm's registry and an archive of apt.

`publish` creates a package around a random payload, and returns the SHA-256 of that payload.
"""

import base64
import hashlib
import json
import os
import tarfile
import time
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler as Request

from server import Origin, Response, sha256, write_random


class NpmRegistry(Origin):
    """A registry whose documents have absolute links. Like Verdaccio, it sends nothing from which a lifetime follows."""

    def answer(self, request: Request) -> Response:
        response = super().answer(request)
        response.headers.pop("Last-Modified", None)
        return response

    def publish(self, name: str) -> str:
        package, tarball, version = self.bed.folder(), self.folder / f"{name}.tgz", {"name": name, "version": "1.0.0"}
        payload = write_random(package / "payload", 2)
        (package / "package.json").write_text(json.dumps(version))
        with tarfile.open(tarball, "w:gz") as archive:
            archive.add(package, "package")
        integrity = base64.b64encode(hashlib.sha512(tarball.read_bytes()).digest()).decode()
        dist = {"tarball": f"{self.url}/{tarball.name}", "integrity": f"sha512-{integrity}"}
        (self.folder / name).write_text(json.dumps({"name": name, "versions": {"1.0.0": {**version, "dist": dist}}}))
        return sha256(payload)


class AptArchive(Origin):
    """A signed archive on a plain file server, with one suite for each package."""

    def publish(self, name: str) -> str:
        package, suite = write_random(self.folder / f"{name}.deb", 2), self.folder / "dists" / name
        index = suite / "main/binary-all/Packages"
        index.parent.mkdir(parents=True)
        index.write_text(
            f"Package: {name}\nVersion: 1\nArchitecture: all\nFilename: {package.name}\n"
            f"Size: {package.stat().st_size}\nSHA256: {sha256(package)}\n"
        )
        (suite / "Release").write_text(
            f"Suite: {name}\nDate: {formatdate(usegmt=True)}\nArchitectures: all\nComponents: main\n"
            f"SHA256:\n {sha256(index)} {index.stat().st_size} {index.relative_to(suite)}\n"
        )
        home = str(self.bed.folder())
        self.bed.callback(self.bed.run, "gpgconf", "--kill", "gpg-agent", GNUPGHOME=home)
        gpg = ["gpg", "--batch", "--homedir", home]
        self.bed.run(*gpg, "--passphrase", "", "--quick-generate-key", name, "ed25519")
        self.bed.run(*gpg, "--output", suite / "InRelease", "--clearsign", suite / "Release")
        self.bed.run(*gpg, "--output", self.folder / f"{name}.gpg", "--export")
        # Caches derive a lifetime from the age of a file.
        yesterday = time.time() - 86400
        for file in (package, index, suite / "InRelease"):
            os.utime(file, (yesterday, yesterday))
        return sha256(package)

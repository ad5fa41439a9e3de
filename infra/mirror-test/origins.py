"""Stand-ins for a registry, a hub, and indexes of packages.

`publish` creates an image, a model or a package around a random payload, and returns the SHA-256 of that payload.
"""

import base64
import hashlib
import json
import os
import re
import shutil
import tarfile
import time
import zipfile
from contextlib import closing
from email.utils import formatdate
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler as Request
from urllib.parse import parse_qs

from server import Origin, Response, json_response, sha256, write_random
from testbed import Testbed, start_registry

OCI = "application/vnd.oci.image"
HUB_TOKEN = "hf_example"


class Registry(Origin):
    """docker-registry behind bearer tokens, with redirects for blobs."""

    def __init__(self, bed: Testbed) -> None:
        super().__init__(bed)
        self.backend = start_registry(bed, self.folder)

    def publish(self, name: str, mib: int = 2) -> str:
        image = self.bed.folder()
        layer = sha256(write_random(image / "layer", mib))
        rootfs = {"type": "layers", "diff_ids": [f"sha256:{layer}"]}
        (image / "config").write_text(json.dumps({"architecture": "amd64", "os": "linux", "rootfs": rootfs}))

        def blob(kind: str, suffix: str) -> dict[str, object]:
            file = (image / kind).rename(image / sha256(image / kind))
            return {"mediaType": f"{OCI}.{kind}.{suffix}", "digest": f"sha256:{file.name}", "size": file.stat().st_size}

        blobs = {"config": blob("config", "v1+json"), "layers": [blob("layer", "v1.tar")]}
        manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", **blobs}
        (image / "manifest.json").write_text(json.dumps(manifest))
        target = f"docker://{self.backend}/team/{name}:latest"
        self.bed.run("skopeo", "copy", "--preserve-digests", "--dest-tls-verify=false", f"dir:{image}", target)
        shutil.rmtree(image)
        return layer

    def answer(self, request: Request) -> Response:
        path, _, query = request.path.partition("?")
        if path == "/token":
            token = self.sign(parse_qs(query).get("scope", [""])[0])
            return json_response({"token": token, "expires_in": self.signature_seconds})
        route = re.fullmatch(r"/v2/(.+)/(manifests|blobs|tags|referrers)/(.+)", path)
        scope = f"repository:{route[1]}:pull" if route else ""
        if not self.is_signed(scope, request.headers.get("Authorization", "").removeprefix("Bearer ")):
            challenge = f'Bearer realm="{self.url}/token",service="registry",scope="{scope}"'
            return Response(401, headers={"WWW-Authenticate": challenge})
        if route and route[2] == "blobs" and request.command == "GET":
            digest = route[3].removeprefix("sha256:")
            location = self.signed_url(f"/docker/registry/v2/blobs/sha256/{digest[:2]}/{digest}/data")
            return Response(307, headers={"Location": location})
        with closing(HTTPConnection(self.backend, timeout=60)) as backend:
            accept = ", ".join(request.headers.get_all("Accept", []))
            backend.request(request.command, request.path, headers={"Accept": accept})
            response = backend.getresponse()
            headers = {name: value for name, value in response.getheaders() if name not in ("Date", "Transfer-Encoding")}
            return Response(response.status, response.read(), headers)


class Hub(Origin):
    """A hub that announces Xet but does not serve it, so a client that tries Xet fails. `team/gated` needs a token."""

    def __init__(self, bed: Testbed) -> None:
        super().__init__(bed)
        self.digests: dict[str, str] = {}
        (self.folder / "config.json").write_text("{}")

    def publish(self, name: str, mib: int = 2) -> str:
        file = write_random(self.folder / "new", mib)
        self.digests[name] = file.rename(self.folder / sha256(file)).name
        return self.digests[name]

    def answer(self, request: Request) -> Response:
        path, _, query = request.path.partition("?")
        route = re.search(r"/team/([^/]+)/?([^/]*)", path)
        if not route or route[1] not in self.digests:
            return Response(401, headers={"X-Error-Code": "RepoNotFound"})
        if route[1] == "gated" and request.headers["Authorization"] != f"Bearer {HUB_TOKEN}":
            return Response(401, headers={"X-Error-Code": "GatedRepo"})
        repo, action, digest = f"team/{route[1]}", route[2], self.digests[route[1]]
        commit, xet, size = digest[:40], digest[::-1], (self.folder / digest).stat().st_size
        oid, headers = hashlib.sha1(b"blob 2\0{}").hexdigest(), {"X-Repo-Commit": commit}
        if action in ("", "revision"):
            siblings = [{"rfilename": name} for name in ("config.json", "payload")]
            return json_response({"id": repo, "sha": commit, "siblings": siblings})
        if action == "tree" and "cursor=" not in query:
            link = f'<{self.url}{path}?{query}&cursor=2>; rel="next"'
            return json_response([{"type": "file", "path": "config.json", "size": 2, "oid": oid}], Link=link)
        if action == "tree":
            large = {"lfs": {"oid": digest, "size": size, "pointerSize": 132}, "xetHash": xet}
            return json_response([{"type": "file", "path": "payload", "size": size, "oid": xet[:40], **large}])
        if path.startswith("/api/resolve-cache/"):
            return Response(200, self.folder / "config.json", headers | {"ETag": f'"{oid}"'})
        if path.endswith("/config.json"):
            location = f"/api/resolve-cache/models/{repo}/{commit}/config.json"
            return Response(307, headers=headers | {"Location": location, "X-Linked-ETag": f'"{oid}"'})
        if path.endswith("/payload"):
            link = f'<{self.url}/api/models/{repo}/xet-read-token/{commit}>; rel="xet-auth"'
            headers |= {"X-Linked-ETag": f'"{digest}"', "X-Linked-Size": str(size), "X-Xet-Hash": xet, "Link": link}
            return Response(302, headers=headers | {"Location": self.signed_url(f"/{digest}")})
        return Response(404, headers=headers | {"X-Error-Code": "EntryNotFound"})


class Index(Origin):
    """A Python index with its files on another port. The project `html` has no page in JSON."""

    def publish(self, name: str) -> str:
        payload, wheel = write_random(self.folder / "payload", 2), self.folder / f"{name}-1.0-py3-none-any.whl"
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n"
        wheel.with_suffix(".whl.metadata").write_text(metadata)
        files = {"METADATA": metadata, "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n", "RECORD": ""}
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.write(payload, "payload")
            for file, text in files.items():
                archive.writestr(f"{name}-1.0.dist-info/{file}", text)
        return sha256(payload)

    def answer(self, request: Request) -> Response:
        name = request.path.rstrip("/").rpartition("/")[2]
        wheel = self.folder / f"{name}-1.0-py3-none-any.whl"
        if request.path != f"/simple/{name}/" or not wheel.exists():
            return Response(404)
        url, json_type = f"{self.storage_url}/{wheel.name}", "application/vnd.pypi.simple.v1+json"
        if name != "html" and json_type in request.headers.get("Accept", ""):
            file = {"filename": wheel.name, "url": url, "hashes": {"sha256": sha256(wheel)}, "core-metadata": True}
            return json_response({"meta": {"api-version": "1.0"}, "name": name, "files": [file]}, json_type, Vary="Accept")
        page = f'<!DOCTYPE html><a href="{url}#sha256={sha256(wheel)}" data-core-metadata="true">{wheel.name}</a>'
        return Response(200, page.encode(), {"Content-Type": "text/html", "Vary": "Accept"})

    def answer_storage(self, request: Request) -> Response:
        return super().answer(request)


class NpmRegistry(Origin):
    """A registry whose documents have absolute links, and no explicit lifetime."""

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

"""Stand-ins for Python package indexes."""

import re
import zipfile
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler as Request
from pathlib import Path
from urllib.parse import quote

from network import LOOPBACK, Site
from server import BASIC, Origin, Response, json_response, redirect, sha256, write_random
from testbed import Testbed

JSON_TYPE = "application/vnd.pypi.simple.v1+json"


@dataclass
class Release:
    wheel: Path
    yanked: bool


class Index(Origin):
    """PyPI: files on another host, and redirects to the normal form of a name. The project `html` has no page in JSON."""

    zone = service = "pypi"
    # The path of the index at the origin and in the mirror, and the folder of its files.
    path, mirror_path, files = "/simple/", "/pypi/simple/", "packages"

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        super().__init__(bed, site)
        self.projects: dict[str, list[Release]] = {}
        (self.folder / self.files).mkdir(parents=True)

    def publish(self, name: str, version: str = "1.0", requires: str = "", yanked: bool = False) -> str:
        """Adds a wheel, and returns the SHA-256 of its payload."""
        stem = f"{name.replace('-', '_')}-{version}"
        payload, wheel = write_random(self.folder / "payload", 2), self.folder / self.files / f"{stem}-py3-none-any.whl"
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n" + (f"Requires-Dist: {requires}\n" if requires else "")
        wheel.with_suffix(".whl.metadata").write_text(metadata)
        files = {"METADATA": metadata, "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n", "RECORD": ""}
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.write(payload, f"{name}/payload")
            for file, text in files.items():
                archive.writestr(f"{stem}.dist-info/{file}", text)
        self.projects.setdefault(name, []).append(Release(wheel, yanked))
        return sha256(payload)

    def link(self, wheel: Path) -> str:
        return f"{self.storage_url}/{self.files}/{quote(wheel.name)}"

    def answer(self, request: Request) -> Response:
        name = re.sub(r"[-_.]+", "-", request.path.removeprefix(self.path).rstrip("/")).lower()
        if name not in self.projects:
            return Response(404)
        if request.path != f"{self.path}{name}/":
            return redirect(301, f"{self.path}{name}/")
        if name == "html" or JSON_TYPE not in request.headers.get("Accept", ""):
            return self.html_page(name, ' data-core-metadata="true" data-requires-python="&gt;=3.8"')
        files = [
            {
                "filename": release.wheel.name,
                "url": self.link(release.wheel),
                "hashes": {"sha256": sha256(release.wheel)},
                "core-metadata": True,
                "yanked": release.yanked,
            }
            for release in self.projects[name]
        ]
        return json_response({"meta": {"api-version": "1.0"}, "name": name, "files": files}, JSON_TYPE, Vary="Accept")

    def html_page(self, name: str, attributes: str = "") -> Response:
        page = "<!DOCTYPE html>"
        for release in self.projects[name]:
            wheel, yanked = release.wheel, ' data-yanked=""' if release.yanked else ""
            page += f'<a href="{self.link(wheel)}#sha256={sha256(wheel)}"{attributes}{yanked}>{wheel.name}</a><br/>'
        return Response(200, page.encode(), {"Content-Type": "text/html", "Vary": "Accept"})

    def answer_storage(self, request: Request) -> Response:
        self.leaked_credentials += "Authorization" in request.headers
        return Origin.answer(self, request)


class PyTorch(Index):
    """A bucket: only HTML, and 403 for a missing key. Links lead above the index, or to another host (pytorch/pytorch#189056)."""

    zone = service = "pytorch"
    path, mirror_path, files = "/whl/cpu/", "/pytorch/whl/cpu/", "whl"

    def link(self, wheel: Path) -> str:
        url = super().link(wheel)
        return url if wheel.name.startswith("torch") else url.removeprefix(self.storage_url)

    def answer(self, request: Request) -> Response:
        name = request.path.removeprefix(self.path).rstrip("/")
        response = self.html_page(name) if name in self.projects else Origin.answer(self, request)
        if response.status == 404:
            return Response(403, b"<Error><Code>AccessDenied</Code></Error>", {"Content-Type": "application/xml"})
        return response


class CompanyIndex(Index):
    """An index that serves its own files. Projects with `private` in their name need the login."""

    def link(self, wheel: Path) -> str:
        return f"../../{self.files}/{quote(wheel.name)}"

    def answer(self, request: Request) -> Response:
        if "private" in request.path and request.headers["Authorization"] != f"Basic {BASIC}":
            return Response(401, headers={"WWW-Authenticate": 'Basic realm="index"'})
        return super().answer(request) if request.path.startswith(self.path) else Origin.answer(self, request)


class PlacedIndex(CompanyIndex):
    """The same at any path, with absolute links to files that lie elsewhere on its host."""

    def link(self, wheel: Path) -> str:
        return f"{self.url}/{self.files}/{quote(wheel.name)}"

    def answer(self, request: Request) -> Response:
        return Origin.answer(self, request) if request.path.startswith(f"/{self.files}/") else super().answer(request)

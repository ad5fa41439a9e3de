"""A stand-in for the Hugging Face Hub."""

import hashlib
import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler as Request
from pathlib import PurePosixPath
from urllib.parse import parse_qs, parse_qsl, quote, unquote, urlencode

from network import LOOPBACK, Site
from server import Origin, Response, json_response, redirect, sha256, write_random
from testbed import Testbed

# llama.cpp ignores a shorter token.
HUB_TOKEN = "hf_" + "example" * 5
ENTRIES_PER_PAGE = 4
DATE = "2025-01-01T00:00:00.000Z"
API = re.compile(r"/api/(models|datasets|kernels)/([^/]+/[^/]+)/?([^/]*)/?([^/]*)/?(.*)")
RESOLVE = re.compile(r"/(?:(datasets|kernels)/)?([^/]+/[^/]+)/(resolve)/([^/]+)/(.+)")
RESOLVE_CACHE = re.compile(r"/api/resolve-cache/(\w+)/([^/]+/[^/]+)()/([^/]+)/(.+)")
# A tokenizer that transformers can load. Like most models, it lacks the optional files.
MODEL_FILES: dict[str, str | int] = {
    "config.json": '{"model_type": "bert", "vocab_size": 7}',
    "tokenizer_config.json": '{"do_lower_case": true}',
    "vocab.txt": "[PAD]\n[UNK]\n[CLS]\n[SEP]\n[MASK]\nhello\nworld\n",
    "docs/read me+ü.md": "A name that needs escaping.",
    "docs/empty": "",
}


@dataclass
class File:
    sha256: str
    git_oid: str
    size: int
    is_large: bool


@dataclass
class Route:
    kind: str
    name: str
    action: str
    revision: str
    path: str


def error(status: int, code: str, message: str) -> Response:
    headers = {"Content-Type": "application/json", "X-Error-Message": message} | ({"X-Error-Code": code} if code else {})
    return Response(status, json.dumps({"error": message}).encode(), headers)


def has_token(request: Request) -> bool:
    return request.headers["Authorization"] == f"Bearer {HUB_TOKEN}"


class Hub(Origin):
    """A hub that announces Xet but does not serve it, so a client that tries Xet fails.

    A repository with `private` in its name exists only for the token. One with `gated` is listed for all clients, with stars for
    its checksums. `team/renamed` redirects to `team/app`.
    """

    zone = service = "huggingface"

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        super().__init__(bed, site)
        self.revisions: dict[tuple[str, str], dict[str, str]] = {}
        self.commits: dict[str, dict[str, File]] = {}
        self.limited = False

    def publish(self, name: str, mib: int = 2) -> str:
        """Commits a model to `team/NAME`, and returns the SHA-256 of its file `payload`."""
        return self.commit(f"team/{name}", MODEL_FILES | {"payload": mib})["payload"].sha256

    def commit(self, name: str, files: Mapping[str, str | int], kind: str = "models", branch: str = "main") -> dict[str, File]:
        """Moves a branch to a new commit. Each file is a text, or the size of a large file in MiB."""
        commit = os.urandom(20).hex()
        self.commits[commit] = {path: self.store(content) for path, content in files.items()}
        self.revisions.setdefault((kind, name), {}).update({branch: commit, commit: commit})
        return self.commits[commit]

    def store(self, content: str | int) -> File:
        file = self.folder / "new"
        if isinstance(content, int):
            write_random(file, content)
            oid = os.urandom(20).hex()
        else:
            oid = hashlib.sha1(f"blob {file.write_bytes(content.encode())}\0{content}".encode()).hexdigest()
        file = file.rename(self.folder / sha256(file))
        return File(file.name, oid, file.stat().st_size, isinstance(content, int))

    def answer(self, request: Request) -> Response:
        path = request.path.partition("?")[0]
        if self.limited and not has_token(request):
            response = error(429, "", "We had to rate limit your IP.")
            response.headers |= {"RateLimit": '"api";r=0;t=1', "RateLimit-Policy": '"fixed window";"api";q=500;w=300'}
            return response
        if path == "/api/organizations/team/overview":
            return json_response({"name": "team", "fullname": "Team", "avatarUrl": "", "numModels": 1})
        if not (parts := RESOLVE_CACHE.fullmatch(path) or API.fullmatch(path) or RESOLVE.fullmatch(path)):
            return error(404, "", "Sorry, we can't find the page you are looking for.")
        action = "resolve-cache" if parts.re is RESOLVE_CACHE else parts[3]
        route = Route(parts[1] or "models", parts[2], action, unquote(parts[4]) or "main", unquote(parts[5]))
        if route.name == "team/renamed":
            return redirect(307, request.path.replace(route.name, "team/app", 1))
        if refusal := self.refusal(request, route):
            return refusal
        if not (commit := self.revisions[route.kind, route.name].get(route.revision)):
            return error(404, "RevisionNotFound", f"Invalid rev id: {quote(route.revision)}")
        if not action.startswith("resolve"):
            return self.answer_api(request, route, commit)
        response = self.answer_file(route, commit)
        response.headers["X-Repo-Commit"] = commit
        return response

    def refusal(self, request: Request, route: Route) -> Response | None:
        exists = (route.kind, route.name) in self.revisions
        if has_token(request):
            return None if exists else error(404, "RepoNotFound", "Repository not found")
        if not exists or "private" in route.name:
            return error(401, "", "Invalid username or password.")
        if "gated" in route.name and route.action not in ("", "revision", "tree", "refs", "paths-info"):
            return error(401, "GatedRepo", f"Access to model {route.name} is restricted.")
        return None

    def answer_file(self, route: Route, commit: str) -> Response:
        if not (file := self.commits[commit].get(route.path)):
            return error(404, "EntryNotFound", "Entry not found")
        if file.is_large:
            link = f'<{self.url}/api/{route.kind}/{route.name}/xet-read-token/{commit}>; rel="xet-auth"'
            headers = {"X-Linked-ETag": f'"{file.sha256}"', "X-Linked-Size": str(file.size), "X-Xet-Hash": file.sha256[::-1], "Link": link}
            return Response(302, headers=headers | {"Location": self.signed_url(f"/{file.sha256}")})
        if route.action == "resolve-cache" or re.search("gated|private", route.name):
            return Response(200, self.folder / file.sha256, {"ETag": f'"{file.git_oid}"', "Accept-Ranges": "bytes"})
        location = f"/api/resolve-cache/{route.kind}/{route.name}/{commit}/{quote(route.path, safe='')}?etag=%22{file.git_oid}%22"
        return Response(307, headers={"Location": location, "X-Linked-ETag": f'"{file.git_oid}"'})

    def answer_api(self, request: Request, route: Route, commit: str) -> Response:
        entries = self.entries(commit, hidden="gated" in route.name and not has_token(request))
        match route.action:
            case "" | "revision":
                access = {"private": "private" in route.name, "gated": "manual" if "gated" in route.name else False}
                siblings = [{"rfilename": path} for path in self.commits[commit]]
                return json_response({"id": route.name, "sha": commit, "tags": [], "siblings": siblings, **access})
            case "refs":
                return json_response(
                    {"branches": [{"name": "main", "ref": "refs/heads/main", "targetCommit": commit}], "tags": [], "converts": []}
                )
            case "commits":
                return json_response([{"id": commit, "authors": [], "date": DATE, "title": "Upload", "message": ""}])
            case "auth-check":
                return Response(200, b"OK", {"Content-Type": "text/plain"})
            case "paths-info" if request.command == "POST":
                body, is_json = request.rfile.read().decode(), request.headers.get_content_type() == "application/json"
                paths = (json.loads(body) if is_json else parse_qs(body)).get("paths", [])
                return json_response([entries[path] for path in paths if path in entries])
            case "tree" if not route.path or route.path in entries:
                return self.answer_tree(request, PurePosixPath(route.path), entries)
        return error(404, "EntryNotFound", f'{quote(route.path)} does not exist on "{route.revision}"')

    def entries(self, commit: str, hidden: bool) -> dict[str, dict[str, object]]:
        entries: dict[str, dict[str, object]] = {}
        last_commit = {"id": commit, "title": "Upload", "date": DATE}
        for path, file in self.commits[commit].items():
            for parent in map(str, PurePosixPath(path).parents[:-1]):
                entries[parent] = {"type": "directory", "oid": commit[::-1], "size": 0, "path": parent, "lastCommit": last_commit}
            entries[path] = {"type": "file", "oid": file.git_oid, "size": file.size, "path": path, "lastCommit": last_commit}
            if file.is_large:
                digest = "*" * 64 if hidden else file.sha256
                entries[path] |= {"lfs": {"oid": digest, "size": file.size, "pointerSize": 132}, "xetHash": digest[::-1]}
        return entries

    def answer_tree(self, request: Request, folder: PurePosixPath, entries: dict[str, dict[str, object]]) -> Response:
        target, _, query = request.path.partition("?")
        fields = dict(parse_qsl(query))
        depth = None if fields.get("recursive", "").lower() in ("true", "1") else 1
        listed = [entry for path, entry in entries.items() if folder in PurePosixPath(path).parents[:depth]]
        start = int(fields.get("cursor", 0))
        end = start + ENTRIES_PER_PAGE
        response = json_response(listed[start:end])
        if end < len(listed):
            response.headers["Link"] = f'<{self.url}{target}?{urlencode(fields | {"cursor": str(end)})}>; rel="next"'
        return response

"""Stand-ins for container registries. Each puts the behaviour of one service in front of docker-registry."""

import base64
import json
import re
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler as Request
from urllib.parse import parse_qs, parse_qsl, quote

from images import DOCKER, INDEX, Repository
from network import LOOPBACK, Site
from server import BASIC, PASSWORD, USER, Origin, Response, json_response, redirect, sha256, write_random
from testbed import Testbed, start_registry

TAGS_PER_PAGE = 2


@dataclass
class Route:
    repository: str
    kind: str
    reference: str
    query: dict[str, str]


def parse_route(target: str) -> Route | None:
    path, _, query = target.partition("?")
    parts = re.fullmatch(r"/v2/(.+)/(manifests|blobs|tags|referrers)/(.+)", path)
    return Route(parts[1], parts[2], parts[3], dict(parse_qsl(query))) if parts else None


def error(status: int, code: str, message: str) -> Response:
    return Response(status, json.dumps({"errors": [{"code": code, "message": message}]}).encode(), {"Content-Type": "application/json"})


class Registry(Origin):
    """A registry with bearer tokens, paged tags and redirects for blobs. Repositories with `private` in their name need the login."""

    # The name of the registry in images, and its word for `pop mirror add`.
    zone, service = "registry.example", ""
    token_path, blob_redirect, has_referrers = "/token", 307, True

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        super().__init__(bed, site)
        self.backend, self.realm = start_registry(bed, self.folder), self.url + self.token_path
        self.repositories: set[str] = set()

    def repository(self, name: str) -> Repository:
        self.repositories.add(name)
        return Repository(self.bed, self.backend, name)

    def publish(self, name: str, mib: int = 2) -> str:
        """Pushes `team/NAME:latest`, and returns the SHA-256 of its layer."""
        layer = write_random(self.bed.folder() / "layer", mib)
        digest = sha256(layer)
        self.repository(f"team/{name}").push_image("latest", layer)
        return digest

    def may_pull(self, user: str, repository: str) -> bool:
        return repository in self.repositories and (user == USER or "private" not in repository)

    def answer_token(self, request: Request) -> Response:
        fields = parse_qs(request.rfile.read().decode() if request.command == "POST" else request.path.partition("?")[2])
        login = request.headers["Authorization"] or fields.get("password", [""])[0]
        if login not in ("", f"Basic {BASIC}", PASSWORD):
            return self.refuse_login()
        return self.issue_token(USER if login else "anonymous", re.findall(r"repository:([^:]+):", " ".join(fields.get("scope", []))))

    def refuse_login(self) -> Response:
        return error(401, "UNAUTHORIZED", "incorrect username or password")

    def issue_token(self, user: str, repositories: list[str]) -> Response:
        claims = "+".join([user, *repositories])
        token = f"{claims}~{self.sign(claims)}"
        return json_response({"token": token, "access_token": token, "expires_in": self.signature_seconds})

    def user(self, request: Request, route: Route | None) -> str | None:
        """Returns the owner of the request's token, if the token is valid for this route."""
        claims, _, signature = request.headers.get("Authorization", "").removeprefix("Bearer ").partition("~")
        user, *repositories = claims.split("+")
        return user if self.is_signed(claims, signature) and (not route or route.repository in repositories) else None

    def challenge(self, route: Route | None, suffix: str = "") -> Response:
        response = error(401, "UNAUTHORIZED", "authentication required")
        scope = f',scope="repository:{route.repository}:pull"' if route else ""
        response.headers["WWW-Authenticate"] = f'Bearer realm="{self.realm}",service="{self.zone}"{scope}{suffix}'
        return response

    def answer(self, request: Request) -> Response:
        if request.path.partition("?")[0] == self.token_path:
            return self.answer_token(request)
        route = parse_route(request.path)
        if not (user := self.user(request, route)):
            return self.challenge(route)
        if not route:
            return self.forward(request.command, request.path)
        if not self.may_pull(user, route.repository):
            return self.challenge(route, ',error="insufficient_scope"')
        return self.serve(request, route)

    def serve(self, request: Request, route: Route) -> Response:
        """Answers a request that is authorized."""
        path = f"/v2/{route.repository}/{route.kind}/{route.reference}"
        if route.kind == "blobs" and request.command == "GET" and self.forward("HEAD", path).status == 200:
            return self.redirect_blob(route)
        if route.kind == "referrers" and self.has_referrers:
            return self.referrers(route)
        response = self.forward(request.command, path, ", ".join(request.headers.get_all("Accept", [])))
        if route.kind == "tags" and response.status == 200 and isinstance(response.body, bytes) and response.body:
            return self.page(route, json.loads(response.body)["tags"])
        return response

    def redirect_blob(self, route: Route) -> Response:
        digest = route.reference.removeprefix("sha256:")
        return redirect(self.blob_redirect, self.signed_url(f"/docker/registry/v2/blobs/sha256/{digest[:2]}/{digest}/data"))

    def referrers(self, route: Route) -> Response:
        # docker-registry lacks this API, so the clients that push to it keep the list under a tag.
        stored = self.forward("GET", f"/v2/{route.repository}/manifests/{route.reference.replace(':', '-')}", INDEX)
        manifests = json.loads(stored.body)["manifests"] if stored.status == 200 and isinstance(stored.body, bytes) else []
        headers = {}
        if wanted := route.query.get("artifactType"):
            manifests = [manifest for manifest in manifests if manifest.get("artifactType") == wanted]
            headers["OCI-Filters-Applied"] = "artifactType"
        return json_response({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}, INDEX, **headers)

    def page(self, route: Route, tags: list[str]) -> Response:
        rest = sorted(tag for tag in tags if tag > route.query.get("last", ""))
        response = json_response({"name": route.repository, "tags": rest[:TAGS_PER_PAGE]})
        if len(rest) > TAGS_PER_PAGE:
            response.headers["Link"] = f'<{self.next_page(route, rest[TAGS_PER_PAGE - 1])}>; rel="next"'
        return response

    def next_page(self, route: Route, last: str) -> str:
        return f"/v2/{route.repository}/tags/list?last={last}&n={TAGS_PER_PAGE}"

    def forward(self, method: str, path: str, accept: str = "") -> Response:
        with closing(HTTPConnection(self.backend, timeout=60)) as backend:
            backend.request(method, path, headers={"Accept": accept})
            response = backend.getresponse()
            headers = {name: value for name, value in response.getheaders() if name not in ("Date", "Transfer-Encoding")}
            return Response(response.status, response.read(), headers)


class DockerHub(Registry):
    """Tokens come from another host. Each `GET` of a manifest is a pull, and only anonymous pulls are limited (docker/hub-feedback#2464)."""

    zone, service = "docker.io", "docker"

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        super().__init__(bed, site)
        self.realm = self.listen("auth", self.answer_token) + self.token_path
        self.pulls, self.limited, self.behind_firewall = 0, False, False

    def answer(self, request: Request) -> Response:
        if self.behind_firewall:
            return Response(403, b"<p>Blocked", {"Content-Type": "text/html"})
        return super().answer(request)

    def serve(self, request: Request, route: Route) -> Response:
        response = super().serve(request, route)
        if route.kind == "manifests":
            limited = self.limited and self.user(request, route) != USER
            if request.command == "GET":
                self.pulls += 1
                if limited:
                    response = error(429, "TOOMANYREQUESTS", "You have reached your unauthenticated pull rate limit.")
            response.headers |= {"RateLimit-Limit": "100;w=21600", "RateLimit-Remaining": f"{0 if limited else 99};w=21600"}
        return response


class GitHub(Registry):
    """The token service itself refuses, and `/v2/` names a scope that does not exist (oras-project/oras#1128)."""

    zone, service, has_referrers = "ghcr.io", "github", False

    def refuse_login(self) -> Response:
        return error(403, "DENIED", "denied")

    def issue_token(self, user: str, repositories: list[str]) -> Response:
        if not self.repositories.issuperset(repositories):
            return error(403, "DENIED", "requested access to the resource is denied")
        if not all(self.may_pull(user, name) for name in repositories):
            return error(401, "UNAUTHORIZED", "authentication required")
        return super().issue_token(user, repositories)

    def challenge(self, route: Route | None, suffix: str = "") -> Response:
        return super().challenge(route, suffix if route else ',scope="repository:user/image:pull"')


class Quay(Registry):
    """Public repositories need no token. Pages have absolute links with a cursor (TritonDataCenter/node-docker-registry-client#12)."""

    zone, service, token_path, blob_redirect = "quay.io", "quay", "/v2/auth", 302

    def user(self, request: Request, route: Route | None) -> str | None:
        if route and "Authorization" not in request.headers and self.may_pull("anonymous", route.repository):
            return "anonymous"
        return super().user(request, route)

    def page(self, route: Route, tags: list[str]) -> Response:
        last = base64.b64decode(route.query.get("next_page", "")).decode()
        return super().page(route, [tag for tag in tags if tag > last])

    def next_page(self, route: Route, last: str) -> str:
        return f"{self.url}/v2/{route.repository}/tags/list?next_page={quote(base64.b64encode(last.encode()))}&n={TAGS_PER_PAGE}"


class Kubernetes(Registry):
    """It has no tokens, and redirects all requests to a bucket or to another registry (archeio in kubernetes/registry.k8s.io)."""

    zone, service = "registry.k8s.io", "kubernetes"
    prefix = "k8s-artifacts-prod/images"

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        super().__init__(bed, site)
        self.upstream = self.listen("upstream", self.answer_upstream)

    def answer(self, request: Request) -> Response:
        if not (route := parse_route(request.path)):
            return self.forward(request.command, request.path)
        if route.kind == "blobs" and self.forward("HEAD", request.path).status == 200:
            return self.redirect_blob(route)
        return redirect(307, f"{self.upstream}/v2/{self.prefix}{request.path.removeprefix('/v2')}")

    def answer_upstream(self, request: Request) -> Response:
        route = parse_route(request.path.replace(f"/{self.prefix}", "", 1))
        return self.serve(request, route) if route else Response(404)

    def page(self, route: Route, tags: list[str]) -> Response:
        return json_response({"child": [], "manifest": {}, "name": f"{self.prefix}/{route.repository}", "tags": sorted(tags)})


class Amazon(Registry):
    """It refuses `HEAD` of a blob, and names no digest for `GET` of a manifest (distribution/distribution#3792)."""

    zone, token_path = "public.ecr.aws", "/token/"

    def serve(self, request: Request, route: Route) -> Response:
        if (request.command, route.kind) == ("HEAD", "blobs"):
            return self.challenge(route)
        response = super().serve(request, route)
        if request.command == "GET":
            response.headers.pop("Docker-Content-Digest", None)
        return response


class Ollama(Registry):
    """It has no tokens. Manifests are plain text (ollama/ollama#6470), and cannot be read by digest (ollama/ollama#5298)."""

    zone = "registry.ollama.ai"

    def answer(self, request: Request) -> Response:
        if not (route := parse_route(request.path)):
            return Response(404)
        if route.kind != "manifests":
            return self.serve(request, route)
        if route.reference.startswith("sha256:"):
            return error(500, "INTERNAL_ERROR", "internal error")
        response = self.forward("GET", request.path, f"{DOCKER}.distribution.manifest.v2+json")
        return Response(response.status, response.body, {"Content-Type": "text/plain; charset=utf-8"})

"""The HTTP server of all stand-ins, with signed URLs, faults and counters."""

import base64
import hashlib
import hmac
import io
import json
import os
import re
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler as Request
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Literal
from urllib.parse import unquote_plus

from network import LOOPBACK, Site
from testbed import Testbed

MIB = 1 << 20
# Shorter than the wait for revalidation, so that a mirror which keeps a signed URL or a token fails.
SIGNATURE_SECONDS = 8
Fault = Literal["down", "silent", "429", "503", "wrong byte"]
# An outage is a drop after which all requests fail for `OUTAGE_SECONDS`.
Interruption = Literal["stall", "drop", "outage"]
OUTAGE_SECONDS = 5
# The account at registries and indexes.
USER, PASSWORD = "robot", "s3cret:of/the+robot"
BASIC = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()


@dataclass
class Response:
    status: int
    body: bytes | Path = b""
    headers: dict[str, str] = field(default_factory=dict)


def json_response(value: object, content_type: str = "application/json", **headers: str) -> Response:
    return Response(200, json.dumps(value).encode(), {"Content-Type": content_type, **headers})


def redirect(status: int, location: str) -> Response:
    return Response(status, headers={"Location": location})


def sha256(file: Path) -> str:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def write_random(file: Path, mib: int) -> Path:
    with file.open("wb") as output:
        output.writelines(os.urandom(MIB) for _ in range(mib))
    return file


class Origin:
    """A server at `url`, and its storage for large files at `storage_url`."""

    def __init__(self, bed: Testbed, site: Site = LOOPBACK) -> None:
        self.bed, self.folder, self.key = bed, bed.folder(), os.urandom(16)
        self.fault: Fault | None = None
        # Each entry ends one transfer when it reaches this offset, a multiple of 1 MiB.
        self.interruptions: dict[int, Interruption] = {}
        self.down_until = 0.0
        self.site, self.ended = site, threading.Event()
        self.servers: list[ThreadingHTTPServer] = []
        bed.callback(self.stop)
        self.bytes_per_second = float("inf")
        self.signature_seconds = SIGNATURE_SECONDS
        self.file_bytes = self.leaked_credentials = 0
        self.lock = threading.Lock()
        self.url, self.storage_url = self.listen("download", self.answer), self.listen("storage", self.answer_storage)
        self.host = self.url.partition("://")[2]

    def stop(self) -> None:
        """Closes all ports, so that connections are refused."""
        self.fault = "down"
        self.ended.set()
        for server in self.servers:
            server.shutdown()
            server.server_close()

    def answer(self, request: Request) -> Response:
        # Like S3, this reads a plus as a space.
        file = (self.folder / unquote_plus(request.path.partition("?")[0]).lstrip("/")).resolve()
        if not file.is_relative_to(self.folder.resolve()) or not file.is_file():
            return Response(404)
        modified = request.date_time_string(file.stat().st_mtime)
        if request.headers["If-Modified-Since"] == modified:
            return Response(304)
        return Response(200, file, {"Last-Modified": modified, "Accept-Ranges": "bytes"})

    def answer_storage(self, request: Request) -> Response:
        self.leaked_credentials += "Authorization" in request.headers
        path, _, signature = request.path.partition("?signature=")
        return Origin.answer(self, request) if self.is_signed(path, signature) else Response(403)

    def sign(self, subject: str, expiry: str = "") -> str:
        expiry = expiry or str(int(time.time()) + 1 + self.signature_seconds)
        return f"{expiry}-{hmac.digest(self.key, f'{subject} {expiry}'.encode(), 'sha256').hex()}"

    def is_signed(self, subject: str, signature: str) -> bool:
        expiry = signature.partition("-")[0]
        return signature == self.sign(subject, expiry) and time.time() < int(expiry)

    def signed_url(self, path: str) -> str:
        return f"{self.storage_url}{path}?signature={self.sign(path)}"

    def listen(self, role: str, answer: Callable[[Request], Response]) -> str:
        origin = self

        class Handler(Request):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_GET(self) -> None:
                if origin.fault == "silent":
                    origin.ended.wait()
                if origin.fault == "down" or time.monotonic() < origin.down_until:
                    self.close_connection = True
                else:
                    origin.send(self, Response(int(origin.fault)) if origin.fault in ("429", "503") else answer(self))

            do_HEAD = do_GET

            def do_POST(self) -> None:
                # Consumes the body even if the answer does not need it.
                stream, self.rfile = self.rfile, io.BytesIO(self.rfile.read(int(self.headers.get("Content-Length", 0))))
                self.do_GET()
                self.rfile = stream

            def handle(self) -> None:
                with suppress(ConnectionError, ssl.SSLError):
                    super().handle()

            def log_message(self, format: str, *args: object) -> None:
                if origin.bed.setup.verbose:
                    headers = getattr(self, "headers", {})
                    print(f"  {role}: {format % args}", headers.get("User-Agent", "")[:20], headers.get("Range", ""), file=sys.stderr)

        class Server(ThreadingHTTPServer):
            address_family = socket.AF_INET6 if ":" in origin.site.address else socket.AF_INET
            request_queue_size = 128

        server = Server((self.site.address, 0), Handler)
        if self.site.tls:
            server.socket = self.bed.setup.network.tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        self.servers.append(server)
        return self.site.url(role, server.server_port)

    def send(self, request: Request, response: Response) -> None:
        status, body, headers = response.status, response.body, dict(response.headers)
        size = body.stat().st_size if isinstance(body, Path) else len(body)
        start, end = 0, size
        if isinstance(body, Path) and (asked := re.fullmatch(r"bytes=(\d+)-(\d*)", request.headers.get("Range", ""))):
            start, end = min(int(asked[1]), size), min(int(asked[2] or size) + 1, size)
            status, span = (206, f"{start}-{end - 1}") if start < end else (416, "*")
            headers["Content-Range"] = f"bytes {span}/{size}"
        request.send_response(status)
        for name, value in {"Content-Length": str(end - start), **headers}.items():
            request.send_header(name, value)
        request.end_headers()
        if request.command == "HEAD" or start >= end:
            return
        if isinstance(body, Path):
            self.send_file(request, body, start, end)
        else:
            request.wfile.write(body)

    def send_file(self, request: Request, file: Path, start: int, end: int) -> None:
        due, wrong = time.monotonic(), MIB // 2
        with file.open("rb") as content:
            for boundary in range(start - start % MIB, end, MIB):
                if interruption := self.interruptions.pop(boundary, None):
                    if interruption == "stall":
                        self.ended.wait()
                    elif interruption == "outage":
                        self.down_until = time.monotonic() + OUTAGE_SECONDS
                    request.close_connection = True
                    return
                offset = max(start, boundary)
                count = min(boundary + MIB, end) - offset
                # As on a real link, a reader that has stalled cannot catch up by more than a small buffer.
                due = max(due, time.monotonic() - 0.02) + count / self.bytes_per_second
                time.sleep(max(0, due - time.monotonic()))
                with self.lock:
                    self.file_bytes += count
                if self.fault == "wrong byte" and offset <= wrong < offset + count:
                    chunk = bytearray(os.pread(content.fileno(), count, offset))
                    chunk[wrong - offset] ^= 1
                    request.wfile.write(chunk)
                else:
                    request.connection.sendfile(content, offset, count)

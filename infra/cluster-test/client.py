"""An HTTP client that runs in a pod, requests files from the gateway, and verifies every response.

It keeps connections open as browsers and proxies do, and stops after `seconds` or when the file `stop` exists. Its last
line on stdout is a JSON object with the results.

usage: client.py '{"host": "pop", "port": 80, "files": {"PATH": "SHA-256 in hex"}, "connections": 8, "seconds": 5}'
"""

import asyncio
import collections
import hashlib
import json
import os
import ssl
import sys
import time

TIMEOUT = 15
# Shorter, so that an error tells the network from the server.
CONNECT_TIMEOUT = 14
RETRY_DELAY = 0.2


class ClosedWhileIdle(Exception):
    """The server closed a reused connection before it sent a byte of the response.

    RFC 9112, section 9.3.1: a client repeats the request on a new connection.
    """


class Client:
    def __init__(self, options):
        self.host, self.port = options["host"], options.get("port", 80)
        # The site or zone to ask for.
        self.name = options.get("name", self.host)
        # For HTTPS, the certificate to trust, in PEM.
        self.tls = {}
        if "certificate" in options:
            self.tls = {"ssl": ssl.create_default_context(cadata=options["certificate"]), "server_hostname": self.name}
        # Whether the files change, and all lines of a version are equal.
        self.one_version = options.get("one_version", False)
        self.files = list(options["files"].items())
        # The time between two requests of a connection; 0 sends as many as possible.
        self.pause = options.get("pause", 0)
        # After a server was killed, its requests fail. They are tried again for this time.
        self.retry_for = options.get("retry_for", 0)
        self.stop = options.get("stop", "")
        self.end = time.monotonic() + options["seconds"]
        self.latencies = []
        self.counts = collections.Counter()
        self.errors = collections.Counter()

    def is_stopped(self):
        return time.monotonic() >= self.end or (self.stop and os.path.exists(self.stop))

    async def run(self, number):
        """Sends requests on one connection at a time."""
        connection = None
        while not self.is_stopped():
            path, digest = self.files[number % len(self.files)]
            number += 1
            began = time.monotonic()
            while True:
                try:
                    connection = await asyncio.wait_for(self.get(connection, path, digest), TIMEOUT)
                    self.latencies.append(time.monotonic() - began)
                    break
                except ClosedWhileIdle:
                    self.counts["closed while idle"] += 1
                    connection = None
                except Exception as error:
                    connection = None
                    if time.monotonic() - began >= self.retry_for:
                        self.counts["failed"] += 1
                        self.errors[f"{type(error).__name__}: {error}"] += 1
                        break
                    self.counts["retried"] += 1
                    await asyncio.sleep(RETRY_DELAY)
            if self.pause:
                await asyncio.sleep(self.pause)
        if connection:
            connection[1].close()

    async def get(self, connection, path, digest):
        """Requests a file and verifies it. Returns the connection, or None if the server closes it."""
        is_reused = connection is not None
        if not is_reused:
            self.counts["connections"] += 1
            try:
                connection = await asyncio.wait_for(asyncio.open_connection(self.host, self.port, **self.tls), CONNECT_TIMEOUT)
            except asyncio.TimeoutError:
                raise ConnectionError(f"no connection after {CONNECT_TIMEOUT} s") from None
        reader, writer = connection
        try:
            writer.write(f"GET {path} HTTP/1.1\r\nHost: {self.name}\r\n\r\n".encode())
            head = await reader.readuntil(b"\r\n\r\n")
        except (asyncio.IncompleteReadError, ConnectionError) as error:
            writer.close()
            if is_reused and not getattr(error, "partial", b""):
                raise ClosedWhileIdle from error
            raise
        status, *lines = head.decode("latin-1").split("\r\n")
        headers = dict(line.lower().split(": ", 1) for line in lines if line)
        body = await reader.readexactly(int(headers["content-length"]))
        if " 200 " not in status:
            raise ValueError(f"{status}: {body[:100]!r}")
        if digest and hashlib.sha256(body).hexdigest() != digest:
            raise ValueError("wrong content")
        if self.one_version and body != body[:body.index(b"\n") + 1] * body.count(b"\n"):
            raise ValueError("mixed versions")
        if headers.get("connection") == "close":
            writer.close()
            return None
        return connection


async def main():
    options = json.loads(sys.argv[1])
    client = Client(options)
    began = time.monotonic()
    await asyncio.gather(*(client.run(number) for number in range(options.get("connections", 8))))
    seconds, latencies = time.monotonic() - began, sorted(client.latencies) or [0]
    result = {
        "requests": len(client.latencies),
        "per_second": round(len(client.latencies) / seconds, 1),
        "median_ms": round(1000 * latencies[len(latencies) // 2], 1),
        "slowest_ms": round(1000 * latencies[-1], 1),
        **{name: client.counts[name] for name in ("failed", "retried", "closed while idle", "connections")},
        "errors": dict(client.errors.most_common(5)),
    }
    print(json.dumps(result))


asyncio.run(main())

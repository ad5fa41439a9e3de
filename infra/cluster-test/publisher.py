"""The owner of a site and of the origin of a zone, which runs in a pod.

For each line on stdin, it deploys a new version of the site, changes the origin, purges the zone, and prints a JSON object
with what went wrong. Each line of a file names its version, so a client sees if a response mixes two.

usage: publisher.py SERVICE TOKEN
"""

import http.client
import http.server
import io
import json
import sys
import tarfile
import threading

SITE, ZONE = "www.example", "assets.example"
# Lines by file: one block, and several.
FILES = {"/small.txt": 100, "/large.txt": 200_000}
# Enough new connections that the service chooses each of three nodes, in nine of ten rounds.
CHECKS = 9
service, token = sys.argv[1:]
version = 0


def content(path):
    return f"version {version:04}\n".encode() * FILES[path]


class Origin(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = content(self.path)
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "max-age=3600")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def request(method, path, body=None, **headers):
    connection = http.client.HTTPConnection(service, timeout=120)
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    answer = response.read()
    connection.close()
    if response.status >= 300:
        raise OSError(f"{method} {path}: {response.status} {answer[:200]!r}")
    return answer


def publish():
    """Publishes the current version, and returns the number of later responses that have another one."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path in FILES:
            entry = tarfile.TarInfo(path[1:])
            entry.size = len(content(path))
            tar.addfile(entry, io.BytesIO(content(path)))
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/x-tar"}
    request("POST", f"/.pop/deploy/{SITE}", archive.getvalue(), **headers)
    request("POST", f"/.pop/purge/{ZONE}?all", **headers)
    return sum(request("GET", "/small.txt", Host=host) != content("/small.txt") for host in [SITE, ZONE] * CHECKS)


threading.Thread(target=http.server.ThreadingHTTPServer(("", 8000), Origin).serve_forever, daemon=True).start()
for _ in sys.stdin:
    version += 1
    try:
        print(json.dumps({"outdated": publish()}), flush=True)
    except (OSError, http.client.HTTPException) as error:
        print(json.dumps({"error": str(error)}), flush=True)

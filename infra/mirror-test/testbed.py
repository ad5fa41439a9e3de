"""The folders, processes and results of one part of the test."""

import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path


class CommandError(Exception):
    """A command that has ended with an error."""


class Testbed(ExitStack):
    """A temporary folder with processes and servers, which all end with the `with` block."""

    def __init__(self, pop: Path, venv: Path) -> None:
        super().__init__()
        self.pop, self.venv, self.failed = pop, venv, False
        self.root = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="pop-mirror-")))

    def folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.root))

    def environment(self) -> dict[str, str]:
        """Returns an environment with a new home, so that no cache, proxy or index of the user applies."""
        return {"PATH": f"{self.venv / 'bin'}:{os.environ['PATH']}", "HOME": str(self.folder()), "POP_SYSTEM_REPO": ""}

    def run(self, *command: str | Path, **variables: str) -> str:
        env = self.environment() | variables
        done = subprocess.run(command, env=env, cwd=self.root, capture_output=True, text=True, timeout=900, check=False)
        if done.returncode:
            raise CommandError(f"{command[0]}: {' '.join(done.stderr.split())[-300:]}")
        return done.stdout

    def spawn(self, *command: str | Path, ready: Callable[[], object]) -> subprocess.Popen[bytes]:
        """Starts a daemon, and waits until `ready` no longer fails."""
        log = self.folder() / "log"
        with log.open("wb") as output:
            process = subprocess.Popen(command, env=self.environment(), stdout=output, stderr=output)
        self.callback(process.wait)
        self.callback(process.kill)
        deadline = time.monotonic() + 60
        while process.poll() is None and time.monotonic() < deadline:
            try:
                ready()
                return process
            except (OSError, CommandError):
                time.sleep(0.1)
        raise CommandError(f"cannot start {command[0]}: {log.read_text()}")

    def report(self, check: str, result: object, limit: str = "", passed: bool | None = None) -> None:
        self.failed |= passed is False
        verdict = "" if passed is None else "PASS" if passed else "FAIL"
        print(f"| {check} | {result} | {limit} | {verdict} |", flush=True)


class Node:
    """A running node with a gateway."""

    def __init__(self, bed: Testbed, *flags: str | Path) -> None:
        self.bed, self.repo, self.host = bed, bed.folder(), f"127.0.0.1:{free_port()}"
        local = ["--listen", "/ip4/127.0.0.1/tcp/0", "--mdns", "off", "--upnp", "off", "--gateway-listen", self.host]
        self.process = bed.spawn(bed.pop, "--repo", self.repo, "start", *local, *flags, ready=self.address)

    def pop(self, *arguments: str) -> str:
        return self.bed.run(self.bed.pop, "--repo", self.repo, *arguments)

    def address(self) -> str:
        identity = json.loads(self.pop("--json", "ping"))
        return f"{identity['addresses'][0]}/p2p/{identity['peer_id']}"

    def memory_mib(self, field: str) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) >> 10


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def start_registry(bed: Testbed, folder: Path, mirror_of: str = "") -> str:
    """Starts docker-registry, and returns its host and port."""
    port, file = free_port(), folder / "config.yml"
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder)}},
        "http": {"addr": f"127.0.0.1:{port}"},
        "proxy": {"remoteurl": mirror_of},
    }
    file.write_text(json.dumps(config))
    bed.spawn("docker-registry", "serve", file, ready=lambda: socket.create_connection(("127.0.0.1", port)).close())
    return f"127.0.0.1:{port}"

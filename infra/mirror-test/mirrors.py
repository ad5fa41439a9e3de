"""The mirror of a stand-in, and the variables that send the scripts of clients to either."""

import json

from hub import Hub
from indexes import Index
from registries import Registry
from testbed import Node

Service = Registry | Hub | Index


def direct(origin: Service) -> dict[str, str]:
    if isinstance(origin, Registry):
        return {"REGISTRY": origin.host, "HOST": origin.host, "ZONE": origin.zone, "API": f"{origin.url}/v2"}
    if isinstance(origin, Hub):
        return {"HF_ENDPOINT": origin.url, "HF_HUB_DISABLE_XET": "1"}
    return {"INDEX": origin.url + origin.path, "PIP_TRUSTED_HOST": f"{origin.host} {origin.storage_url.partition('://')[2]}"}


class Mirror:
    """A mirror from `pop mirror add`, or from `pop zone add` if the service has no word."""

    def __init__(self, node: Node, origin: Service, *, login: str = "", private: str = "", alias: str = "") -> None:
        self.node, self.origin = node, origin
        # Some clients keep a token beyond its lifetime.
        origin.signature_seconds = 300
        command = ["mirror", "add", origin.service] if origin.service else ["zone", "add", origin.zone, "--kind", "oci"]
        if isinstance(origin, Registry):
            prefix = f"{node.host}/{origin.zone}"
            self.variables = {"REGISTRY": prefix, "HOST": node.host, "ZONE": origin.zone, "API": f"http://{node.host}/v2/{origin.zone}"}
        elif isinstance(origin, Hub):
            self.variables = {"HF_ENDPOINT": f"http://{node.host}/{origin.zone}"}
        else:
            self.variables = {"INDEX": f"http://{node.host}{origin.mirror_path}"}
            command += ["--files", origin.storage_url]
        if login:
            file = node.bed.folder() / "login"
            file.touch(0o600)
            file.write_text(f"{login}\n")
            command += ["--origin-login-file", str(file)]
        node.pop(*command, "--origin", origin.url)
        if private:
            node.pop("access", "add", origin.zone, "/*", "--allow", "127.0.0.1")
            node.pop(*command, "--private-repository", private)
        if alias:
            node.pop("zone", "add", origin.zone, "--alias", alias)
            self.variables["HOST"] = node.host.replace("127.0.0.1", alias)

    def purge(self) -> None:
        self.node.pop("zone", "purge", self.origin.zone, "--all")

    def require_login(self) -> str:
        """Admits only the user `alice`, and returns her token."""
        self.node.pop("access", "add", self.origin.zone, "/*", "--login")
        return str(json.loads(self.node.pop("access", "user", "add", self.origin.zone, "alice", "--json"))["token"])

    def expect_success(self, check: str, script: str, **variables: str) -> None:
        self.node.bed.expect_success(f"{self.origin.zone}: {check}", script, self.variables | variables)

    def expect_error(self, check: str, script: str, error: str, **variables: str) -> None:
        self.node.bed.expect_error(f"{self.origin.zone}: {check}", script, self.variables | variables, error)

    def expect_stored(self, check: str, script: str, **variables: str) -> None:
        """Checks that a script works, and costs the origin no file."""
        self.origin.file_bytes = 0
        self.expect_success(check, script, **variables)
        self.node.bed.expect("its bytes of files from the origin", self.origin.file_bytes, 0)

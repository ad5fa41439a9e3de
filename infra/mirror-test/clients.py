"""Real clients, set up as `pop zone add` or the guide says. Each download begins with an empty cache."""

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from hub import HUB_TOKEN, Hub
from indexes import Index
from origins import AptArchive, NpmRegistry
from registries import Registry
from server import sha256
from testbed import CommandError, Node, Testbed


@dataclass
class Client:
    node: Node
    origin: Registry | Hub | Index | NpmRegistry | AptArchive
    download: Callable[[str, Path], object]

    def fetch(self, name: str, digest: str) -> str:
        """Returns "correct", "wrong content", or the error of the client."""
        folder = self.node.bed.folder()
        try:
            self.download(name, folder)
        except CommandError as error:
            return str(error)
        found = any(file.is_file() and sha256(file) == digest for file in folder.rglob("*"))
        return "correct" if found else "wrong content"


def mirror_registry(node: Node, origin: Registry) -> str:
    return node.pop("zone", "add", "registry.example", "--kind", "oci", "--origin", origin.url)


def add_zone(node: Node, name: str, url: str, *flags: str) -> dict[str, str]:
    """Adds a zone below a path, and returns the variables that the command prints."""
    printed = node.pop("zone", "add", name, "--path", f"/{name}/", "--origin", url, *flags)
    return dict(re.findall(r"([A-Z_]+)=(\S+)", printed))


def pull(bed: Testbed, source: str, name: str, folder: Path) -> None:
    bed.run("skopeo", "copy", "--src-tls-verify=false", f"docker://{source}/team/{name}:latest", f"dir:{folder}")


def skopeo(bed: Testbed, node: Node) -> Client:
    origin = Registry(bed)
    [source] = re.findall(r"(\S+)/IMAGE", mirror_registry(node, origin))
    return Client(node, origin, lambda name, folder: pull(bed, source, name, folder))


def containerd(bed: Testbed, node: Node) -> Client:
    origin, hosts = Registry(bed), bed.folder() / "registry.example"
    printed = [line for line in mirror_registry(node, origin).splitlines() if line.startswith(" ")]
    hosts.mkdir()
    # The fallback is the mirror too, so that no request leaves the machine.
    (hosts / "hosts.toml").write_text("\n".join([f'server = "http://{node.host}"', *printed]))

    def download(name: str, folder: Path) -> None:
        config, address = folder / "config.toml", folder / "socket"
        config.write_text(
            f'version = 2\nroot = "{folder}/root"\nstate = "{folder}/state"\n'
            'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n'
            f'[grpc]\naddress = "{address}"\n'
        )
        bed.spawn("containerd", "--config", config, ready=address.stat)
        image = f"registry.example/team/{name}:latest"
        bed.run("ctr", "--address", address, "content", "fetch", "--hosts-dir", hosts.parent, image)

    return Client(node, origin, download)


def huggingface(bed: Testbed, node: Node) -> Client:
    origin = Hub(bed)
    endpoint = add_zone(node, "models", origin.url, "--kind", "huggingface")["HF_ENDPOINT"]
    env = {"HF_ENDPOINT": endpoint, "HF_TOKEN": HUB_TOKEN}
    script = "import sys, hf_xet, huggingface_hub as hub; hub.snapshot_download(sys.argv[1], cache_dir=sys.argv[2])"
    return Client(node, origin, lambda name, folder: bed.run("python3", "-c", script, f"team/{name}", folder, **env))


def installer(bed: Testbed, node: Node, *command: str) -> Client:
    origin = Index(bed)
    printed = add_zone(node, "pypi", origin.url, "--kind", "pypi", "--files", origin.storage_url)
    if not printed.keys() >= {"PIP_INDEX_URL", "UV_DEFAULT_INDEX"}:
        raise CommandError("pop zone add has printed no index")
    return Client(node, origin, lambda name, folder: bed.run(*command, "install", "--target", folder, name, **printed))


def npm(bed: Testbed, node: Node) -> Client:
    origin = NpmRegistry(bed)
    add_zone(node, "npm", origin.url)
    node.pop("zone", "rule", "add", "npm", "/npm/*", "--ttl", "10s", "--stale-if-error", "30d")
    flags = [f"--registry=http://{node.host}/npm/", "--replace-registry-host=always", f"--globalconfig={os.devnull}"]
    flags += ["--no-audit", "--no-update-notifier", "--fetch-retries=0"]
    return Client(node, origin, lambda name, folder: bed.run("npm", "install", *flags, "--prefix", folder, name))


def apt(bed: Testbed, node: Node) -> Client:
    origin = AptArchive(bed)
    add_zone(node, "debian", origin.url, "--timeout", "20s")
    node.pop("zone", "rule", "add", "debian", "/debian/*", "--stale-if-error", "30d")

    def download(name: str, folder: Path) -> None:
        for path in ("etc/apt/apt.conf.d", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial", "var/lib/dpkg"):
            (folder / path).mkdir(parents=True)
        source = f"deb [arch=all signed-by={origin.folder}/{name}.gpg] http://{node.host}/debian {name} main\n"
        (folder / "etc/apt/sources.list").write_text(source)
        config = folder / "apt.conf"
        config.write_text(f'Dir "{folder}";\nAPT::Sandbox::User "root";\nAcquire::Retries "0";\n')
        bed.run("apt-get", "update", "--error-on=any", APT_CONFIG=str(config))
        bed.run("apt-get", "install", "--download-only", "--yes", name, APT_CONFIG=str(config))

    return Client(node, origin, download)


CLIENTS: dict[str, Callable[[Testbed, Node], Client]] = {
    "containerd": containerd,
    "skopeo": skopeo,
    "huggingface": huggingface,
    "pip": lambda bed, node: installer(bed, node, "pip"),
    "uv": lambda bed, node: installer(bed, node, "uv", "pip"),
    "npm": npm,
    "apt": apt,
}

"""The private network of the test: its addresses, names and certificate. It has no route to any other host."""

import os
import ssl
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROLES = ("download", "storage", "auth", "upstream")
IPV4, IPV6, UNREACHABLE_IPV4 = "10.0.0.1", "fd00::1", "10.1.0.1"


@dataclass(frozen=True)
class Site:
    """The address of a stand-in's servers, and the domain that has a name for each of their roles."""

    address: str
    domain: str = ""
    tls: bool = False

    def url(self, role: str, port: int) -> str:
        host = f"{role}.{self.domain}" if self.domain else self.address
        return f"{'https' if self.tls else 'http'}://{host}:{port}"

    def hosts_line(self) -> str:
        return f"{self.address} {' '.join(f'{role}.{self.domain}' for role in ROLES)}\n"


LOOPBACK = Site("127.0.0.1")
NAMED = Site(IPV4, "named.test")
SECURE = Site(IPV4, "secure.test", tls=True)
# These names also have an IPv4 address without a route.
IPV6_ONLY = Site(IPV6, "ipv6.test", tls=True)
# Only the proxy can resolve these names.
BEHIND_PROXY = Site(IPV4, "outside.test", tls=True)
# uv recognizes PyTorch's index by its name, download.pytorch.org.
PYTORCH = Site(IPV4, "pytorch.org")


def enter_namespaces() -> None:
    """Restarts this script in new network and mount namespaces, unless this process has done so."""
    marker, pid = "POP_MIRROR_TEST_PID", str(os.getpid())
    if os.environ.get(marker) != pid:
        os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, "-B", *sys.argv], os.environ | {marker: pid})


class Network:
    """The configuration of the namespaces from `enter_namespaces`, with its files in `folder`."""

    def __init__(self, folder: Path) -> None:
        sites = (NAMED, SECURE, PYTORCH, Site(UNREACHABLE_IPV4, IPV6_ONLY.domain), IPV6_ONLY)
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(site.hosts_line() for site in sites))
        names = ",".join(f"DNS:*.{site.domain}" for site in (SECURE, IPV6_ONLY, BEHIND_PROXY))
        certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
        for command in (
            "ip link set lo up",
            f"ip address add {IPV4}/32 dev lo",
            f"ip address add {IPV6}/128 dev lo nodad",
            "mount --bind hosts /etc/hosts",
            # containerd, Podman and Squid keep their sockets and locks here.
            "mount -t tmpfs tmpfs /run",
            "mount -t tmpfs tmpfs /dev/shm",
            f"{certify} -subj /CN=authority -keyout ca.key -out ca.pem",
            f"{certify} -subj /CN=origin -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key {extensions}",
        ):
            done = subprocess.run(command.split(), cwd=folder, capture_output=True, text=True, check=False)
            if done.returncode:
                sys.exit(f"cannot run {command}: {done.stderr}")
        self.authority = folder / "ca.pem"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "cert.pem", folder / "key.pem")

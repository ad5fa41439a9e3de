"""Checks the way to origins, token services and storage: through Squid, and with only IPv6."""

import socket
from dataclasses import replace
from pathlib import Path
from shutil import chown
from tempfile import TemporaryDirectory
from urllib.parse import quote

from hub import Hub
from indexes import Index
from mirrors import Mirror, direct
from network import BEHIND_PROXY, IPV4, IPV6_ONLY, LOOPBACK, SECURE, Site
from registries import DockerHub, Kubernetes
from scripts import hf_payload, pip, skopeo
from testbed import Node, Testbed, free_port

PROXY_PASSWORD = "squid@s3cret"
# Squid sends its helper a line with the user and the password, and may escape both.
AUTH_HELPER = f"""#!/bin/sh
while read -r user password; do
    case "$user $password" in "pop {PROXY_PASSWORD}" | "pop {quote(PROXY_PASSWORD)}") echo OK ;; *) echo ERR ;; esac
done
"""


class Squid:
    """A proxy with a password, except at `open_url`. Like Debian's default configuration, it allows no tunnel to an HTTP origin."""

    def __init__(self, bed: Testbed, site: Site) -> None:
        folder, self.port = Path(bed.enter_context(TemporaryDirectory(dir="/run"))), free_port()
        open_port = free_port()
        self.open_url = f"http://{IPV4}:{open_port}"
        chown(folder, "proxy")
        (folder / "hosts").write_text(site.hosts_line() + SECURE.hosts_line())
        (folder / "auth").write_text(AUTH_HELPER)
        (folder / "auth").chmod(0o755)
        (folder / "squid.conf").write_text(f"""
http_port {IPV4}:{self.port}
http_port {IPV4}:{open_port}
hosts_file {folder}/hosts
dns_nameservers 127.0.0.1
auth_param basic program {folder}/auth
acl open localport {open_port}
acl users proxy_auth REQUIRED
http_access deny {"!" if site.tls else ""}CONNECT
http_access allow open
http_access allow users
http_access deny all
cache deny all
access_log none
cache_log /dev/null
pid_filename none
pinger_enable off
visible_hostname proxy.test
""")
        command = ("squid", "-N", "-d1", "-n", f"pop{self.port}", "-f", folder / "squid.conf")
        bed.spawn(*command, ready=lambda: socket.create_connection((IPV4, self.port)).close())

    def url(self, password: str = PROXY_PASSWORD) -> str:
        return f"http://pop:{quote(password)}@{IPV4}:{self.port}"


def docker_mirror(node: Node, site: Site) -> Mirror:
    origin = DockerHub(node.bed, site)
    origin.publish("app")
    return Mirror(node, origin)


def fetch_all_kinds(node: Node, site: Site, check: str) -> None:
    docker_mirror(node, site).expect_success(check, skopeo("team/app"))
    kubernetes, hub, index = Kubernetes(node.bed, site), Hub(node.bed, site), Index(node.bed, site)
    kubernetes.publish("app")
    index.publish("app")
    Mirror(node, kubernetes).expect_success(check, skopeo("team/app"))
    Mirror(node, hub).expect_success(check, hf_payload("app", hub.publish("app")))
    Mirror(node, index).expect_success(check, pip("app"))
    node.pop("zone", "add", "plain", "--path", "/plain/", "--origin", index.url)
    node.bed.expect_success(f"a plain zone: {check}", f"curl -fsS http://{node.host}/plain/simple/app/", {})


def proxy(bed: Testbed) -> None:
    bed.require("squid", "skopeo", "hf", "pip", "curl")
    pull, bad_gateway = skopeo("team/app"), r"\b502\b"
    for scheme, site in (("HTTP", replace(BEHIND_PROXY, tls=False)), ("HTTPS", BEHIND_PROXY)):
        squid = Squid(bed, site)
        variables = {f"{scheme}_PROXY": squid.url()}
        unused = docker_mirror(Node(bed, **variables), site)
        bed.expect_success(f"skopeo through Squid to an {scheme} origin", pull, direct(unused.origin) | variables)
        unused.expect_error(f"{scheme}_PROXY without --origin-proxy", pull, bad_gateway)
        if site.tls:
            unused.node.expect_diagnosis("the unused variable", "HTTPS_PROXY")
        docker_mirror(Node(bed, "--origin-proxy", squid.open_url), site).expect_success(f"an {scheme} origin with --origin-proxy URL", pull)

        node = Node(bed, "--origin-proxy", "env", **variables)
        fetch_all_kinds(node, site, f"an {scheme} origin through Squid")
        shown = node.log.read_text() + node.doctor() + node.pop("config", "show")
        bed.expect("the log, doctor or the settings show the proxy's password", "s3cret" in shown, False)

        wrong = docker_mirror(Node(bed, "--origin-proxy", "env", **{f"{scheme}_PROXY": squid.url("wrong")}), site)
        wrong.expect_error(f"an {scheme} origin with a wrong password for the proxy", pull, bad_gateway)
        wrong.node.expect_diagnosis("the proxy's refusal", r"\b407\b|proxy.*(password|auth|login)")

    # With a wrong password, only a connection that bypasses the proxy works.
    node = Node(bed, "--origin-proxy", "env", HTTPS_PROXY=squid.url("wrong"), NO_PROXY=f"other.test, .{SECURE.domain}")
    docker_mirror(node, SECURE).expect_success("NO_PROXY", pull)
    node = Node(bed, "--origin-proxy", "env", HTTP_PROXY=squid.url("wrong"))
    docker_mirror(node, LOOPBACK).expect_success("loopback bypasses the proxy", pull)


def ipv6(bed: Testbed) -> None:
    bed.require("skopeo", "hf", "pip", "curl")
    control = DockerHub(bed, IPV6_ONLY)
    control.publish("app")
    bed.expect_success("skopeo directly, with only IPv6", skopeo("team/app"), direct(control))
    fetch_all_kinds(Node(bed), IPV6_ONLY, "only IPv6")

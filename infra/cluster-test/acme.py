"""Checks that the nodes of a new installation get each certificate with one order, from the test authority pebble."""

import json
import pathlib
import subprocess
import tempfile
import time
from typing import Any

from cluster import Cluster

RELEASE, AUTHORITY, PORT = "pop-acme", "pebble", 14000
LIMIT_SECONDS = 60
# Prints a digest of the certificate that a node presents for a name.
FINGERPRINT = """
import hashlib, socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
with context.wrap_socket(socket.create_connection((sys.argv[1], 8443), 10), server_hostname=sys.argv[2]) as connection:
    print(hashlib.sha256(connection.getpeercert(True)).hexdigest())
"""


def start_authority(cluster: Cluster, image: str) -> str:
    """Starts pebble, and gives the nodes the certificate of its API in a ConfigMap. Returns the URL of its directory."""
    name = f"{AUTHORITY}.{cluster.tools}"
    with tempfile.TemporaryDirectory() as directory:
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"]
        command += ["-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}", "-addext", "basicConstraints=CA:FALSE"]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)
        files = {file.name: file.read_text() for file in pathlib.Path(directory).iterdir()}
    header = {"apiVersion": "v1", "metadata": {"name": AUTHORITY, "labels": {"app": AUTHORITY}}}
    cluster.apply({**header, "kind": "ConfigMap", "data": {"cert.pem": files["cert.pem"]}})
    settings = {"listenAddress": f":{PORT}", "certificate": "cert.pem", "privateKey": "key.pem", "httpPort": 80, "tlsPort": 443}
    files["config.json"] = json.dumps({"pebble": settings})
    container = {
        "name": AUTHORITY, "image": image, "command": ["pebble", "-config", "config.json"], "workingDir": "/config",
        # Otherwise it waits and rejects nonces at random.
        "env": [{"name": "PEBBLE_VA_NOSLEEP", "value": "1"}, {"name": "PEBBLE_WFE_NONCEREJECT", "value": "0"}],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}],
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
    }
    volumes = [{"name": "config", "configMap": {"name": AUTHORITY}}]
    cluster.apply(
        {**header, "kind": "ConfigMap", "data": files},
        {**header, "kind": "Service", "spec": {"selector": {"app": AUTHORITY}, "ports": [{"port": PORT}]}},
        {**header, "kind": "Pod", "spec": {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 0}},
        namespace=cluster.tools,
    )
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", f"pod/{AUTHORITY}", namespace=cluster.tools)
    return f"https://{name}:{PORT}/dir"


def check_acme(cluster: Cluster, report: Any, image: str) -> None:
    """Installs three nodes with a name of their own and a zone. Both names lead to the service."""
    directory = start_authority(cluster, image)
    names = [f"{RELEASE}.{cluster.namespace}", f"{RELEASE}.{cluster.namespace}.svc"]
    began = time.monotonic()
    cluster.install(RELEASE, **{
        "cache.sizeGiB": 1, "cache.storageClass": cluster.storage_class, "resources.requests.cpu": "50m",
        "tls.domains[0]": names[0], "zones[0].name": names[1], "zones[0].origin": "http://origin.invalid",
        "settings.acme_directory": directory, "settings.acme_roots_file": "/etc/authority/cert.pem",
        "extraVolumes[0].name": AUTHORITY, "extraVolumes[0].configMap.name": AUTHORITY,
        "extraVolumeMounts[0].name": AUTHORITY, "extraVolumeMounts[0].mountPath": "/etc/authority",
    })
    waiting = cluster.pods(RELEASE)
    while waiting and time.monotonic() - began < LIMIT_SECONDS:
        if [entry["state"] for entry in cluster.pop(waiting[0], "certificate", "list")] == ["valid"] * len(names):
            waiting.pop(0)
        else:
            time.sleep(0.5)
    seconds = f"{time.monotonic() - began:.0f} s"
    report.add("from the installation until 3 nodes have certificates by ACME", seconds, f"≤ {LIMIT_SECONDS} s", not waiting)
    orders = cluster.kubectl("logs", AUTHORITY, namespace=cluster.tools).count(b"Added order")
    report.add(f"orders for {len(names)} names", orders, len(names), orders == len(names))
    if not waiting:
        addresses = [cluster.get("pod", pod)["status"]["podIP"] for pod in cluster.pods(RELEASE)]
        served = {cluster.host(FINGERPRINT, address, name) for address in addresses for name in names}
        report.add("different certificates that the nodes present for them", len(served), len(names), len(served) == len(names))
    cluster.helm("uninstall", RELEASE)

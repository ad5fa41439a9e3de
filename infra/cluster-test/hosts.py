"""Checks that deploys of a site and purges of a zone reach all nodes, and disturb no client."""

import json
import secrets
import subprocess

from cluster import CLIENT, Load

RELEASE, SITE, ZONE = "pop-web", "www.example", "assets.example"
FILES = {"/small.txt": "", "/large.txt": ""}
ROUNDS = 10


def publish(publisher):
    """Lets the publisher deploy and purge once, and returns its result."""
    print(file=publisher.stdin, flush=True)
    return json.loads(publisher.stdout.readline())


def check_rounds(cluster, report, what, run_rounds):
    """Reports what clients and the publisher see while `run_rounds` runs."""
    load = {"connections": 4, "pause": 0.05, "one_version": True}
    with Load(cluster, RELEASE, FILES, name=SITE, **load) as site, Load(cluster, RELEASE, FILES, name=ZONE, **load) as zone:
        rounds = run_rounds()
    report.add_load(f"{what}: the site", site.result)
    report.add_load(f"{what}: the zone", zone.result)
    errors = [each["error"] for each in rounds if "error" in each]
    outdated = sum(each.get("outdated", 0) for each in rounds)
    text = ", ".join([f"{len(errors)} of {len(rounds)} failed, {outdated} outdated", *errors[:3]])
    report.add("these deploys and purges, and responses after them", text, "0 failed, 0 outdated", not errors and not outdated)


def update(cluster, publisher):
    """Restarts all nodes, one after the other, and publishes until they are ready."""
    cluster.kubectl("rollout", "restart", f"statefulset/{RELEASE}")
    command = ["kubectl", *cluster.options, "--namespace", cluster.namespace, "rollout", "status", f"statefulset/{RELEASE}"]
    with subprocess.Popen([*command, "--timeout=300s"], stdout=subprocess.DEVNULL) as rollout:
        rounds = [publish(publisher)]
        while rollout.poll() is None:
            rounds.append(publish(publisher))
    if rollout.returncode:
        raise RuntimeError(f"the pods of {RELEASE} are not updated after 5 minutes")
    return rounds


def check_hosts(cluster, report):
    """Installs three nodes with a zone and a token, and publishes new versions over HTTP while clients read."""
    token = secrets.token_hex(16)
    tokens = {"tokens": f"ci:{token} deploy={SITE} purge={ZONE}\n"}
    cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tokens"}, "stringData": tokens})
    address = cluster.get("pod", CLIENT, namespace=cluster.tools)["status"]["podIP"]
    cluster.install(RELEASE, **{
        "cache.sizeGiB": 1, "cache.storageClass": cluster.storage_class, "resources.requests.cpu": "50m",
        "zones[0].name": ZONE, "zones[0].origin": f"http://{address}:8000", "gateway.tokenSecret": "tokens",
    })
    command = ["kubectl", *cluster.options, "--namespace", cluster.tools, "exec", "-i", CLIENT, "--"]
    command += ["python3", "/scripts/publisher.py", f"{RELEASE}.{cluster.namespace}", token]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as publisher:
        first = publish(publisher)
        report.add("first deploy and purge after the installation", json.dumps(first), "0 outdated", first == {"outdated": 0})
        check_rounds(cluster, report, "deploys and purges", lambda: [publish(publisher) for _ in range(ROUNDS)])
        check_rounds(cluster, report, "deploys, purges and a rolling update", lambda: update(cluster, publisher))
    cluster.helm("uninstall", RELEASE)

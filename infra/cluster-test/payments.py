"""Checks that paid transfers finish when a node stops, and that nothing is paid twice after kill -9."""

import os
import secrets
import subprocess
import time

from cluster import POP_UID

LEDGER, SHOP = "ledger", "pop-shop"
SIZE = 24 << 20
PRICE = 10**16  # 0.01 FIL/GiB in attoFIL
# The largest payment interval: what a kill can cost.
INTERVAL = 16 << 20
RATE = "4MiB/s"


def create_ledger(cluster):
    """Starts a node whose ledger the others use. Its token is known before it starts."""
    token = secrets.token_hex(32)
    data = {"passphrase": secrets.token_hex(16), "chain-token": token, "seed": secrets.token_hex(16)}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": LEDGER}, "stringData": data}
    write = "import os, sys; os.makedirs('/data/repo', 0o700); open('/data/repo/chain.token', 'w').write(sys.argv[1])"
    common = {
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "env": [{"name": "POP_REPO", "value": "/data/repo"}],
    }
    create_token = {"name": "token", "image": cluster.client_image, "command": ["python3", "-c", write, token]}
    command = ["pop", "start", "--chain-listen=0.0.0.0:1234", "--upnp=off"]
    spec = {
        "securityContext": {
            "runAsNonRoot": True, "runAsUser": POP_UID, "fsGroup": POP_UID, "seccompProfile": {"type": "RuntimeDefault"},
        },
        "enableServiceLinks": False,
        "initContainers": [create_token | common],
        "containers": [{"name": "pop", "image": cluster.pop_image, "command": command} | common],
        "volumes": [{"name": "data", "emptyDir": {}}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": LEDGER, "labels": {"app": LEDGER}}, "spec": spec}
    service = {
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": LEDGER},
        "spec": {"selector": {"app": LEDGER}, "ports": [{"port": 1234}]},
    }
    cluster.apply(secret, pod, service)
    cluster.kubectl("wait", "--for=condition=Ready", f"pod/{LEDGER}", "--timeout=120s")


def start_get(cluster, root):
    """Begins to buy a file on the second node, and returns when a part of it has arrived."""
    command = ["kubectl", *cluster.options, "--namespace", cluster.namespace, "exec", f"{SHOP}-1", "--"]
    command += ["pop", "--json", "get", root, "--keep-only"]
    get = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    time.sleep(1.5)
    return get


def totals(cluster):
    """Returns what the seller has received and the buyer has signed, in attoFIL."""
    earned = cluster.pop(f"{SHOP}-0", "pay", "earnings")["earned_atto"]
    spent = cluster.pop(f"{SHOP}-1", "pay", "earnings")["spent_atto"]
    return int(earned), int(spent)


def publish(cluster):
    added = cluster.pop(f"{SHOP}-0", "add", "--cache-rf", "0", "--name", "film", "-", input=os.urandom(SIZE))
    return added["root"]


def check_payments(cluster, report):
    """Buys files while the seller is stopped, and while the buyer and the seller are killed."""
    create_ledger(cluster)
    cluster.install(SHOP, **{
        "replicas": 2, "cache.sizeGiB": 1, "cache.storageClass": cluster.storage_class, "resources.requests.cpu": "50m",
        "gateway.fetch": "off", "wallet.chain": f"http://{LEDGER}:1234/rpc/v1", "wallet.existingSecret": LEDGER,
        "settings.chain_token_file": "/etc/pop/wallet/chain-token", "settings.price": "0.01 FIL/GiB",
        "identity.existingSecret": LEDGER, "settings.max_price": "0.01 FIL/GiB",
        # Nodes that share a cache send content to each other for free.
        "settings.up_limit": RATE, "settings.shared_cache": "off",
    })
    bank = cluster.pop(LEDGER, "wallet", "list")[0]["address"]
    for pod in cluster.pods(SHOP):
        cluster.pop(LEDGER, "wallet", "pay", bank, cluster.pop(pod, "wallet", "list")[0]["address"], "10 FIL")

    get = start_get(cluster, publish(cluster))
    is_running = get.poll() is None
    cluster.kubectl("delete", "pod", f"{SHOP}-0")
    finished = is_running and get.wait(timeout=120) == 0
    cluster.wait_until_ready(SHOP)
    earned, spent = totals(cluster)
    report.add("a paid transfer finishes while its seller stops", "yes" if finished else "no", "yes", finished)
    price = PRICE * SIZE // (1 << 30)
    passed = earned == spent and 0.99 <= spent / price <= 1.01
    report.add("paid for it ÷ its price", f"{spent / price:.4f}", "0.99 to 1.01", passed)

    for victim, name in ((1, "buyer"), (0, "seller")):
        root, (_, before) = publish(cluster), totals(cluster)
        get = start_get(cluster, root)
        cluster.kill(f"{SHOP}-{victim}")
        get.wait(timeout=120)
        cluster.pop(f"{SHOP}-1", "get", root, "--keep-only")
        earned, spent = totals(cluster)
        paid, most = (spent - before) / price, 1 + INTERVAL / SIZE
        # The buyer may have received the last blocks without having signed their voucher.
        least = 1 - INTERVAL / SIZE
        passed = least <= paid <= most and earned == spent
        report.add(f"the same after kill -9 of the {name}", f"{paid:.4f}", f"{least:.2f} to {most:.2f}", passed)

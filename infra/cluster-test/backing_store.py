"""Checks that a cluster with a backing store survives the loss of all its volumes."""

import json
import time

from cluster import CLIENT, Load

RELEASE, S3 = "pop-archive", "s3"
KEY, SECRET = "access-key", "secret-key"
CREATE_BUCKET = """
import http.client, time
for _ in range(100):
    try:
        filer = http.client.HTTPConnection("s3", 8888)
        filer.request("POST", "/buckets/pop/", headers={"Content-Length": "0"})
        if filer.getresponse().status == 201:
            break
    except OSError:
        pass
    time.sleep(0.3)
else:
    raise SystemExit("the S3 server does not start")
"""


def create_server(cluster):
    """Starts SeaweedFS, which has an S3 API, with one bucket."""
    credentials = [{"accessKey": KEY, "secretKey": SECRET}]
    users = {"identities": [{"name": "pop", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}]}
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": S3}, "data": {"s3.json": json.dumps(users)}}
    command = ["weed", "server", "-dir=/tmp", "-ip.bind=0.0.0.0", "-filer", "-s3", "-s3.config=/config/s3.json"]
    container = {
        "name": S3, "image": cluster.s3_image, "command": [*command, "-master.volumeSizeLimitMB=64"],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "data", "mountPath": "/tmp"}],
    }
    volumes = [{"name": "config", "configMap": {"name": S3}}, {"name": "data", "emptyDir": {}}]
    # SeaweedFS reads the variables for services as its own options.
    spec = {"containers": [container], "volumes": volumes, "enableServiceLinks": False, "terminationGracePeriodSeconds": 0}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": S3, "labels": {"app": S3}}, "spec": spec}
    ports = [{"name": "s3", "port": 8333}, {"name": "filer", "port": 8888}]
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": S3}, "spec": {"selector": {"app": S3}, "ports": ports}}
    cluster.apply(config, pod, service, namespace=cluster.tools)
    cluster.kubectl("wait", "--for=condition=Ready", f"pod/{S3}", "--timeout=300s", namespace=cluster.tools)
    cluster.kubectl("exec", CLIENT, "--", "python3", "-c", CREATE_BUCKET, namespace=cluster.tools)


def wait_for_roots(cluster, count, is_done):
    """Waits until `is_done` is true for the number of pinned roots of the first node, for at most two minutes."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        if is_done(cluster.pop(f"{RELEASE}-0", "store"), count):
            return True
        time.sleep(0.5)
    return False


def check_hits(cluster, report):
    """Reports which part of the requests the nodes answered from their shared cache."""
    status = cluster.pop(f"{RELEASE}-0", "cluster")
    answering = sum("statistics" in member for member in status["members"])
    total = status["total"]
    # Without requests, there is no ratio.
    ratio = status["hit_ratio"] or 0
    text = f"{ratio:.3f} of {total['requests']} requests, {total['from_members']} of them by another node"
    passed = answering == len(cluster.pods(RELEASE)) and ratio >= 0.95
    report.add(f"hit ratio of all {answering} nodes together", text, "≥ 0.95", passed)


def check_backing_store(cluster, report, add_files):
    """Deletes all volumes of a cluster, whose content is in a bucket."""
    create_server(cluster)
    credentials = {
        "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": f"http://{S3}.{cluster.tools}:8333",
    }
    cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": S3}, "stringData": credentials})
    cluster.install(RELEASE, **{
        "cache.sizeGiB": 1, "cache.storageClass": cluster.storage_class, "resources.requests.cpu": "50m",
        "backingStore.url": "s3://pop/cluster", "backingStore.existingSecret": S3,
    })
    files = add_files(cluster, RELEASE)
    uploaded = wait_for_roots(cluster, len(files), lambda store, count: store["backing_store"]["uploaded"] >= count)
    selector = f"app.kubernetes.io/instance={RELEASE}"
    cluster.kubectl("delete", "persistentvolumeclaim", "-l", selector, "--wait=false")
    cluster.kubectl("delete", "pod", "-l", selector)
    cluster.wait_until_ready(RELEASE)
    with Load(cluster, RELEASE, files, connections=4, seconds=10) as client:
        client.process.wait()
    result = client.result
    text = ", ".join([f"{result['failed']} of {result['requests']} failed", *result["errors"]])
    passed = uploaded and result["failed"] == 0 and result["requests"] > 0
    report.add("requests after the loss of all volumes, with a backing store", text, "0 failed", passed)
    check_hits(cluster, report)
    pinned = wait_for_roots(cluster, len(files), lambda store, count: store["pinned_refs"] >= count)
    report.add("all roots are pinned again", "yes" if pinned else "no", "yes", pinned)

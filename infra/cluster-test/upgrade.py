"""Checks that clients notice nothing while Helm replaces an earlier release of the chart and its image."""

from collections.abc import Callable
from typing import Any

from cluster import Cluster, Load

RELEASE = "pop-upgrade"


def check_upgrade(cluster: Cluster, report: Any, add_files: Callable[[Cluster, str], dict[str, str]], chart: str, image: str) -> None:
    """Installs three nodes with the earlier chart and image, and upgrades them with the same values."""
    values = {"cache.sizeGiB": 1, "cache.storageClass": cluster.storage_class, "resources.requests.cpu": "50m"}
    repository, _, tag = image.rpartition(":")
    flags = [f"--set={key}={value}" for key, value in values.items()]
    cluster.helm("install", RELEASE, chart, *flags, f"--set=image.repository={repository}", f"--set-string=image.tag={tag}")
    cluster.wait_until_ready(RELEASE)
    files = add_files(cluster, RELEASE)

    def versions() -> set[str]:
        return {cluster.pop(pod, "ping")["version"] for pod in cluster.pods(RELEASE)}

    before = versions()
    with Load(cluster, RELEASE, files, pause=0.02) as clients:
        cluster.install(RELEASE, **values)
    report.add_load("an upgrade from an earlier release", clients.result)
    after = versions()
    text = f"{', '.join(before)} → {', '.join(after)}"
    report.add("versions of the nodes", text, "all are new", len(after) == 1 and not before & after)
    cluster.helm("uninstall", RELEASE)

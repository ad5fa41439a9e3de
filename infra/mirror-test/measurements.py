"""Copies from the origin, speed and memory, beside docker-registry as a mirror."""

import hashlib
import os
import time
from argparse import Namespace
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

from clients import add_zone, mirror_registry, pull
from hub import Hub
from registries import Registry
from server import MIB
from testbed import Node, Testbed, start_registry

CLIENT_COUNT = 8
GIGABIT = 1e9 / 8


def timed_pull(bed: Testbed, source: str) -> float:
    # A real client does not share its disk with the mirror.
    with TemporaryDirectory(dir="/dev/shm") as folder:
        began = time.monotonic()
        pull(bed, source, "app", Path(folder))
        return time.monotonic() - began


def timed_download(bed: Testbed, source: str, digest: str) -> float:
    began = time.monotonic()
    bed.run("curl", "-fsS", "-o", os.devnull, f"http://{source}/v2/team/app/blobs/sha256:{digest}")
    return time.monotonic() - began


def node_for(bed: Testbed, mib: int, *flags: str) -> Node:
    """Starts a node that can store a file of this size."""
    return Node(bed, "--capacity", f"{3 * mib + 1024}MiB", *flags)


def copies(bed: Testbed, options: Namespace) -> None:
    origin, seed, mib = Registry(bed), bed.root / "seed", options.copies_mib
    origin.publish("app", mib)
    # A download takes two seconds at every size, so that the pulls overlap.
    origin.bytes_per_second = mib * MIB / 2
    seed.touch(0o600)
    seed.write_bytes(os.urandom(32))
    flags = ["--identity-seed-file", str(seed), "--shared-cache", "on", "--identity-ordinal"]
    members = [node_for(bed, mib, *flags, str(ordinal)) for ordinal in range(3)]
    for first, second in combinations(members, 2):
        first.pop("connect", second.address())
    for member in members:
        mirror_registry(member, origin)

    def count(hosts: list[str]) -> float:
        origin.file_bytes = 0
        with ThreadPoolExecutor(CLIENT_COUNT) as pool:
            list(pool.map(lambda number: timed_pull(bed, hosts[number % len(hosts)]), range(CLIENT_COUNT)))
        return round(origin.file_bytes / float(mib * MIB), 2)

    result = count([member.host for member in members])
    bed.report(f"{CLIENT_COUNT} pulls at once through 3 members: copies from the origin", result, "1", result == 1)
    bed.report("the same through docker-registry", count([start_registry(bed, bed.folder(), origin.url)]))


def speed(bed: Testbed, options: Namespace) -> None:
    origin, folder, mib = Registry(bed), bed.folder(), options.layer_mib
    # skopeo keeps a short-lived token beyond its lifetime, so one must outlast a direct pull.
    origin.signature_seconds = 3600
    digest = origin.publish("app", mib)
    registry = start_registry(bed, folder, origin.url)
    timed_pull(bed, registry)
    # docker-registry stores the layer in the background.
    deadline = time.monotonic() + 300
    while not (folder / f"docker/registry/v2/repositories/team/app/_layers/sha256/{digest}/link").exists():
        if time.monotonic() > deadline:
            raise TimeoutError("docker-registry has not stored the layer")
        time.sleep(0.1)

    ours: dict[str, list[float]] = defaultdict(list)
    theirs: dict[str, list[float]] = defaultdict(list)
    warm, direct = "warm ÷ docker-registry", origin.url.removeprefix("http://")
    for label, rate in [("unlimited", float("inf")), ("1 Gbit/s", GIGABIT)] * options.rounds:
        origin.bytes_per_second = rate
        with Testbed(bed.setup) as trial:
            node = node_for(trial, mib)
            mirror_registry(node, origin)
            for row, reference in ((f"cold ÷ direct, {label}", direct), (warm, registry)):
                for speeds, source in ((theirs, reference), (ours, node.host)):
                    os.sync()
                    speeds[row].append(mib / timed_pull(trial, source))
            # skopeo is slower than both mirrors.
            for speeds, source in ((theirs, registry), (ours, node.host)):
                speeds[f"{warm}, curl"].append(mib / timed_download(trial, source, digest))
    for row in sorted(ours):
        ratio, limit = median(ours[row]) / median(theirs[row]), 1.0 if row.startswith(warm) else 0.8
        result = f"{ratio:.2f} ({median(ours[row]):.0f} ÷ {median(theirs[row]):.0f} MiB/s)"
        bed.report(f"a layer of {mib} MiB, {row}", result, f"≥ {limit}", ratio >= limit)


def memory(bed: Testbed, options: Namespace) -> None:
    origin, mib = Hub(bed), options.file_mib
    digest, node = origin.publish("app", mib), node_for(bed, mib)
    endpoint = add_zone(node, "models", origin.url, "--kind", "huggingface")["HF_ENDPOINT"]

    def is_correct(url: str) -> bool:
        with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
            return hashlib.file_digest(response, "sha256").hexdigest() == digest

    idle = node.memory_mib("VmRSS")
    with ThreadPoolExecutor(CLIENT_COUNT) as pool:
        correct = sum(pool.map(is_correct, [f"{endpoint}/team/app/resolve/main/payload"] * CLIENT_COUNT))
    growth, fetched = node.memory_mib("VmHWM") - idle, round(origin.file_bytes / (mib * MIB), 2)
    bed.report(f"a file of {mib} MiB: correct downloads", correct, str(CLIENT_COUNT), correct == CLIENT_COUNT)
    bed.report("its copies from the origin", fetched, "1", fetched == 1)
    bed.report("peak memory above idle", f"{growth} MiB", "≤ 128 MiB", growth <= 128)


MEASUREMENTS = {"copies": copies, "speed": speed, "memory": memory}

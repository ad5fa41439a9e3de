"""Checks that a mirror loses no bytes to interrupted transfers or to a model that does not fit."""

from concurrent.futures import ThreadPoolExecutor
from typing import get_args

from hub import Hub
from mirrors import Mirror
from network import NAMED
from registries import DockerHub
from scripts import hf_download, hf_payload, skopeo
from server import MIB, SIGNATURE_SECONDS, Interruption
from testbed import Node, Testbed, tail

FILE_MIB, INTERRUPTION_COUNT, MAX_COPIES = 24, 5, 1.05


def interrupt(mirror: Mirror, kind: Interruption) -> None:
    bed, origin = mirror.node.bed, mirror.origin
    assert isinstance(origin, DockerHub | Hub)
    digest = origin.publish("app", FILE_MIB)
    # The signed URL expires during the stalls.
    origin.signature_seconds = SIGNATURE_SECONDS
    origin.interruptions = {(number + 1) * 4 * MIB: kind for number in range(INTERRUPTION_COUNT)}
    # Another file, whose first request met the outage, would fail at any mirror.
    download = hf_payload("app", digest, "payload") if isinstance(origin, Hub) else skopeo("team/app")
    done = bed.shell(download, mirror.variables, seconds=240)
    copies = origin.file_bytes / (FILE_MIB * MIB)
    result = f"exit {done.returncode}: {tail(done.stderr)}" if done.returncode else f"{copies:.2f}"
    passed = not done.returncode and not origin.interruptions and copies <= MAX_COPIES
    bed.report(f"{origin.zone}: {INTERRUPTION_COUNT} {kind}s, bytes from the origin ÷ size", result, f"≤ {MAX_COPIES}", passed)


def interruptions(bed: Testbed) -> None:
    bed.require("skopeo", "hf")
    with ThreadPoolExecutor(6) as pool:
        runs = [
            pool.submit(interrupt, Mirror(Node(bed), origin), kind)
            for kind in get_args(Interruption)
            for origin in (DockerHub(bed, NAMED), Hub(bed, NAMED))
        ]
        for run in runs:
            run.result()


def capacity(bed: Testbed) -> None:
    bed.require("hf")
    origin, shard_mib = Hub(bed, NAMED), 70
    mirror = Mirror(Node(bed, "--capacity", "200MiB"), origin)
    small = hf_payload("small", origin.publish("small", 8))
    mirror.expect_success("a small model", small)
    mirror.expect_success("a file above the capacity", hf_payload("huge", origin.publish("huge", 210)))
    mirror.expect_stored("the small model again", small)

    shards = origin.commit("team/large", {f"shard-{number}": shard_mib for number in range(5)})
    checksums = "\n".join(f"{file.sha256} {name}" for name, file in shards.items())
    # The downloads of the shards must overlap.
    origin.bytes_per_second = 20 * MIB
    for check in ("five files of 70 MiB at once, with a capacity of 200 MiB", "the same again"):
        origin.file_bytes = 0
        mirror.expect_success(check, f"{hf_download('team/large')}; sha256sum --check <<<'{checksums}'")
    fetched = round(origin.file_bytes / (shard_mib * MIB), 2)
    bed.report("its files from the origin", fetched, "≤ 4", fetched <= 4)

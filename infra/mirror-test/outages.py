"""Checks that stored images and models stay available while their origin limits, refuses or fails."""

from hub import Hub
from mirrors import Mirror
from network import NAMED
from registries import DockerHub
from scripts import NOT_FOUND, containerd, hf_payload, hub_versions, skopeo, transformers
from testbed import CommandError, Node, Testbed, tail, wait_until_stale

MAX_SLOWDOWN = 1.5


def pull_limit(bed: Testbed) -> None:
    bed.require("skopeo", "crane", "containerd", "ctr")
    origin = DockerHub(bed, NAMED)
    mirror, stored = Mirror(Node(bed), origin), origin.publish("app")
    mirror.expect_success("HEAD of a new tag", "crane digest --insecure $REGISTRY/team/app")
    bed.expect("its pulls at the origin", origin.pulls, 0)
    mirror.expect_success("a pull", skopeo("team/app"))
    origin.limited = True
    for move in (1, 2):
        origin.publish("app")
        wait_until_stale()
        check = f"the stored image at the pull limit, after move {move} of its tag"
        # containerd resolves a tag with HEAD, and skopeo with GET.
        mirror.expect_success(f"{check}, containerd", f"{containerd('team/app:latest')} ls blobs/sha256/{stored}")
        mirror.expect_success(f"{check}, skopeo", f"{skopeo('team/app')}; ls image/{stored}")


def registry(bed: Testbed) -> None:
    bed.require("skopeo")
    origin = DockerHub(bed, NAMED)
    mirror = Mirror(Node(bed), origin)
    for name in ("app", "other", "withdrawn"):
        origin.publish(name)
        mirror.expect_success(f"a pull of team/{name}", skopeo(f"team/{name}"))
    origin.repositories.remove("team/withdrawn")
    wait_until_stale()
    mirror.expect_error("401 for one repository", skopeo("team/withdrawn"), NOT_FOUND)
    origin.behind_firewall = True
    wait_until_stale()
    mirror.expect_success("403 of a firewall for all repositories", skopeo("team/app"))
    mirror.expect_error("the withdrawn image meanwhile", skopeo("team/withdrawn"), NOT_FOUND)
    mirror.node.expect_diagnosis("the refusal", r"docker\.io.*(\b401\b|refus)")
    origin.stop()
    wait_until_stale()
    mirror.expect_success("the registry then goes down", skopeo("team/app"))


def time_load(mirror: Mirror, variables: dict[str, str]) -> tuple[float, float]:
    """Returns the seconds for the import of transformers, and for the load of the model."""
    done = mirror.node.bed.shell(transformers("team/app"), mirror.variables | variables)
    if done.returncode:
        raise CommandError(f"exit {done.returncode}: {tail(done.stderr)}")
    import_seconds, load_seconds = map(float, done.stderr.split()[-2:])
    return import_seconds, load_seconds


def hub(bed: Testbed) -> None:
    for label, variables in hub_versions(bed).items():
        # Each state has its own node, which has seen `hf download` but none of the requests of transformers.
        hubs = {state: Hub(bed, NAMED) for state in ("up", "refused", "503", "silent")}
        mirrors = {state: Mirror(Node(bed), origin) for state, origin in hubs.items()}
        for state, mirror in mirrors.items():
            mirror.expect_success(f"hf download with {label}", hf_payload("app", hubs[state].publish("app")), **variables)
        hubs["refused"].stop()
        hubs["503"].fault, hubs["silent"].fault = "503", "silent"
        wait_until_stale()
        # The import uses no network, so its time is measured once, and its noise stays out of the ratio.
        start, usual = time_load(mirrors.pop("up"), variables)
        for state, mirror in mirrors.items():
            check, limit = f"{label}: a load in an outage ({state}) ÷ with the hub up", f"≤ {MAX_SLOWDOWN}"
            try:
                _, load = time_load(mirror, variables)
            except CommandError as error:
                bed.report(check, error, limit, False)
                continue
            ratio = (start + load) / (start + usual)
            result = f"{ratio:.2f} ({load:.2f} s and {usual:.2f} s, after an import of {start:.2f} s)"
            bed.report(check, result, limit, ratio <= MAX_SLOWDOWN)

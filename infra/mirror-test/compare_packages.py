"""The commands of pip and uv for `compare`."""

from clients import add_zone
from compare import Case, compare
from indexes import Index, PlacedIndex, PyTorch
from mirrors import Mirror
from network import NAMED, PYTORCH
from scripts import pip, uv
from testbed import Node, Testbed


def cases(project: str) -> list[Case]:
    return [
        Case("pip download", pip(project)),
        Case("pip index versions", f"pip index versions --index-url $INDEX {project}"),
        Case("pip, an unknown project", pip("absent"), "not found"),
        Case("uv pip install", uv(project)),
        Case("uv pip compile", f"uv pip compile --no-header --generate-hashes --default-index $INDEX - <<<{project}"),
        Case("uv, an unknown project", uv("absent"), "not found"),
    ]


def run(bed: Testbed) -> None:
    bed.require("pip", "uv", "curl")
    node, pypi, pytorch = Node(bed), Index(bed, NAMED), PyTorch(bed, PYTORCH)
    pypi.publish("html")
    pypi.publish("my-app", requires="html")
    pypi.publish("my-app", "2.0", yanked=True)
    pytorch.publish("filelock")
    pytorch.publish("torch", "2.9.0+cpu", requires="filelock")

    yanked = Case("pip, a yanked version", pip("my-app==2.0"))
    spelling = Case("another spelling of a name", "curl -fsSL ${INDEX}My_App | grep -o '>[^<]*whl'")
    compare(Mirror(node, pypi), "pypi", [*cases("My_App"), yanked, spelling])

    mirror = Mirror(node, pytorch)
    both = f"uv pip install -q --target . --index $INDEX --default-index {pypi.url}{pypi.path} torch my-app"
    compare(mirror, "pytorch", [*cases("torch"), Case("uv, a project that only the next index has", both)])

    # A link that bypasses the mirror gives equal files too, but costs the origin each download.
    check = "the URL of the index as the origin"
    if bed.setup.match.search(f"pytorch: {check}"):
        mirror.expect_success("a first download", pip("torch"))
        mirror.expect_stored("a second download", pip("torch"))
        flags = ("--kind", "pypi", "--files", pytorch.storage_url)
        index = add_zone(node, "wheels", pytorch.url + pytorch.path, *flags)["PIP_INDEX_URL"]
        mirror.expect_success(check, pip("torch"), INDEX=index)
        mirror.expect_stored("a second download", pip("torch"), INDEX=index)


def layouts(bed: Testbed) -> None:
    bed.require("pip", "uv")
    node = Node(bed)
    for number, path in enumerate(["/", "/simple/", "/wheels/", "/team/feed/pypi/simple/"]):
        origin = PlacedIndex(bed)
        origin.path = path
        origin.publish("app")
        variables = {"INDEX": add_zone(node, f"index{number}", origin.url + path, "--kind", "pypi")["PIP_INDEX_URL"]}
        script = f"{pip('app')}; {uv('app')}"
        bed.expect_success(f"an index at {path}", script, variables)
        origin.stop()
        bed.expect_success("the same without the origin", script, variables)

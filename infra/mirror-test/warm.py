"""Checks `pop mirror warm`: clients that the node has never seen must work without the origin."""

from hub import Hub
from mirrors import Mirror
from network import NAMED
from registries import DockerHub, Ollama
from scripts import containerd, hf_download, hf_payload, hub_versions, llama, ollama, podman, python, skopeo, transformers
from server import MIB
from testbed import Node, Testbed, wait_until_stale

CAPACITY_MIB, FILLER_MIB = 100, 20


def small_node(bed: Testbed) -> Node:
    # The default policy could keep the small files without a pin.
    return Node(bed, "--capacity", f"{CAPACITY_MIB}MiB", "--eviction", "lru")


def warm(mirror: Mirror, mib: int, *arguments: str) -> None:
    """Warms an image or a model, and checks how much that fetches."""
    mirror.origin.file_bytes = 0
    mirror.node.pop("mirror", "warm", *arguments)
    mirror.node.bed.expect(f"warm {' '.join(arguments)}: MiB from the origin", round(mirror.origin.file_bytes / MIB), mib)


def evict_and_disconnect(mirror: Mirror, origin: DockerHub | Hub) -> None:
    """Downloads more than the capacity, stops the origin, and restarts the node."""
    downloads = []
    for number in range(CAPACITY_MIB // FILLER_MIB + 2):
        name = f"filler{number}"
        digest = origin.publish(name, FILLER_MIB)
        downloads.append(f"{hf_payload(name, digest) if isinstance(origin, Hub) else skopeo(f'team/{name}')}; rm -r ./*")
    mirror.expect_success("more downloads than fit", "\n".join(downloads))
    mirror.expect_stored("the last of them again", downloads[-1])
    origin.stop()
    mirror.node.restart()
    wait_until_stale()


def unpin(node: Node, name: str) -> None:
    node.bed.expect(f"mirror list shows {name}", name in node.pop("mirror", "list"), True)
    node.pop("mirror", "unpin", name)
    node.bed.expect("the same after unpin", name in node.pop("mirror", "list"), False)


def image(bed: Testbed) -> None:
    bed.require("skopeo", "containerd", "ctr", "podman", "crane", "ollama")
    origin = DockerHub(bed, NAMED)
    mirror = Mirror(small_node(bed), origin)
    for name in ("team/app", "team/unpinned", "library/nginx"):
        origin.repository(name).push_index()
    warm(mirror, 2, "docker.io/team/unpinned:latest", "--platform", "linux/arm64")
    mirror.expect_stored("a pull of that platform", skopeo("team/unpinned", "--override-arch arm64"))
    warm(mirror, 4, "docker.io/team/app:latest", "--platform", "all")
    warm(mirror, 0, "docker.io/team/app:latest", "--platform", "all", "--pin")
    warm(mirror, 2, "docker.io/nginx:latest", "--pin")
    models = Ollama(bed, NAMED)
    models.repository("library/model").push_ollama_model()
    model_mirror = Mirror(small_node(bed), models, alias="localhost")
    warm(model_mirror, 3, f"{models.zone}/library/model:latest", "--pin")
    models.stop()
    origin.publish("moved")
    warm(mirror, 2, "docker.io/team/moved:latest", "--pin")
    origin.publish("moved")
    wait_until_stale()
    mirror.expect_success("the manifest of a pinned tag that has moved", "crane manifest --insecure $REGISTRY/team/moved")
    mirror.expect_stored("a pull that revalidates a pinned tag", skopeo("team/app"))
    evict_and_disconnect(mirror, origin)
    model_mirror.expect_success("a pinned model without the origin", ollama("library/model"))
    mirror.expect_success("the moved tag without the origin", skopeo("team/moved"))
    for client, script in {
        "skopeo": skopeo("team/app", "--all"),
        "containerd": containerd("library/nginx:latest"),
        "podman": podman("$REGISTRY/nginx"),
        "crane ls": "crane ls --insecure $REGISTRY/team/app | grep -x latest",
        "crane": "crane pull --insecure $REGISTRY/team/app image.tar",
    }.items():
        mirror.expect_success(f"{client}, a pinned image without the origin", script)
    mirror.expect_error("an image that is not pinned", skopeo("team/unpinned", "--override-arch arm64"), r"\b502\b")
    unpin(mirror.node, "docker.io/team/app:latest")


def model(bed: Testbed) -> None:
    bed.require("llama-server")
    origin, versions = Hub(bed, NAMED), hub_versions(bed)
    mirror = Mirror(small_node(bed), origin)
    digest = origin.publish("app")
    origin.commit("team/gguf", {"model-Q4_K_M.gguf": 2, "model-Q8_0.gguf": 3})
    origin.commit("team/tagged", {"payload": 4}, branch="v1")
    origin.publish("tagged")
    warm(mirror, 2, "hf://team/app", "--pin")
    warm(mirror, 3, "hf://team/gguf", "--include", "*Q8_0*", "--pin")
    warm(mirror, 4, "hf://team/tagged@v1", "--pin")
    origin.publish("moved")
    warm(mirror, 2, "hf://team/moved", "--pin")
    origin.publish("moved")
    wait_until_stale()
    mirror.expect_success("one file of a pinned branch that has moved", hf_download("team/moved --include config.json"))
    mirror.expect_stored("a download that revalidates a pinned branch", hf_payload("app", digest))
    evict_and_disconnect(mirror, origin)
    mirror.expect_success("the moved branch without the origin", hf_download("team/moved"))
    for label, variables in versions.items():
        for client, script in {
            "hf download": hf_payload("app", digest),
            "hf download of one file": hf_download("team/app config.json"),
            "hf download of a revision": hf_download("team/tagged --revision v1"),
            "get_paths_info": python("import huggingface_hub as hub; assert hub.get_paths_info('team/app', ['payload'])"),
            "auth_check": python("import huggingface_hub as hub; hub.auth_check('team/app'); hub.auth_check('team/tagged')"),
            "model_info": python("import huggingface_hub as hub; assert hub.model_info('team/app', files_metadata=True).siblings[0].size"),
            "transformers": transformers("team/app"),
        }.items():
            mirror.expect_success(f"{client} with {label}, a pinned model without the origin", script, **variables)
    mirror.expect_success("llama.cpp, a pinned model without the origin", llama("team/gguf:Q8_0"))
    unpin(mirror.node, "hf://team/tagged@v1")

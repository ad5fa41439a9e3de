"""Checks logins at the origin, private repositories, and the users of a mirror."""

import base64
import json

from hub import HUB_TOKEN, MODEL_FILES, Hub
from indexes import CompanyIndex
from mirrors import Mirror
from network import SECURE
from registries import DockerHub, GitHub, Quay
from scripts import LIMITED, NOT_FOUND, REFUSED, containerd, hf_download, hf_payload, llama, pip, podman, skopeo, transformers, uv
from server import BASIC, PASSWORD, USER
from testbed import Node, Testbed, wait_until_stale

LOGIN = f"{USER}:{PASSWORD}"
UNAVAILABLE = f"{NOT_FOUND}|{REFUSED}"


def read_by_cid(node: Node, digest: str) -> str:
    """Returns a script that reads a stored file of up to 1 MiB, which is one raw block."""
    cid = "b" + base64.b32encode(bytes.fromhex(f"01551220{digest}")).decode().lower().rstrip("=")
    return f"curl -fsS -o file -H 'Cache-Control: only-if-cached' http://{node.host}/ipfs/{cid}"


def check_cids(mirror: Mirror, public: str, private: str) -> None:
    for name, digest in (("public", public), ("private", private)):
        mirror.expect_error(f"a {name} file by its CID", read_by_cid(mirror.node, digest), r"error: 4\d\d")


def check_secrecy(mirror: Mirror) -> None:
    node = mirror.node
    texts = {
        "log": node.log.read_text(),
        "doctor": node.doctor(),
        "zone list": node.pop("zone", "list", "--json"),
        "mirror list": node.pop("mirror", "list", "--json"),
        "config show": node.pop("config", "show"),
    }
    leaks = [name for name, text in texts.items() if any(secret in text for secret in (PASSWORD, BASIC, HUB_TOKEN))]
    node.bed.expect("outputs that show the login", leaks, [])
    node.bed.expect("requests to the storage with credentials", mirror.origin.leaked_credentials, 0)


def registry(bed: Testbed) -> None:
    bed.require("skopeo", "containerd", "ctr", "podman", "crane", "oras", "curl")
    docker = DockerHub(bed, SECURE)
    docker.publish("app")
    layer, docker.limited = docker.publish("private"), True
    Mirror(Node(bed), docker).expect_error("the pull limit without a login", containerd("team/app:latest"), LIMITED)
    config = json.dumps({"auths": {"other.test": {"auth": "YTpi"}, f"{docker.url}/v1/": {"auth": BASIC}}})
    for form, login in (("USER:PASSWORD", LOGIN), ("config.json", config)):
        mirror = Mirror(Node(bed), docker, login=login)
        mirror.expect_success(f"the pull limit with {form}", containerd("team/app:latest"))
    mirror.expect_error("a private image without a pattern", skopeo("team/private"), NOT_FOUND)
    mirror.expect_error("its layer", f"curl -fsS -o layer $API/team/private/blobs/sha256:{layer}", NOT_FOUND)

    for origin in (GitHub(bed, SECURE), Quay(bed, SECURE), docker):
        public, private = origin.publish("app", 1), origin.publish("private", 1)
        origin.publish("private-unlisted")
        if origin is not docker:
            Mirror(Node(bed), origin, login=f"{USER}:expired").expect_success("a public image with an expired login", skopeo("team/app"))
        mirror = Mirror(Node(bed), origin, private="team/private", login=LOGIN)
        mirror.expect_success("a public image", skopeo("team/app"))
        mirror.expect_success("a listed private image", skopeo("team/private"))
        mirror.expect_stored("the same again", skopeo("team/private"))
        mirror.expect_error("an unlisted private image", skopeo("team/private-unlisted"), NOT_FOUND)
        check_cids(mirror, public, private)
        check_secrecy(mirror)

    docker.repository("team/private").push_index()
    mirror.purge()
    token, image = mirror.require_login(), "$REGISTRY/team/private:latest"
    for client, script in {
        "skopeo": skopeo("team/private", "--src-creds alice:$TOKEN"),
        "containerd": containerd("team/private:latest", "--user alice:$TOKEN"),
        "podman": podman(image, "--creds alice:$TOKEN"),
        "crane": f"crane auth login $HOST -u alice --password=$TOKEN; crane pull --insecure {image} image.tar",
        "oras": f"oras login --plain-http $HOST -u alice --password=$TOKEN; oras manifest fetch --plain-http {image}",
    }.items():
        mirror.expect_success(f"{client} as a user", script, TOKEN=token)
        mirror.expect_error(f"{client} with a wrong token", script, REFUSED, TOKEN="wrong")
    mirror.expect_error("skopeo without a token", skopeo("team/private"), REFUSED)
    quay = Quay(bed, SECURE)
    quay.repository("team/app").push_index()
    open_mirror = Mirror(mirror.node, quay)
    for client, script in {
        "skopeo": skopeo("team/app"),
        "containerd": containerd("team/app:latest"),
        "podman": podman("$REGISTRY/team/app"),
        "crane": "crane pull --insecure $REGISTRY/team/app image.tar",
        "oras": "oras manifest fetch --plain-http $REGISTRY/team/app:latest",
    }.items():
        open_mirror.expect_success(f"{client} without a token, at an open mirror on the same node", script)


def hub(bed: Testbed) -> None:
    bed.require("hf", "llama-server", "curl")
    origin = Hub(bed, SECURE)
    digests = {name: origin.publish(name, 1) for name in ("app", "gated", "private")}
    download = {name: hf_payload(name, digest) for name, digest in digests.items()}
    origin.commit("other/private", MODEL_FILES)
    origin.commit("team/gated-gguf", {"model-Q4_K_M.gguf": 2})
    mirror = Mirror(Node(bed), origin, login=HUB_TOKEN)
    for state, limited in (("at the rate limit", True), ("below the rate limit", False)):
        origin.limited = limited
        mirror.purge()
        mirror.expect_success(f"a public model {state}", download["app"])
        for path in ("team/gated/resolve/main/payload", "team/private/resolve/main/config.json", "api/models/team/private"):
            mirror.expect_error(f"{path} without a pattern, {state}", f"curl -fsSL -o file $HF_ENDPOINT/{path}", f"{UNAVAILABLE}|{LIMITED}")

    mirror = Mirror(Node(bed), origin, private="team/*", login=HUB_TOKEN)
    for name in ("gated", "private"):
        mirror.expect_success(f"a listed {name} model", download[name])
        mirror.expect_stored("the same again", download[name])
    mirror.expect_success("llama.cpp, a listed gated model", llama("team/gated-gguf"))
    mirror.expect_error("an unlisted private model", hf_download("other/private"), UNAVAILABLE)
    public = origin.commit("other/public", {"payload": 1})["payload"].sha256
    mirror.expect_success("an unlisted public model", hf_download("other/public"))
    check_cids(mirror, public, digests["gated"])
    check_secrecy(mirror)

    token = mirror.require_login()
    mirror.expect_success("hf as a user", download["gated"], HF_TOKEN=token)
    mirror.expect_success("llama.cpp as a user", llama("team/gated-gguf"), HF_TOKEN=f"hf_{token}")
    mirror.expect_error("hf without a token", download["gated"], UNAVAILABLE)
    origin.stop()
    wait_until_stale()
    mirror.expect_success("transformers as a user, in an outage", transformers("team/gated"), HF_TOKEN=token)


def index(bed: Testbed) -> None:
    bed.require("pip", "uv")
    origin = CompanyIndex(bed, SECURE)
    for name in ("app", "private-app", "private-unlisted"):
        origin.publish(name)
    mirror = Mirror(Node(bed), origin, login=LOGIN)
    mirror.expect_success("a public project", pip("app"))
    mirror.expect_error("a private project without a pattern", pip("private-app"), UNAVAILABLE)

    mirror = Mirror(Node(bed), origin, private="private-app", login=LOGIN)
    mirror.expect_success("a listed private project", pip("private-app"))
    mirror.expect_stored("the same again", pip("private-app"))
    mirror.expect_error("an unlisted private project", pip("private-unlisted"), UNAVAILABLE)
    mirror.expect_error("its wheel", "curl -fsSO ${INDEX}../packages/private_unlisted-1.0-py3-none-any.whl", UNAVAILABLE)
    check_secrecy(mirror)

    url = mirror.variables["INDEX"].replace("://", f"://alice:{mirror.require_login()}@")
    for client, script in (("pip", pip("private-app")), ("uv", uv("private-app"))):
        mirror.expect_success(f"{client} as a user", script, INDEX=url)
        mirror.expect_error(f"{client} without a token", script, UNAVAILABLE)

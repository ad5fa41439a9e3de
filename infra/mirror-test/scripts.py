"""Shell scripts that run clients. They read the variables from `mirrors`, and download to the current folder."""

import shlex

from testbed import Testbed

# Patterns for the errors of clients.
NOT_FOUND = r"\b404\b|not found|(manifest|name|blob)[ _]unknown|does not exist|no matching distribution"
REFUSED = r"\b40[13]\b|unauthorized|denied|authentication required|authorization failed|invalid username"
LIMITED = r"\b429\b|too ?many ?requests"


def skopeo(image: str, flags: str = "") -> str:
    return f"skopeo copy -q --src-tls-verify=false {flags} docker://$REGISTRY/{image} dir:image"


def podman(image: str, flags: str = "") -> str:
    storage = "--root ~/root --runroot $(mktemp -d -p /run) --tmpdir ~/tmp --storage-driver vfs"
    return f"podman {storage} --events-backend none --cgroup-manager cgroupfs pull -q --tls-verify=false {flags} {image}"


def containerd(image: str, flags: str = "", override_path: bool = False) -> str:
    """Fetches an image under its usual name, with no fallback to the registry."""
    hosts = 'server = "$API"\noverride_path = true\n[host]' if override_path else 'server = "http://$HOST"\n[host]'
    return f"""
mkdir -p ~/hosts/$ZONE
cat >~/hosts/$ZONE/hosts.toml <<END
{hosts}
END
cat >~/config.toml <<END
version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
END
containerd --config ~/config.toml --root ~/root --state ~/state --address ~/socket &>~/log &
until [ -S ~/socket ]; do sleep 0.05; done
ctr --address ~/socket content fetch --hosts-dir ~/hosts {flags} $ZONE/{image} >/dev/null
cp -r ~/root/io.containerd.content.v1.content/blobs .
"""


def ollama(model: str) -> str:
    return f"""
OLLAMA_MODELS=~/models OLLAMA_NO_CLOUD=1 ollama serve &>~/log &
until ollama list &>/dev/null; do sleep 0.1; done
ollama pull --insecure http://$HOST/{model}
cp -r ~/models/blobs ~/models/manifests/*/* .
"""


def python(code: str) -> str:
    return f"python3 -c {shlex.quote(code)}"


def hf_download(arguments: str) -> str:
    return f"hf download --quiet --local-dir . {arguments} >/dev/null; rm -r .cache"


def hf_payload(name: str, digest: str, files: str = "") -> str:
    """Downloads `team/NAME` or only its `files`, and verifies its large file, which the client does not."""
    return f"{hf_download(f'team/{name} {files}')}; sha256sum --check <<<'{digest} payload'"


def transformers(model: str) -> str:
    """Loads a configuration and a tokenizer. The last line of stderr has the seconds for the import and for the load."""
    return python(f"""
import sys, time
began = time.monotonic()
from transformers import AutoConfig, AutoTokenizer, BertConfig, BertTokenizerFast
imported = time.monotonic()
print(AutoConfig.from_pretrained("{model}").vocab_size, AutoTokenizer.from_pretrained("{model}").encode("hello world"))
print("\\n", imported - began, time.monotonic() - imported, file=sys.stderr)
""")


def llama(model: str) -> str:
    """Succeeds if llama.cpp has downloaded the weights. They are random, so it cannot load them."""
    return f"""
LLAMA_CACHE=~/models llama-server -hf {model} >&2 || true
cp ~/models/*/snapshots/*/*.gguf .
"""


def pip(arguments: str) -> str:
    return f"pip download -q --no-input --retries 0 --index-url $INDEX {arguments}"


def uv(arguments: str) -> str:
    return f"uv pip install -q --target . --default-index $INDEX {arguments}"


def hub_versions(bed: Testbed) -> dict[str, dict[str, str]]:
    """Returns the variables that select each environment, by its version of huggingface_hub."""
    versions = {}
    for venv in (bed.setup.venv, bed.setup.old_venv):
        bed.require(venv / "bin/hf", venv / "bin/transformers")
        version = bed.run(venv / "bin/python3", "-c", "import hf_xet, huggingface_hub as hub; print(hub.__version__)").strip()
        versions[f"hub {version}"] = {"PATH": f"{venv / 'bin'}:{bed.environment()['PATH']}"}
    if [name.startswith("hub 0.36.") for name in versions] != [False, True]:
        raise FileNotFoundError("--old-python must have huggingface_hub 0.36, and --python a later version")
    return versions

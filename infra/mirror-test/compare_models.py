"""The commands of the hub's clients for `compare`."""

from compare import Case, compare
from hub import HUB_TOKEN, Hub
from mirrors import Mirror
from network import SECURE
from scripts import hf_download, hub_versions, llama, python, transformers
from testbed import Node, Testbed


def call(expression: str, error: str = "") -> Case:
    """Returns a case that prints the result of a function of huggingface_hub."""
    return Case(expression, python(f"import huggingface_hub as hub; print(hub.{expression})"), error)


ANONYMOUS = [
    Case("hf download", hf_download("team/app")),
    Case("hf download of one file", hf_download("team/app payload")),
    Case("hf download of a pull request", hf_download("team/app --revision refs/pr/1")),
    Case("hf download of a renamed model", hf_download("team/renamed")),
    Case("hf download of a dataset", hf_download("team/data --repo-type dataset")),
    Case("transformers", transformers("team/app")),
    Case("transformers, a renamed model", transformers("team/renamed")),
    call("model_info('team/renamed')"),
    call("list_repo_files('team/app')"),
    call("list_repo_files('team/renamed')"),
    call("list_repo_files('team/gated')"),
    call("list_repo_refs('team/app')"),
    call("list_repo_commits('team/app')"),
    call("get_paths_info('team/app', ['config.json', 'docs', 'absent'])"),
    call("get_paths_info('team/renamed', 'payload')[0].lfs"),
    call("get_organization_overview('team')"),
    call("file_exists('team/app', 'absent')"),
    call("HfFileSystem().modified('team/app/payload')"),
    call("HfFileSystem().glob('team/app/docs/*')"),
    call("HfFileSystem().cat_file('team/app/payload', 1500000, 1500016)"),
    call("hf_hub_download('team/app', 'absent')", "no file"),
    call("hf_hub_download('team/app', 'payload', revision='absent')", "no revision"),
    call("hf_hub_download('team/gated', 'payload')", "gated"),
    call("hf_hub_download('team/private', 'payload')", "no repository"),
    call("model_info('team/absent')", "no repository"),
    call("auth_check('team/gated')", "gated"),
]
WITH_TOKEN = [
    Case("hf download of a gated model", hf_download("team/gated")),
    Case("hf download of a private model", hf_download("team/private")),
    Case("transformers, a gated model", transformers("team/gated")),
    call("get_paths_info('team/gated', 'payload')[0].lfs"),
    call("get_paths_info('team/private', 'payload')[0].lfs"),
    call("model_info('team/absent')", "no repository"),
]
ONLY_CURRENT = [
    call("snapshot_download('team/kernel', repo_type='kernel', cache_dir='.')"),
    Case("hf cache verify, a gated model", "export HF_HUB_CACHE=$PWD/hub; hf download team/gated; hf cache verify team/gated; rm -r hub"),
    Case("llama.cpp", llama("team/gguf")),
    Case("llama.cpp, one quantization", llama("team/gguf:Q8_0")),
    Case("llama.cpp, a gated model", llama("team/gated-gguf")),
]
# huggingface_hub reads the time to wait from this header.
RATE_LIMIT = Case("the header RateLimit", "curl -s -o /dev/null -w '%{http_code} %header{ratelimit}' $HF_ENDPOINT/api/models/team/app")


def run(bed: Testbed) -> None:
    bed.require("llama-server", "curl")
    # huggingface_hub reads a plain 401 as a missing repository only at the root of an HTTPS host.
    origin = Hub(bed, SECURE)
    for name in ("app", "gated", "private"):
        origin.publish(name)
    for name in ("team/gguf", "team/gated-gguf"):
        origin.commit(name, {"model-Q4_K_M.gguf": 2, "model-Q8_0.gguf": 3})
    origin.commit("team/app", {"payload": 2}, branch="refs/pr/1")
    origin.commit("team/data", {"data/train.parquet": 2}, "datasets")
    origin.commit("team/kernel", {"build/torch-cpu/__init__.py": "pass"}, "kernels")
    mirror, versions = Mirror(Node(bed), origin), hub_versions(bed)
    for label, variables in versions.items():
        compare(mirror, label, ANONYMOUS, **variables)
        compare(mirror, f"{label} with a token", WITH_TOKEN, HF_TOKEN=HUB_TOKEN, **variables)
    compare(mirror, "hub with a token", ONLY_CURRENT, HF_TOKEN=HUB_TOKEN)
    origin.limited = True
    compare(mirror, "hub at the rate limit", [call("model_info('team/app')", "limited"), RATE_LIMIT])
    compare(mirror, "hub at the rate limit", [Case("hf download with a token", hf_download("team/app"))], HF_TOKEN=HUB_TOKEN)

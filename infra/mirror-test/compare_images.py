"""The commands of registry clients for `compare`."""

from compare import Allowed, Case, compare
from mirrors import Mirror
from network import NAMED
from registries import Amazon, DockerHub, GitHub, Kubernetes, Ollama, Quay, Registry
from scripts import NOT_FOUND, containerd, ollama, podman, skopeo
from testbed import CommandError, Node, Testbed, tail

PUSH_ARTIFACTS = """
echo packages >sbom.txt
oras attach --plain-http --artifact-type application/spdx+json $BACKEND/team/app:latest sbom.txt
oras push --plain-http $BACKEND/team/artifact:latest sbom.txt
cosign generate-key-pair
sign="cosign sign --yes --key cosign.key --use-signing-config=false --tlog-upload=false"
$sign $BACKEND/team/app:latest
$sign --new-bundle-format=false $BACKEND/team/app:amd64
helm create chart
for version in 1.0.0 1.1.0 1.2.0+build; do
    helm package chart --version $version
    helm push --plain-http chart-$version.tgz oci://$BACKEND/team
done
"""
REGISTRIES_CONF = """
cat >~/.config/containers/registries.conf <<END
[[registry]]
prefix = "$ZONE"
location = "$REGISTRY"
END
"""
APP = "$REGISTRY/team/app"
COSIGN = "cosign verify --allow-http-registry --insecure-ignore-tlog --key $KEY"


def populate(origin: Registry) -> dict[str, str]:
    """Pushes images, signatures, artifacts and charts, and returns the variables that the cases need."""
    digest, folder = origin.repository("team/app").push_index(), origin.bed.folder()
    origin.publish("private")
    origin.repositories |= {"team/artifact", "team/chart"}
    done = origin.bed.shell(PUSH_ARTIFACTS, {"BACKEND": origin.backend, "COSIGN_PASSWORD": ""}, folder)
    if done.returncode:
        raise CommandError(f"cannot push artifacts: {tail(done.stderr)}")
    return {"DIGEST": digest, "KEY": str(folder / "cosign.pub")}


def cases(origin: Registry) -> list[Case]:
    validate = Case("crane validate --fast", f"crane validate --insecure --fast --remote {APP}:amd64 >&2; echo valid")
    if isinstance(origin, Amazon):
        validate = Case(validate.name, validate.script, "refused", Allowed.HEAD_OF_BLOB)
    if isinstance(origin, Kubernetes):
        refusals = [Case("skopeo, an unknown repository", skopeo("team/absent"), "not found")]
    else:
        refusals = [
            Case("skopeo, an unknown repository", skopeo("team/absent"), "refused", Allowed.REFUSAL),
            Case("containerd, a private image", containerd("team/private:latest"), "refused", Allowed.REFUSAL),
        ]
    return [
        Case("containerd", containerd("team/app:latest", "--all-platforms")),
        Case("containerd with override_path", containerd("team/app:latest", override_path=True)),
        Case("containerd, an unknown tag", containerd("team/app:absent"), "not found"),
        Case("podman pull", REGISTRIES_CONF + podman("$ZONE/team/app")),
        Case("skopeo copy --all", skopeo("team/app", "--all")),
        Case("skopeo copy by digest", skopeo("team/app@$DIGEST")),
        Case("skopeo inspect", f"skopeo inspect --tls-verify=false docker://{APP}"),
        Case("skopeo list-tags", f"skopeo list-tags --tls-verify=false docker://{APP}"),
        Case("skopeo, an unknown tag", skopeo("team/app:absent"), "not found"),
        Case("crane ls", f"crane ls --insecure {APP}"),
        Case("crane digest", f"crane digest --insecure {APP}"),
        Case("crane export", f"crane export --insecure --platform linux/arm64 {APP} files.tar"),
        Case("crane, the code for an unknown tag", f"(! crane manifest --insecure {APP}:absent 2>&1) | grep -o '[A-Z]*_UNKNOWN'"),
        Case("crane, the code for an unknown blob", f"(! crane blob --insecure {APP}@sha256:{'0' * 64} 2>&1) | grep -o '[A-Z]*_UNKNOWN'"),
        validate,
        Case("oras pull", "oras pull --plain-http $REGISTRY/team/artifact:latest >&2"),
        Case("oras manifest fetch --descriptor", f"oras manifest fetch --plain-http --descriptor {APP}:latest"),
        Case("oras repo tags", f"oras repo tags --plain-http {APP}"),
        Case("oras discover", f"oras discover --plain-http --format json {APP}:latest"),
        Case("oras discover by type", f"oras discover --plain-http --format json --artifact-type application/spdx+json {APP}:latest"),
        Case("oras cp --recursive", f"oras cp -r --from-plain-http --to-oci-layout {APP}:latest copy >&2; rm copy/index.json"),
        Case("cosign verify, a bundle", f"{COSIGN} {APP}:latest"),
        Case("cosign verify, a signature tag", f"{COSIGN} --new-bundle-format=false {APP}:amd64"),
        Case("cosign verify, no signature", f"(! {COSIGN} {APP}:arm64 2>&1) | grep -o 'no signatures found'"),
        Case("helm pull", "helm pull --plain-http oci://$REGISTRY/team/chart --version 1.0.0"),
        Case("helm pull, a range of versions", "helm pull --plain-http oci://$REGISTRY/team/chart --version ^1"),
        *refusals,
    ]


def docker_hub(mirror: Mirror, origin: DockerHub) -> None:
    origin.repository("library/nginx").push_index()
    # Clients add `library/` only for Docker Hub's own name.
    official = f"[ $HOST = {origin.host} ] && name=library/nginx || name=nginx; {skopeo('$name')}"
    unnamed = f"REGISTRY=$HOST; {skopeo('library/nginx')}"
    compare(mirror, origin.zone, [Case("an official image", official), Case("a request that names no registry", unnamed)])
    origin.limited = True
    limited = [Case("containerd", containerd("team/app:latest"), "limited"), Case("crane digest", f"crane digest --insecure {APP}")]
    compare(mirror, f"{origin.zone} at the pull limit", limited)


def run(bed: Testbed) -> None:
    bed.require("containerd", "ctr", "podman", "skopeo", "crane", "oras", "cosign", "helm", "ollama")
    node = Node(bed)
    for service in (GitHub, DockerHub, Quay, Kubernetes, Amazon):
        origin = service(bed, NAMED)
        mirror = Mirror(node, origin)
        compare(mirror, origin.zone, cases(origin), **populate(origin))
        if isinstance(origin, DockerHub):
            docker_hub(mirror, origin)
        unnamed = "a request that names no registry, while this is the only mirror"
        if isinstance(origin, GitHub) and bed.setup.match.search(f"{origin.zone}: {unnamed}"):
            mirror.expect_error(unnamed, skopeo("team/app"), NOT_FOUND, REGISTRY=node.host)

    models = Ollama(bed, NAMED)
    models.repository("library/model").push_ollama_model()
    pulls = [Case("ollama pull", ollama("library/model")), Case("ollama, an unknown model", ollama("library/absent"), "not found")]
    # The name of a model has no room for a registry after the host.
    compare(Mirror(Node(bed), models, alias="localhost"), models.zone, pulls)

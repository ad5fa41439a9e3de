"""Images and artifacts, pushed to the docker-registry behind a stand-in."""

import json
import os
import tarfile
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from server import MIB, sha256, write_random
from testbed import CommandError, Testbed

OCI, DOCKER = "application/vnd.oci.image", "application/vnd.docker"
INDEX = f"{OCI}.index.v1+json"
Descriptor = dict[str, Any]


def describe(file: Path, media_type: str) -> Descriptor:
    return {"mediaType": media_type, "digest": f"sha256:{sha256(file)}", "size": file.stat().st_size}


@dataclass
class Repository:
    bed: Testbed
    host: str
    name: str

    def upload(self, method: str, target: str, file: Path, media_type: str = "application/octet-stream") -> str:
        """Sends a file, and returns the `Location` of the response."""
        with closing(HTTPConnection(self.host, timeout=300, blocksize=MIB)) as connection, file.open("rb") as body:
            connection.request(method, target, body, {"Content-Type": media_type, "Content-Length": str(file.stat().st_size)})
            response = connection.getresponse()
            if response.status not in (201, 202):
                raise CommandError(f"cannot push to {self.name}: {response.read().decode()}")
            return response.headers["Location"]

    def write_json(self, value: object) -> Path:
        file = self.bed.folder() / "json"
        file.write_text(json.dumps(value))
        return file

    def push_blob(self, file: Path, media_type: str) -> Descriptor:
        """Moves a file into the repository."""
        blob = describe(file, media_type)
        location = self.upload("POST", f"/v2/{self.name}/blobs/uploads/", Path(os.devnull))
        self.upload("PUT", f"{location}&digest={blob['digest']}", file)
        file.unlink()
        return blob

    def push_manifest(self, tag: str, media_type: str, **fields: object) -> Descriptor:
        file = self.write_json({"schemaVersion": 2, "mediaType": media_type, **fields})
        self.upload("PUT", f"/v2/{self.name}/manifests/{tag}", file, media_type)
        return describe(file, media_type)

    def push_image(self, tag: str, file: Path, architecture: str = "amd64") -> Descriptor:
        """Pushes an image whose only layer is `file`."""
        layer, platform = self.push_blob(file, f"{OCI}.layer.v1.tar"), {"architecture": architecture, "os": "linux"}
        settings = {**platform, "created": "2025-01-01T00:00:00Z", "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}}
        config = self.push_blob(self.write_json(settings), f"{OCI}.config.v1+json")
        return self.push_manifest(tag, f"{OCI}.manifest.v1+json", config=config, layers=[layer]) | {"platform": platform}

    def push_index(self) -> str:
        """Pushes the tags `amd64` and `arm64`, and their index as `latest`. Returns the digest of the index."""
        images, folder = [], self.bed.folder()
        for architecture in ("amd64", "arm64"):
            with tarfile.open(folder / "layer", "w") as archive:
                archive.add(write_random(folder / "payload", 2), "payload")
            images.append(self.push_image(architecture, folder / "layer", architecture))
        return str(self.push_manifest("latest", INDEX, manifests=images)["digest"])

    def push_ollama_model(self) -> None:
        weights = self.push_blob(write_random(self.bed.folder() / "weights", 3), "application/vnd.ollama.image.model")
        config = self.push_blob(self.write_json({"model_format": "gguf"}), f"{DOCKER}.container.image.v1+json")
        self.push_manifest("latest", f"{DOCKER}.distribution.manifest.v2+json", config=config, layers=[weights])

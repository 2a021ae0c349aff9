"""Static pods of a host as facts: the manifest says what is to run, the container runtime what
does.

Read are the JSON answers of `crictl ps -a` and `crictl images` (types.proto of k8s.io/cri-api).
Only containers of the pod that the kubelet makes of the manifest count: "kube-apiserver-NODE" in
kube-system. Whoever may make a pod of that name there owns the cluster already.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping
from importlib import resources
from typing import Any, TypeVar

import msgspec

from pawl.adapters.hosts.runtimes.manifest import Manifest
from pawl.model.errors import StepFailed
from pawl.model.facts.images import digest_of, version_of

ENDPOINT = resources.files("pawl.adapters.hosts").joinpath("crictl.sh").read_text()
"""The prologue of every script that calls `crictl`."""
RUNNING = "CONTAINER_RUNNING"
_T = TypeVar("_T")
_POD, _CONTAINER = "io.kubernetes.pod.name", "io.kubernetes.container.name"


class _Metadata(msgspec.Struct):
    attempt: int = 0


class Container(msgspec.Struct, rename="camel"):
    """A container; `created_at` is in nanoseconds since the epoch, as text."""

    metadata: _Metadata = msgspec.field(default_factory=_Metadata)
    image_ref: str = ""
    state: str = ""
    created_at: str = "0"
    labels: dict[str, str] = {}

    @property
    def since(self) -> float:
        """Seconds since the epoch at which it was made."""
        return int(self.created_at) / 1e9 if self.created_at.isdigit() else 0.0


class Image(msgspec.Struct, rename="camel"):
    """An image that lies on the host, with all its names."""

    id: str = ""
    repo_tags: list[str] = []
    repo_digests: list[str] = []


class _Containers(msgspec.Struct):
    containers: list[Container] = []


class _Images(msgspec.Struct):
    images: list[Image] = []


class Seen:
    """What the container runtime said; nothing where it did not answer."""

    def __init__(self, containers: str, images: str, *, queried: bool = True) -> None:
        """Both are JSON in base64. `queried` is false on a host without a runtime client."""
        self.queried = queried
        self.containers = _decoded(containers, _Containers).containers
        self.images = _decoded(images, _Images).images

    def of(self, component: str, node: str) -> list[Container]:
        """Return the containers of a static pod, the newest first."""
        mine = [
            c
            for c in self.containers
            if c.labels.get(_CONTAINER) == component and c.labels.get(_POD) == f"{component}-{node}"
        ]
        return sorted(mine, key=lambda c: c.since, reverse=True)

    def version(self, container: Container, wanted: str) -> str:
        """Return the release that a container runs, by the tags of its image; "" if none tells. Of
        an image with several tags `wanted`, the one in the manifest, counts first; it alone tells
        of an image that was pulled by its digest."""
        digest = digest_of(wanted)
        for image in self.images:
            if container.image_ref in (image.id, *image.repo_tags, *image.repo_digests):
                tags = sorted(image.repo_tags, key=lambda tag: tag != wanted)
                if digest and digest in map(digest_of, image.repo_digests):
                    tags = [wanted, *tags]
                return next((v for tag in tags if (v := version_of(tag))), "")
        return ""


def _decoded(text: str, kind: type[_T]) -> _T:
    try:
        return msgspec.json.decode(base64.b64decode(text), type=kind)
    except (msgspec.DecodeError, binascii.Error):
        return kind()


def facts_of(
    component: str, node: str, text: str, placed: Mapping[str, float], seen: Seen
) -> dict[str, Any]:
    """Return the fields of `Installed` for a static pod.

    `text` is its manifest. `placed` has the time of its last change for each manifest that lies in
    the kubelet's directory; of others the kubelet ends the pod.
    """
    found = seen.of(component, node)
    runs = next((c for c in found if c.state == RUNNING), None)
    facts: dict[str, Any] = {
        "pod": True,
        "logs": f"tail /var/log/pods/kube-system_{component}-*/{component}/*.log",
        "since": runs.since if runs else placed.get(component, 0.0),
    }
    try:
        manifest = Manifest(text, component)
    except StepFailed:
        image = ""
    else:
        image = manifest.image
        facts |= {"chosen": manifest.version, "flags": manifest.flags, "grace": manifest.grace}
        facts["pulls"] = manifest.pulls
    if runs:
        facts["runs"] = seen.version(runs, image)
    elif not seen.queried and component in placed:
        facts["runs"] = facts.get("chosen", "")  # the manifest is the only evidence (PAWL-H030)
    if component in placed:
        facts["state"] = "up" if runs or not seen.queried else "starting"
        facts["restarts"] = _restarts(found, placed[component])
    else:
        facts["state"] = "stopping" if runs else "down"
    return facts


def _restarts(found: list[Container], placed: float) -> int:
    """Return how often the pod's container was started again since its manifest was placed.
    Attempts are counted on from those of an equal manifest before."""
    since = [c.metadata.attempt for c in found if c.since >= placed]
    before = [c.metadata.attempt + 1 for c in found if c.since < placed]
    return max(since) - min([*since, max(before, default=0)]) if since else 0

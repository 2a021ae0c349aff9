"""Determine the state of static pods from their manifests (desired state) and the container runtime
(actual state).

The input is the JSON output of `crictl ps -a` and `crictl images` (types.proto in k8s.io/cri-api).
Only containers of the pod that the kubelet creates from the manifest are considered, such as
"kube-apiserver-NODE" in kube-system. Anyone who can create such a pod already controls the cluster.
"""

import base64
import binascii
from collections.abc import Mapping
from functools import lru_cache
from importlib import resources
from typing import Any

import msgspec

from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.model.commands import command
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.images import digest_of, version_of
from pawl.core.model.json_input import decode_json

CRICTL_PRELUDE = resources.files("pawl.core.adapters.hosts").joinpath("crictl.sh").read_text()
"""The prologue of every script that calls `crictl`."""
RUNNING = "CONTAINER_RUNNING"
EXITED = "CONTAINER_EXITED"
_POD, _CONTAINER = "io.kubernetes.pod.name", "io.kubernetes.container.name"


class _Metadata(msgspec.Struct):
    attempt: int = 0


class Container(msgspec.Struct, rename="camel"):
    """A container from `crictl ps`. `created_at` is Unix time in nanoseconds, as a string."""

    metadata: _Metadata = msgspec.field(default_factory=_Metadata)
    image_ref: str = ""
    state: str = ""
    created_at: str = "0"
    labels: dict[str, str] = {}

    @property
    def since(self) -> float:
        """The container's creation time as a Unix timestamp in seconds."""
        return int(self.created_at) / 1e9 if self.created_at.isdigit() else 0.0


class Image(msgspec.Struct, rename="camel"):
    """A container image on the host, with all its tags and digests."""

    id: str = ""
    repo_tags: list[str] = []
    repo_digests: list[str] = []


class _Containers(msgspec.Struct):
    containers: list[Container] = []


class _Images(msgspec.Struct):
    images: list[Image] = []


class RuntimeState:
    """The containers and images that the container runtime reported."""

    def __init__(self, containers: str, images: str, *, queried: bool = True) -> None:
        """Decode base64-encoded crictl JSON. `queried` is false if the host has no CRI client."""
        self.queried = queried
        self.containers: list[Container] = []
        if containers:  # Unreadable output raises, because an empty list shows that pods are down.
            self.containers = decode_json(base64.b64decode(containers), _Containers).containers
        self.images = _decoded_images(images)

    def of(self, component: str, node: str) -> list[Container]:
        """Return the containers of a static pod, the newest first."""
        matching = [
            c
            for c in self.containers
            if c.labels.get(_CONTAINER) == component and c.labels.get(_POD) == f"{component}-{node}"
        ]
        return sorted(matching, key=lambda c: c.since, reverse=True)

    def version(self, container: Container, manifest_image: str) -> str:
        """Return the version that a container runs, based on its image's tags; "" if unknown.

        If the image has several tags, the manifest's reference `manifest_image` takes precedence.
        That reference is also the only source of the version for an image that was pulled by
        digest.
        """
        digest = digest_of(manifest_image)
        for image in self.images:
            if container.image_ref in (image.id, *image.repo_tags, *image.repo_digests):
                tags = sorted(image.repo_tags, key=lambda tag: tag != manifest_image)
                if digest and digest in map(digest_of, image.repo_digests):
                    tags = [manifest_image, *tags]
                return next((v for tag in tags if (v := version_of(tag))), "")
        return ""


def _decoded_images(text: str) -> list[Image]:
    try:
        return decode_json(base64.b64decode(text), _Images).images
    except msgspec.DecodeError, binascii.Error:
        return []  # The running versions are then unknown.


def facts_of(
    component: str, node: str, text: str, placed: Mapping[str, float], runtime: RuntimeState
) -> dict[str, Any]:
    """Return the observed state of a static pod, as keyword arguments for the `Installed` struct
    that describes a component on a host.

    Args:
        text: The pod's manifest.
        placed: The time of the last change of each manifest in the kubelet's directory, by
            component. The kubelet stops pods whose manifest is not there.
    """
    found = runtime.of(component, node)
    running = next((c for c in found if c.state == RUNNING), None)
    facts: dict[str, Any] = {
        "pod": True,
        "logs": command(t"tail /var/log/pods/kube-system_{component}-*/{component}/*.log"),
        "since": running.since if running else placed.get(component, 0.0),
    }
    image, desired = _desired_state(text, component)
    facts |= desired
    if running:
        facts["running_version"] = runtime.version(running, image)
    elif not runtime.queried and component in placed:
        facts["running_version"] = facts.get(
            "selected_version", ""
        )  # the manifest is the only evidence (PAWL-H031)
    if component in placed:
        facts["state"] = "up" if running or not runtime.queried else "starting"
        facts["restarts"] = _restarts(found, placed[component])
        exited = (c for c in found if c.state == EXITED and c.since >= placed[component])
        if crashed := next(exited, None):
            facts["crashed_version"] = runtime.version(crashed, image)
            facts["crashed_start"] = crashed.since
    else:
        facts["state"] = "stopping" if running else "down"
    return facts


@lru_cache(maxsize=64)
def _desired_state(text: str, component: str) -> tuple[str, Mapping[str, Any]]:
    """Return a manifest's image and its fields of `Installed`, which are empty if it is invalid.
    Cached because every poll reads the same manifests."""
    try:
        manifest = Manifest(text, component)
    except StepFailed:
        return "", {}
    return manifest.image, {
        "selected_version": manifest.version,
        "flags": manifest.flags,
        "grace": manifest.grace,
        "pulls": manifest.pulls,
    }


def _restarts(found: list[Container], placed: float) -> int:
    """Return the number of container restarts since the pod's manifest was installed.

    The kubelet's attempt counter continues from an earlier, identical manifest, so those earlier
    attempts are subtracted. The kubelet keeps the last container that has crashed.
    """
    if [c.state for c in found] == [RUNNING]:
        return 0
    since = [c.metadata.attempt for c in found if c.since >= placed]
    before = [c.metadata.attempt + 1 for c in found if c.since < placed]
    return max(since) - min([*since, max(before, default=0)]) if since else 0

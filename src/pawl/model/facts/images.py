"""Names of container images: the registry, and which release a tag names."""

from __future__ import annotations

import re

from pawl.model.errors import StepFailed
from pawl.model.version import reported

REVISION = "-0"
"""What etcd's images have behind the version, as in registry.k8s.io/etcd:3.6.8-0: the build of the
image, which is 0 for all that kubeadm names since 1.20 (cmd/kubeadm/app/constants)."""
_TAG = re.compile(
    r"(?P<name>[A-Za-z0-9][^@\s]*):(?P<tag>[\w][\w.-]{0,127})(?:@[a-z0-9]+:[0-9a-f]+)?"
)
_REVISION = re.compile(r"(\d+\.\d+\.\d+)-\d+")


def version_of(image: str) -> str:
    """Return the release that a tag names: "1.36.0" of v1.36.0, "3.6.8" of 3.6.8-0; or ""."""
    found = _TAG.fullmatch(image)
    if found is None:
        return ""
    if etcd := _REVISION.fullmatch(found["tag"]):
        return etcd[1]
    return reported(found["tag"]) or ""


def image_of(image: str, version: str) -> str:
    """Return the image of another release: same registry, same name, same form of tag. A digest
    behind the tag is that of the old release, and goes; the plan pins the programs themselves.

    Raises `StepFailed` for an image that is named by its digest alone.
    """
    found = _TAG.fullmatch(image)
    if found is None:
        raise StepFailed(
            f"the image {image} is named by a digest, so the one of {version} is not known: name "
            "a tag in the manifest."
        )
    before = "v" if found["tag"].startswith("v") else ""
    behind = REVISION if _REVISION.fullmatch(found["tag"]) else ""
    return f"{found['name']}:{before}{version}{behind}"


def is_image_name(text: str) -> bool:
    """Return whether the text is a tagged image name that is safe to pass as an argument."""
    return bool(_TAG.fullmatch(text) and re.fullmatch(r"[\w.:/@-]{1,512}", text, re.ASCII))


def short_name(image: str) -> str:
    """Return "coredns" for "registry.k8s.io/coredns/coredns:v1.14.6"."""
    return image.rpartition("/")[2].partition(":")[0]


def digest_of(image: str) -> str:
    """Return the digest in a name such as "etcd:3.6.8-0@sha256:…", "" where it has none."""
    return image.partition("@")[2]


def registry_of(image: str) -> str:
    """Return the registry from which an image is pulled: Docker Hub's where its name has none."""
    host = image.partition("/")[0]
    return host if "/" in image and ("." in host or ":" in host) else "docker.io"

"""Parse container image references and derive the reference for another version."""

import re

from pawl.core.model.errors import StepFailed
from pawl.core.model.version import parse_reported_version

REVISION = "-0"
"""The build revision in etcd image tags, as in registry.k8s.io/etcd:3.6.8-0. It is 0 for all images
that kubeadm has used since 1.20 (cmd/kubeadm/app/constants)."""
REGISTRY, FROZEN_REGISTRY = "registry.k8s.io", "k8s.gcr.io"
"""The Kubernetes image registry, and its predecessor, which has had no new images since April 2023
(https://kubernetes.io/blog/2023/02/06/k8s-gcr-io-freeze-announcement/)."""
_TAG = re.compile(
    r"(?P<name>[A-Za-z0-9][^@\s]*):(?P<tag>[\w][\w.-]{0,127})(?:@[a-z0-9]+:[0-9a-f]+)?"
)
_REVISION = re.compile(r"(\d+\.\d+\.\d+)-\d+")


def version_of(image: str) -> str:
    """Return the version in an image tag ("1.36.0" for v1.36.0, "3.6.8" for 3.6.8-0), or ""."""
    found = _TAG.fullmatch(image)
    if found is None:
        return ""
    if etcd := _REVISION.fullmatch(found["tag"]):
        return etcd[1]
    return parse_reported_version(found["tag"]) or ""


def image_of(image: str, version: str) -> str:
    """Return the container image reference for another version, with the same registry, name and
    tag format.

    Any digest is dropped, because it belongs to the old version. The plan pins the checksums of the
    binaries instead.

    Raises:
        StepFailed: The reference has a digest but no tag.
    """
    found = _TAG.fullmatch(image)
    if found is None:
        raise StepFailed(
            f"the image {image} has only a digest, so pawl cannot derive the image of {version}. "
            "Add a tag in the manifest."
        )
    prefix = "v" if found["tag"].startswith("v") else ""
    suffix = REVISION if _REVISION.fullmatch(found["tag"]) else ""
    return f"{found['name']}:{prefix}{version}{suffix}"


def is_image_name(text: str) -> bool:
    """Return whether the text is a tagged image name that is safe to pass as an argument."""
    return bool(_TAG.fullmatch(text) and re.fullmatch(r"[\w.:/@-]{1,512}", text, re.ASCII))


def short_name(image: str) -> str:
    """Return the short name of a container image, such as "coredns" for
    "registry.k8s.io/coredns/coredns:v1.14.6"."""
    return image.rpartition("/")[2].partition(":")[0]


def split_tag(image: str) -> tuple[str, str]:
    """Return the repository of an image and its tag, or "" for the tag. A digest is dropped."""
    found = _TAG.fullmatch(image)
    return (found["name"], found["tag"]) if found else (image.partition("@")[0], "")


def digest_of(image: str) -> str:
    """Return the digest of a reference such as "etcd:3.6.8-0@sha256:…", or "" if it has none."""
    return image.partition("@")[2]


def registry_of(image: str) -> str:
    """Return the registry of an image, which defaults to Docker Hub."""
    host = image.partition("/")[0]
    return host if "/" in image and ("." in host or ":" in host) else "docker.io"


def in_registry(image: str, registry: str) -> str:
    """Return the name of the image in another registry. `image` must name its registry."""
    return f"{registry}/{image.partition('/')[2]}"

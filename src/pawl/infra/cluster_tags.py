"""Derive short names from the tags with which cloud resources are assigned to a cluster."""

from collections.abc import Mapping

from pawl.core.model.settings.config import sanitize_cluster_name

CLUSTER_TAG = "kubernetes.io/cluster/"
"""The prefix of the tag key by which cloud-provider-aws finds a cluster's resources."""


def cluster_of(tags: Mapping[str, str]) -> str:
    """Return the name of the only cluster that a resource is tagged with, or ""."""
    names = [key.removeprefix(CLUSTER_TAG) for key in tags if key.startswith(CLUSTER_TAG)]
    return names[0] if len(names) == 1 else ""


def group_name(tags: Mapping[str, str], default: str) -> str:
    """Return a group's `Name` tag without the cluster's name."""
    return sanitize_cluster_name((tags.get("Name") or default).removeprefix(f"{cluster_of(tags)}-"))

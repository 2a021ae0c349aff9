"""Find the settings of an Auto Scaling group that kOps manages, for `pawl init`."""

from collections.abc import Mapping
from typing import Any

from pawl.infra.cluster_tags import cluster_of


def kops_settings(
    asg: str, tags: Mapping[str, str], environment: Mapping[str, str], notes: list[str]
) -> dict[str, Any]:
    """Return the group's settings for pawl.yaml, and append what is left to do to `notes`."""
    cluster = tags.get("KubernetesCluster") or cluster_of(tags)
    if not cluster:
        notes.append(f"{asg} has no cluster tag; add its `kops` setting (docs/how-to/kops.md)")
        return {}
    kops = {"cluster": cluster}
    if store := environment.get("KOPS_STATE_STORE"):
        kops["state_store"] = store
    else:
        notes.append("KOPS_STATE_STORE is not set; set it, or `kops.state_store` in each group")
    settings: dict[str, Any] = {"kops": kops}
    if asg.endswith(f".masters.{cluster}"):  # Its etcd volumes attach to one instance at a time.
        settings["surge"] = False
    return settings

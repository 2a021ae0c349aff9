"""Find the tool that manages an Auto Scaling group, and its settings, for `pawl init`."""

from __future__ import annotations

from typing import Any

from pawl.core.model.facts.groups import GroupRole
from pawl.infra.aws.groups import AutoScalingGroup

KOPS_TAG = "kops.k8s.io/instancegroup"


def publisher_settings(
    group: AutoScalingGroup, role: GroupRole, notes: list[str]
) -> dict[str, Any]:
    """Return the group's settings for pawl.yaml, and append what is left to do to `notes`."""
    if KOPS_TAG in group.tags:
        notes.append("docs/how-to/kops.md has the `publish` command for kOps")
        # The etcd volumes of a control plane attach to one instance at a time.
        return {"surge": False} if role == "control-plane" else {}
    return {}

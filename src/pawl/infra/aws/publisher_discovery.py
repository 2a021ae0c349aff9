"""Find the tool that manages an Auto Scaling group, and its settings, for `pawl init`."""

import os
from typing import Any

from pawl.core.model.facts.groups import GroupRole
from pawl.infra.aws.groups import AutoScalingGroup
from pawl.infra.kops.discovery import kops_settings

KOPS_TAG = "kops.k8s.io/instancegroup"


def publisher_settings(
    group: AutoScalingGroup, role: GroupRole, notes: list[str]
) -> dict[str, Any]:
    """Return the group's settings for pawl.yaml, and append what is left to do to `notes`."""
    if KOPS_TAG in group.tags:
        return kops_settings(group.name, group.tags, os.environ, notes)
    return {}

"""Find the stack parameter that selects a group's Kubernetes version, for `pawl init`."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from pawl.core.model.errors import PawlError
from pawl.core.model.settings.add_ons import VERSION
from pawl.infra.aws import groups, stack_templates, stacks
from pawl.infra.aws.api import Aws
from pawl.infra.aws.change_policy import TEMPLATE_PROPERTIES
from pawl.infra.aws.groups import AutoScalingGroup


async def add_stack_settings(
    aws: Aws, entries: Sequence[dict[str, Any]], versions: Mapping[str, str]
) -> list[str]:
    """Add `cloudformation` to the groups that a stack manages. Return a note for each obstacle.

    Args:
        entries: The `groups` of a draft pawl.yaml.
        versions: The kubelet version of each node, such as "1.33.4", by instance ID.
    """
    notes: list[str] = []
    for entry in entries:
        try:
            group = await groups.describe(aws, entry["asg"])
            if stacks.STACK_TAG in group.tags:
                running = {versions.get(instance.id, "") for instance in group.instances} - {""}
                entry |= await _settings(aws, group, running, notes)
        except PawlError as error:
            notes.append(f"the CloudFormation stack of {entry['asg']} could not be read: {error}")
    return notes


async def _settings(
    aws: Aws, group: AutoScalingGroup, versions: Collection[str], notes: list[str]
) -> dict[str, Any]:
    name = group.tags[stacks.STACK_TAG]
    stack = await stacks.describe(aws, name)
    template = stack_templates.parse(await stacks.template_body(aws, name, "Original")) or {}
    if stack.is_nested:
        notes.append(f"{group.name} needs a `publish` command, because its stack {name} is nested")
        return {}
    candidates = []
    used = _used_names(template, group.tags.get(stacks.LOGICAL_ID_TAG, ""))
    for parameter in sorted(used & stack.parameters.keys()):
        value = stack.parameters[parameter]
        for version in versions:
            value = re.sub(rf"(?<!\d){re.escape(version)}(?!\d)", VERSION, value)
        if value == VERSION:
            candidates.append({"parameter": parameter})
        elif VERSION in value:
            candidates.append({"parameter": parameter, "value": value})
    if len(candidates) == 1:
        return {"cloudformation": candidates[0]}
    found = " and ".join(candidate["parameter"] for candidate in candidates) or "no parameter"
    notes.append(
        f"set `cloudformation.parameter` for {group.name}: in its stack {name}, the nodes' version "
        f"appears in {found} of the launch template (docs/how-to/cloudformation.md)"
    )
    return {}


def _used_names(template: Mapping[str, Any], logical_id: str) -> set[str]:
    """Return the names that the launch templates of a group refer to."""
    declared, names = stack_templates.properties(template, logical_id), set()
    for source in stack_templates.referenced_names([declared.get(p) for p in TEMPLATE_PROPERTIES]):
        names |= stack_templates.referenced_names(stack_templates.properties(template, source))
    return names

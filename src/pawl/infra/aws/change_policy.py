"""Decide whether a CloudFormation change set changes nothing but the templates of some groups.

The fields are those of `ResourceChange` in the CloudFormation API Reference.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from pawl.infra.aws.stack_templates import SIZE_PROPERTIES

Change = Mapping[str, Any]
GROUP = "AWS::AutoScaling::AutoScalingGroup"
LAUNCH_TEMPLATE = "AWS::EC2::LaunchTemplate"
LAUNCH_CONFIGURATION = "AWS::AutoScaling::LaunchConfiguration"
TEMPLATE_PROPERTIES = ("LaunchTemplate", "MixedInstancesPolicy", "LaunchConfigurationName")
"""The properties with which a group selects its template."""
_ALLOWED = {
    GROUP: {*TEMPLATE_PROPERTIES, *SIZE_PROPERTIES, "Tags"},
    LAUNCH_TEMPLATE: {"LaunchTemplateData", "VersionDescription", "TagSpecifications", "Tags"},
}
"""The parts of a group's resources that may change. `Metadata` is not among them, because cfn-hup
applies it to running instances."""


def other_changes(
    changes: Sequence[Change], groups: Collection[str], templates: Collection[str]
) -> list[str]:
    """Describe each change that does more than update the groups' templates.

    Args:
        groups: The names of the Auto Scaling groups.
        templates: The IDs of their launch templates, and the names of their launch configurations.
    """
    own = [c for c in changes if _is_one_of(c, (GROUP,), groups)]
    kept = {change["LogicalResourceId"] for change in own}
    own += [c for c in changes if _is_one_of(c, (LAUNCH_TEMPLATE, LAUNCH_CONFIGURATION), templates)]
    others = [change for change in changes if change not in own]
    # A change set also lists whatever refers to a resource that might be replaced, such as a
    # group's scaling policy, and that policy's alarm. These stay as they are if the group does.
    while followers := [change for change in others if _only_refers_to(change, kept)]:
        kept |= {change["LogicalResourceId"] for change in followers}
        others = [change for change in others if change not in followers]
    return [_describe(change) for change in (*filter(_does_more, own), *others)]


def group_change(changes: Sequence[Change], group: str) -> Change | None:
    """Return the change of the Auto Scaling group with this name, if there is one."""
    return next((change for change in changes if _is_one_of(change, (GROUP,), (group,))), None)


def changes_template(changes: Sequence[Change], group: str) -> bool:
    """Return whether the named Auto Scaling group gets another template."""
    return not _targets(group_change(changes, group) or {}).isdisjoint(TEMPLATE_PROPERTIES)


def _is_one_of(change: Change, kinds: Collection[str], ids: Collection[str]) -> bool:
    return change.get("ResourceType") in kinds and change.get("PhysicalResourceId") in ids


def _does_more(change: Change) -> bool:
    """Return whether the change of a group or its template affects more than new instances."""
    targets = _targets(change)
    if change.get("Action") != "Modify" or not targets:
        return True
    if change["ResourceType"] == LAUNCH_CONFIGURATION:  # Each update creates a new one.
        return "Metadata" in targets
    # A new template replaces a group only with an UpdatePolicy, which `stack_problems` reports.
    harmless = ("False", "Conditional") if change["ResourceType"] == GROUP else ("False",)
    allowed = _ALLOWED[change["ResourceType"]]
    return change.get("Replacement") not in harmless or not targets <= allowed


def _only_refers_to(change: Change, logical_ids: Collection[str]) -> bool:
    details = change.get("Details", ())
    for detail in details:
        is_reference = detail.get("ChangeSource") in ("ResourceReference", "ResourceAttribute")
        cause = detail.get("CausingEntity", "").partition(".")[0]
        if detail.get("Evaluation") != "Dynamic" or not is_reference or cause not in logical_ids:
            return False
    return change.get("Action") == "Modify" and bool(details)


def _targets(change: Change) -> set[str]:
    """Return the names of the changed properties, and of changed attributes such as `Metadata`."""
    targets = (detail.get("Target", {}) for detail in change.get("Details", ()))
    return {target.get("Name") or target.get("Attribute", "") for target in targets}


def _describe(change: Change) -> str:
    verb = {"Add": "create", "Remove": "delete"}.get(change.get("Action", ""), "change")
    if change.get("Replacement") == "True":
        verb = "replace"
    parts = (change.get("ResourceType", "unknown type"), *sorted(_targets(change)))
    return f"{verb} {change.get('LogicalResourceId', 'a resource')} ({', '.join(parts)})"

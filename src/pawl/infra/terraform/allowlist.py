"""The Terraform changes that cannot disrupt a cluster. Everything else is denied by default."""

import re

from pawl.infra.terraform import boot_files
from pawl.infra.terraform.configuration import covers
from pawl.infra.terraform.plan import Change, Difference, Resource, TerraformPlan, leaves, texts
from pawl.infra.terraform.resource_types import (
    BOOT_FILES,
    CREATABLE,
    FUNCTIONAL_LABELS,
    GROWABLE,
    INGRESS_RULES,
    INTERFACES,
    INVOKING_DATA_SOURCES,
    LABELS,
    LINKS,
    MACHINES,
    READ_ONLY_PROVIDERS,
    TEMPLATES,
)

_INTERNET = re.compile(r"[0-9A-Fa-f.:]+/[0-7]")
"""Matches CIDR ranges larger than a /8. They are treated as open to the internet, because a few of
them cover all addresses."""


def allows(plan: TerraformPlan, resource: Resource) -> bool:
    """Return whether the planned change to one Terraform resource is harmless. Its provisioners are
    not considered."""
    match resource.change.actions:
        case ("no-op",):  # includes `moved` and `import` blocks, which only change the state
            return True
        case ("read",):
            provider = resource.type.partition("_")[0]
            return provider in READ_ONLY_PROVIDERS and resource.type not in INVOKING_DATA_SOURCES
        case ("create",):
            return _allows_creation(plan, resource)
        case ("update",):
            return _allows_update(plan, resource)
    return False


def is_template_change(plan: TerraformPlan, resource: Resource) -> bool:
    """Return whether a change only writes a boot configuration, such as an Ignition file in S3."""
    actions = resource.change.actions
    if {"create", "update"}.isdisjoint(actions) or boot_files.is_moved(resource):
        return False
    if resource.type == "aws_launch_template" and "delete" in actions:
        return False
    if resource.type in TEMPLATES:
        return owner(plan, resource) is None
    return resource.type in BOOT_FILES and any(
        resource in boot_files.of_group(plan, group) for group in plan.groups
    )


def owner(plan: TerraformPlan, resource: Resource) -> str | None:
    """Return the name of the machine that a Terraform resource represents or is attached to, if
    any."""
    change = resource.change
    states = {r.address: r.change.before for r in plan.resource_changes}
    attributes = change.before or change.after or {}
    values = {str(v) for v in attributes.values() if isinstance(v, str | int)} - {""}
    target = change.old_value(LINKS[resource.type][0]) if resource.type in LINKS else None
    for name, machine in plan.machines.items():
        if (
            resource.address in machine.targets
            or machine.id in values
            or change.old_value("id") in (*machine.disks, *machine.interfaces)
            or (target and target in texts(states.get(machine.resource)))
            or (resource.type in INTERFACES and machine.address in texts(change.before))
        ):
            return name
    return None


def _allows_creation(plan: TerraformPlan, resource: Resource) -> bool:
    machines = plan.machines.values()
    if any(resource.address == machine.resource for machine in machines):
        return False  # a lost machine must be re-created by a replacement
    addresses = {m.address for m in machines if m.address}
    has_address = resource.type in (*MACHINES, *INTERFACES)
    if has_address and not addresses.isdisjoint(texts(resource.change.after)):
        return False
    if resource.type in MACHINES:
        return not _refers_to_cluster(plan, resource)
    if resource.type not in CREATABLE:
        return False
    change = resource.change
    configured = plan.configuration.block(resource.address).expressions
    if resource.type in INGRESS_RULES and change.new_value("type") != "egress":
        unknown_source = any("cidr" in name and change.is_unknown(name) for name in configured)
        return not unknown_source and not any(map(_INTERNET.fullmatch, texts(change.after)))
    return not any(
        change.new_value(name) or (name in configured and change.is_unknown(name))
        for name in CREATABLE[resource.type]
    )


def _refers_to_cluster(plan: TerraformPlan, new: Resource) -> bool:
    """Return whether a new machine could take the disk or address of an existing machine."""
    cluster = [r for r in plan.resource_changes if owner(plan, r)]
    if not {r.change.old_value("id") for r in cluster}.isdisjoint(texts(new.change.after)):
        return True
    for name, expression in plan.configuration.block(new.address).expressions.items():
        # The plan does not show what a local value refers to.
        if new.change.is_unknown(name) and any(t.startswith("local.") for t in texts(expression)):
            return True
    references = plan.configuration.references(new.address)
    return any(covers(reference, r.address) for reference in references for r in cluster)


def _allows_update(plan: TerraformPlan, resource: Resource) -> bool:
    change = resource.change
    if resource.type in ("aws_launch_template", "terraform_data"):
        # Neither affects a running machine, unless the module uses it to represent one.
        return owner(plan, resource) is None
    if change.new_value("instance_refresh") or change.is_unknown("instance_refresh"):
        return False  # an update can start the refresh, which replaces machines without a drain
    return all(_is_harmless(plan, resource, difference) for difference in change.differences())


def _is_harmless(plan: TerraformPlan, resource: Resource, difference: Difference) -> bool:
    *parents, name = difference.path or ("",)
    if resource.type == "aws_autoscaling_group":
        is_version = name == "version" and "launch_template_specification" in parents
        if is_version or difference.path[:1] in (("launch_template",), ("launch_configuration",)):
            return True
        if difference.path[:1] == ("tag",):
            return _only_plain_group_tags_change(plan, resource.change)
    if parents and parents[-1] in LABELS:
        return _is_plain_label(plan, name)
    if name in GROWABLE.get(resource.type, ()):
        old, new = difference.before, difference.after
        return type(old) is int and type(new) is int and new > old
    return difference.path == ("description",)


def _only_plain_group_tags_change(plan: TerraformPlan, change: Change) -> bool:
    """Return whether a Terraform change to the `tag` blocks of an Auto Scaling group affects only
    informational tags. Unlike other resources, such a group has no map of tags."""
    old, new = change.old_value("tag") or [], change.new_value("tag") or []
    changed = [tag for tag in (*old, *new) if tag not in old or tag not in new]
    return not change.is_unknown("tag") and all(
        _is_plain_label(plan, t.get("key")) for t in changed
    )


def _is_plain_label(plan: TerraformPlan, key: object) -> bool:
    """Return whether a tag or label on a cloud resource is purely informational.

    That is the case if no controller acts on it and no resource in the Terraform plan selects by
    it.
    """
    if not isinstance(key, str) or any(part in key for part in FUNCTIONAL_LABELS):
        return False
    return not any(
        value == f"tag:{key}"
        or ("label_selector" in path and key in re.split(r"[\s=!,()]+", str(value)))
        for resource in plan.resource_changes
        for path, value in leaves(resource.change.after)
    )

"""Decide whether a Terraform plan may be applied (docs/reference/terraform.md).

One allow-list covers the apply after a merge (`apply_blockers`) and the replacement of a machine
(`replacement_blockers`), which additionally allows that machine and its attachments. Every other
change needs an entry in the setting `terraform.acknowledged`. An entry contains the address and
a digest of the change, so a forgotten entry does not approve a different change later.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_address
from typing import Any

from msgspec.structs import replace

from pawl.core.model.endpoints import is_ip
from pawl.core.model.plural import abbreviate
from pawl.infra.terraform import allowlist, replacement
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.deletions import deletion_blocker
from pawl.infra.terraform.machines import digest
from pawl.infra.terraform.plan import (
    Change,
    Resource,
    TerraformPlan,
    leaves,
    marked,
    texts,
)
from pawl.infra.terraform.resource_types import LINKS, MACHINES

WRONG_STATE_HINT = "Check the workspace (TF_WORKSPACE) and the backend."
"""The suggested fix when the Terraform state belongs to another cluster."""

_VERBS = {
    ("update",): "updated in place",
    ("create",): "created",
    ("delete",): "destroyed",
    ("forget",): "removed from the state",
    ("delete", "create"): "replaced",
    ("create", "delete"): "replaced",
}
_REASONS = {
    "replace_because_tainted": "it is tainted. If it is healthy, run `terraform untaint`",
    "replace_because_cannot_update": "an attribute cannot be updated in place",
    "replace_by_triggers": "of `replace_triggered_by`",
    "delete_because_no_resource_config": "it is no longer in the configuration. If it was renamed, "
    "add a `moved` block",
    "delete_because_no_module": "its module is no longer in the configuration",
    "delete_because_each_key": "its key is no longer in `for_each`",
    "delete_because_count_index": "`count` was reduced",
    "delete_because_wrong_repetition": "`count` or `for_each` was added or removed. Add a `moved` "
    "block",
    "delete_because_no_move_target": "the target of a `moved` block does not exist",
}
"""Explanations of Terraform's `action_reason`."""


def apply_blockers(plan: TerraformPlan, *, before_rollout: bool = False) -> tuple[str, ...]:
    """Return the reasons why a Terraform plan must not be applied after a Git merge. The result is
    empty if the plan is allowed.

    With `before_rollout`, the plan is only a preview. It may then change the machines of groups,
    because pawl replaces those one at a time before it applies the rest.
    """
    machines = [r for r in plan.resource_changes if r.type in MACHINES]
    if machines and all(r.change.before is None for r in plan.resource_changes):
        return (
            f"the state has no machines, so all of them would be created again. {WRONG_STATE_HINT}",
        )
    expected = [*_templates(plan), *(rollout_changes(plan) if before_rollout else ())]
    return tuple(dict.fromkeys([*_incomplete(plan), *_violations(plan, None, expected)]))


def publish_blockers(plan: TerraformPlan, other_asgs: Sequence[str]) -> tuple[str, ...]:
    """Return the reasons why a plan that publishes a group's template must not be applied. The plan
    may be targeted. `other_asgs` names the Auto Scaling groups whose templates must not change."""
    early = [
        f"the template of {r.address} would change too. Remove the dependency on it, or give each "
        "role its own module block"
        for r in plan.all_resources()
        if r.type == "aws_autoscaling_group" and r.change.old_value("name") in other_asgs
        if changes_template(plan, r)
    ]
    replaced = {r.address for r in rollout_changes(plan)}
    if names := [name for name, m in plan.machines.items() if m.resource in replaced]:
        return (
            f"the group depends on {abbreviate(names)}, which Terraform would replace or restart. "
            "Include their group in the plan, or remove the dependency",
        )
    return (*apply_blockers(replace(plan, complete=True)), *early)


def changes_template(plan: TerraformPlan, group: Resource) -> bool:
    """Return whether a plan changes the template of an Auto Scaling group's new instances."""
    versions = [v for path, v in leaves(group.change.before) if path[-1:] == ("version",)]
    is_pinned = bool(versions) and all(str(version).isdecimal() for version in versions)
    changed = {
        r.change.old_value("id")
        for r in plan.changes
        if r.type == "aws_launch_template"
        and ("$Latest" in versions or "default_version" in _changed_attributes(r.change))
    }
    return not (is_pinned or changed.isdisjoint(texts(group.change.before))) or any(
        {"launch_template", "launch_configuration"} & {*d.path} for d in group.change.differences()
    )


def rollout_changes(plan: TerraformPlan) -> list[Resource]:
    """Return the changes to the outdated machines of groups and to their attachments."""
    return [
        resource
        for machine in plan.machines.values()
        if machine.group and not allowlist.allows(plan, plan.resource(machine.resource))
        for resource in map(plan.resource, machine.targets)
        if resource.change.after is not None
    ]


def replacement_blockers(plan: TerraformPlan, name: str, *, stops: bool = True) -> tuple[str, ...]:
    """Return the reasons why a Terraform plan that replaces a machine must not be applied. The
    result is empty if the plan is allowed.

    Args:
        plan: The result of `terraform plan -replace=... -target=...`.
        name: The machine's key in `plan.machines`.
        stops: Whether pawl shuts the old machine down before the apply.
    """
    if plan.errored:
        return tuple(_incomplete(plan))
    machine = plan.machines[name]
    new = plan.resource(machine.resource)
    if "create" not in new.change.actions:
        return (f"{machine.resource} would not be replaced",)
    links = [r for r in plan.changes if replacement.attaches_to(r, new, machine)]
    safe_links = (r for r in links if replacement.is_safe_link(plan, r, new, machine))
    found = list(_violations(plan, name, [new, *safe_links, *_templates(plan)]))
    unverified = replacement.unverified_arguments(plan, new)
    if machine.disks and (placement := [n for n in unverified if n in replacement.PLACEMENT]):
        found.append(
            f"{new.address} would get an unknown {', '.join(placement)}, but its disk and address "
            "cannot move. Set a value that is known before the apply"
        )
    elif unverified:
        found += _unless_acknowledged(
            plan,
            f"{new.address} would get an unknown or different {', '.join(unverified)}",
            f"{block_address(new.address)} arguments",
            _planned_values(plan, new, [path.partition(".")[0] for path in unverified]),
        )
    if new.change.actions == ("create", "delete") and not stops:
        block = block_address(new.address)
        reason = (
            f"{block} has `create_before_destroy`, so Terraform would delete a running machine "
            "long after pawl's last safety check. Remove that argument, or set `terraform.stop`"
        )
        found += _unless_acknowledged(plan, reason, f"{block} late-deletion", None)
    return tuple(dict.fromkeys([*found, *replacement.blockers(plan, name, new)]))


def data_loss_blockers(plan: TerraformPlan) -> tuple[str, ...]:
    """Return the reasons why the machines that an untargeted plan replaces or destroys would lose
    a disk or an address."""
    found: list[str] = []
    for name, machine in plan.machines.items():
        new = plan.resource(machine.resource)
        if new.change.after is None:
            found.append(_describe(new))
        elif "create" in new.change.actions:
            # The other machines' attachments are excluded, as they are in a targeted plan.
            others = {link for m in plan.machines.values() if m != machine for link in m.links}
            kept = tuple(r for r in plan.resource_changes if r.address not in others)
            found += replacement.blockers(replace(plan, resource_changes=kept), name, new)
    return tuple(dict.fromkeys(found))


def completion_blockers(plan: TerraformPlan, name: str) -> tuple[str, ...]:
    """Return the changes in a Terraform plan that go beyond creating the attachments that are
    missing after an interrupted replacement."""
    machine = plan.machines[name]
    new = plan.resource(machine.resource)
    if "create" in new.change.actions:
        return (_describe(new),)
    names = set(texts(new.change.before))
    missing = [
        r
        for r in map(plan.resource, machine.links)
        if r.is_incomplete
        and (r.type not in LINKS or r.change.new_value(LINKS[r.type][0]) in names)
        and replacement.is_available(plan, r, new, machine)
    ]
    return tuple(_violations(plan, name, missing))


def state_mismatch(
    plan: TerraformPlan, addresses: Iterable[str], asgs: Iterable[str]
) -> str | None:
    """Return why the Terraform state appears to belong to another cluster, or None.

    Args:
        addresses: The addresses of the cluster's hosts. Only private IP addresses are compared,
            because a state need not contain the others.
        asgs: The names of the cluster's Auto Scaling groups.
    """
    private = {a for a in addresses if is_ip(a) and ip_address(a).is_private}
    existing = [r for r in plan.resource_changes if r.change.before]
    types = {r.type for r in existing}
    expected = private if plan.machines or types.intersection(MACHINES) else set()
    expected |= set(asgs) if "aws_autoscaling_group" in types else set()
    if expected and expected.isdisjoint(texts([r.change.before for r in existing])):
        return f"the Terraform state contains none of this cluster's machines. {WRONG_STATE_HINT}"
    return None


def change_summary(plan: TerraformPlan) -> tuple[str, ...]:
    """Return one line for each resource that a plan changes, such as "aws_lb.api: created"."""
    return tuple(map(change_line, plan.changes))


def change_line(resource: Resource) -> str:
    return f"{resource.address}: {_verb(resource.change)}"


def _templates(plan: TerraformPlan) -> list[Resource]:
    return [r for r in plan.changes if allowlist.is_template_change(plan, r)]


def _incomplete(plan: TerraformPlan) -> Iterator[str]:
    if plan.errored:
        yield "Terraform could not finish the plan"
    elif not plan.complete:
        yield "the Terraform plan is incomplete because of -target or deferred changes"


def _violations(
    plan: TerraformPlan, replaced: str | None = None, expected: Sequence[Resource] = ()
) -> Iterator[str]:
    """Yield a violation for each Terraform change that is neither expected, allow-listed nor
    acknowledged.

    `replaced` is the machine that is down during the apply, and `expected` are its own changes.
    """
    asgs = plan.scaling_groups([group.asg for group in plan.groups])
    for resource in plan.resource_changes:
        if resource in expected or allowlist.allows(plan, resource):
            yield from _provisioners(plan, resource)
            continue
        owner = allowlist.owner(plan, resource)
        what = f"{owner}: {_describe(resource)}" if owner else _describe(resource)
        if owner and replaced not in (None, owner):
            yield f"{what}. Apply that separately: no other machine may change during a replacement"
        elif owner and _destroys_member(plan, resource, owner):
            yield f"{what}. An acknowledgment cannot allow that for an etcd member or its disk"
        elif blocker := deletion_blocker(plan, resource):
            yield blocker
        elif resource in asgs and resource.change.new_value("instance_refresh"):
            yield f"{what}, which can replace all of its machines. Remove its `instance_refresh`"
        else:
            changed = _changed_attributes(resource.change)
            yield from _unless_acknowledged(
                plan,
                what,
                f"{resource.address} {'-'.join(resource.change.actions)}",
                _planned_values(plan, resource, changed),
            )
    others = {machine.id for name, machine in plan.machines.items() if name != replaced}
    for action in plan.action_invocations:
        if replaced and not others.isdisjoint(texts(action.config_values)):
            yield f"{action.address} would be invoked on another machine during the replacement"
            continue
        arguments = None if marked(action.config_sensitive) else action.config_values
        detail = [arguments, block_address(action.trigger)]
        yield from _unless_acknowledged(
            plan, f"{action.address} would be invoked", f"{action.address} invoke", detail
        )


def _provisioners(plan: TerraformPlan, resource: Resource) -> Iterator[str]:
    """Yield a violation if an otherwise allowed change runs unacknowledged provisioners."""
    provisioners = plan.configuration.block(resource.address).provisioners
    if provisioners and "create" in resource.change.actions:
        block = block_address(resource.address)
        yield from _unless_acknowledged(
            plan, f"{block} would run provisioners", f"{block} provisioners", provisioners
        )


def _destroys_member(plan: TerraformPlan, resource: Resource, owner: str) -> bool:
    machine = plan.machines[owner]
    own = resource.change.old_value("id") in (machine.id, *machine.disks)
    return own and "etcd" in machine.roles and "delete" in resource.change.actions


def _unless_acknowledged(
    plan: TerraformPlan, what: str, subject: str, detail: Any
) -> Iterator[str]:
    """Yield a policy violation unless the change is acknowledged in pawl.yaml.

    The message includes the entry that would acknowledge it, whose digest covers `detail`.
    """
    entry = f"{subject} {digest([subject, detail])}"
    if entry not in plan.acknowledged:
        quoted = json.dumps(entry, ensure_ascii=False)
        yield f"{what}. To allow it, add {quoted} to `terraform.acknowledged` in pawl.yaml"


def _planned_values(plan: TerraformPlan, resource: Resource, attributes: Sequence[str]) -> Any:
    """Return the values that identify a planned Terraform change, from which its digest is
    computed. Secrets are omitted, because digests are public."""
    change, block = resource.change, plan.configuration.block(resource.address)
    if change.after is None:
        return change.old_value("id")
    secret = {path[0] for path in marked(change.after_sensitive) if path}
    values = {name: None if name in secret else change.new_value(name) for name in attributes}
    sources = {name: block.expressions.get(name) for name in attributes if change.is_unknown(name)}
    return [values, sources, block.provisioners]


def _changed_attributes(change: Change) -> list[str]:
    return list(dict.fromkeys(str(d.path[0]) for d in change.differences() if d.path))


def _verb(change: Change) -> str:
    return _VERBS.get(change.actions, " and ".join(change.actions))


def _describe(resource: Resource) -> str:
    change = resource.change
    if resource.deposed:
        return f"{resource.address} has a deposed object, which would be destroyed"
    if change.actions == ("read",):
        return f"{resource.address} would be read during the apply and may have side effects"
    what = f"{resource.address} would be {_verb(change)}"
    if change.actions == ("update",):
        names = _changed_attributes(change)
        hint = ". If an autoscaler sets the size, add desired_capacity to `ignore_changes`"
        return f"{what} ({', '.join(names)}){hint if 'desired_capacity' in names else ''}"
    if resource.type in LINKS and change.before and change.is_unknown(LINKS[resource.type][0]):
        end = LINKS[resource.type][0]
        others = [name for name in _changed_attributes(change) if name not in ("id", end)]
        return f"{what} with an unknown {end}" + "".join(f", a changed {name}" for name in others)
    if reason := _REASONS.get(resource.action_reason):
        paths = ", ".join(".".join(map(str, path)) for path in change.replace_paths)
        return f"{what} because {reason}{f' ({paths})' if paths else ''}"
    return what

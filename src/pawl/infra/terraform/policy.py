"""Decide whether a Terraform plan may be applied (docs/how-to/terraform.md).

One allow-list covers the apply after a merge (`apply_blockers`) and the replacement of a machine
(`replacement_blockers`), which additionally allows that machine and its attachments. Every other
change needs an entry in the module's output `pawl_acknowledged`. An entry contains the address and
a digest of the change, so a forgotten entry does not approve a different change later.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Any

from pawl.core.model.endpoints import is_ip
from pawl.core.model.settings.machines import HostConfig
from pawl.infra.terraform import allowlist, replacement
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.plan import (
    ACKNOWLEDGED,
    OUTPUT,
    Change,
    Resource,
    TerraformPlan,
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


def apply_blockers(plan: TerraformPlan) -> tuple[str, ...]:
    """Return the reasons why a Terraform plan must not be applied after a Git merge. The result is
    empty if the plan is allowed.

    Raises:
        ValueError: The output `pawl` is malformed.
    """
    machines = [r for r in plan.resource_changes if r.type in MACHINES]
    if not plan.machines() and machines and all(r.change.before is None for r in machines):
        return (
            f"the state has no machines, so all of them would be created again. {WRONG_STATE_HINT}",
        )
    return tuple(dict.fromkeys([*_incomplete(plan), *_violations(plan)]))


def replacement_blockers(
    plan: TerraformPlan, name: str, versions: Mapping[str, str]
) -> tuple[str, ...]:
    """Return the reasons why a Terraform plan that replaces a machine must not be applied. The
    result is empty if the plan is allowed.

    Args:
        plan: The result of `terraform plan -replace=...`.
        name: The machine's key in the output `pawl`.
        versions: The versions that the new machine must have, by product.
    """
    found = list(_incomplete(plan))
    if plan.errored:
        return tuple(found)
    try:
        machine = plan.machines().get(name)
    except ValueError as error:
        return (*found, str(error))
    if machine is None:
        return (*found, f"the output `{OUTPUT}` has no machine {name}")
    new = next((r for r in plan.changes if r.address == machine.resource and not r.deposed), None)
    if new is None or "create" not in new.change.actions:
        return (*found, f"{machine.resource} would not be replaced")
    links = [r for r in plan.changes if replacement.attaches_to(r, new)]
    expected = [new, *(r for r in links if replacement.is_safe_link(plan, r, new, machine))]
    found += _violations(plan, name, expected)
    if unverified := replacement.unverified_arguments(plan, new):
        found += _unless_acknowledged(
            plan,
            f"{new.address} would get an unknown or different {', '.join(unverified)}",
            f"{new.address} arguments",
            _planned_values(plan, new, unverified),
        )
    found += replacement.blockers(plan, name, new, links, versions)
    return tuple(dict.fromkeys(found))


def only_completes_replacement(plan: TerraformPlan, name: str) -> bool:
    """Return whether a Terraform plan only creates the attachments, such as those of disks and
    addresses, that are missing after an interrupted machine replacement."""
    machine = plan.machines().get(name)
    new = next(
        (r for r in plan.resource_changes if machine and r.address == machine.resource), None
    )
    if machine is None or new is None or "create" in new.change.actions:
        return False
    names = set(texts(new.change.before))
    missing = [
        r
        for r in plan.changes
        if r.type in LINKS
        and r.change.actions == ("create",)
        and r.change.new_value(LINKS[r.type][0]) in names
        and replacement.is_available(plan, r, new, machine)
    ]
    return not any(_violations(plan, name, missing))


def address_mismatches(plan: TerraformPlan, hosts: Iterable[HostConfig]) -> tuple[str, ...]:
    """List the machines whose address in the Terraform state differs from pawl.yaml.

    A mismatch means that the state belongs to another cluster. A public address is not compared
    with a private one.
    """
    machines = plan.machines()
    return tuple(
        f"the state has {h.name} at {state_address}, but pawl.yaml has it at {h.address}. "
        f"{WRONG_STATE_HINT}"
        for h in hosts
        for state_address in [machines[h.name].address if h.name in machines else ""]
        if state_address != h.address
        and is_ip(state_address)
        and is_ip(h.address)
        and ip_address(state_address).is_private == ip_address(h.address).is_private
    )


def change_summary(plan: TerraformPlan) -> tuple[str, ...]:
    """Return one line for each resource that a plan changes, such as "aws_lb.api: created"."""
    return tuple(f"{r.address}: {_verb(r.change)}" for r in plan.changes)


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
    reported = {replaced}
    for resource in plan.resource_changes:
        if resource in expected or allowlist.allows(plan, resource):
            yield from _provisioners(plan, resource)
            continue
        owner = allowlist.owner(plan, resource)
        reported.add(owner)
        what = f"{owner}: {_describe(resource)}" if owner else _describe(resource)
        if owner and replaced not in (None, owner):
            yield f"{what}. Apply that separately: no other machine may change during a replacement"
        elif owner and _destroys_member(plan, resource, owner):
            yield f"{what}. An acknowledgment cannot allow that for an etcd member or its disk"
        else:
            changed = _changed_attributes(resource.change)
            yield from _unless_acknowledged(
                plan,
                what,
                f"{resource.address} {'-'.join(resource.change.actions)}",
                _planned_values(plan, resource, changed),
            )
    others = {machine.id for name, machine in plan.machines().items() if name != replaced}
    for action in plan.action_invocations:
        if replaced and not others.isdisjoint(texts(action.config_values)):
            yield f"{action.address} would be invoked on another machine during the replacement"
            continue
        arguments = None if marked(action.config_sensitive) else action.config_values
        trigger = action.lifecycle_action_trigger.get("triggering_resource_address", "")
        detail = [arguments, block_address(trigger)]
        yield from _unless_acknowledged(
            plan, f"{action.address} would be invoked", f"{action.address} invoke", detail
        )
    yield from _output_violations(plan, reported)


def _output_violations(plan: TerraformPlan, ignored: set[str | None]) -> Iterator[str]:
    """Yield a violation for each unacknowledged change to a machine in the Terraform output `pawl`.

    pawl would interpret such a change as a change to the machine itself.
    """
    for name, machine in plan.machines().items():
        if name in ignored or plan.output_changes[OUTPUT].is_noop:
            continue
        planned = plan.planned_output(name)
        fields = {"address": machine.address, "disk": machine.disk, "versions": machine.versions}
        if changed := [field for field, old in fields.items() if old and planned.get(field) != old]:
            yield from _unless_acknowledged(
                plan,
                f"{name}: the output `{OUTPUT}` would change its {', '.join(changed)} although "
                "the machine is not replaced",
                f"output.{OUTPUT}.{name} update",
                [planned.get(field) for field in changed],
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
    machine = plan.machines()[owner]
    own = resource.change.old_value("id") in (machine.id, machine.disk or machine.id)
    return own and "etcd" in machine.roles and "delete" in resource.change.actions


def _unless_acknowledged(
    plan: TerraformPlan, what: str, subject: str, detail: Any
) -> Iterator[str]:
    """Yield a policy violation unless the change is acknowledged in the Terraform module.

    The message includes the entry that would acknowledge it, whose digest covers `detail`.
    """
    digest = hashlib.sha256(json.dumps([subject, detail], sort_keys=True).encode()).hexdigest()
    entry = f"{subject} {digest[:12]}"
    if entry not in plan.acknowledged():
        quoted = json.dumps(entry, ensure_ascii=False)
        yield f"{what}. To allow it, add {quoted} to the output `{ACKNOWLEDGED}`"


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
        return f"{what} ({', '.join(_changed_attributes(change))})"
    if resource.type in LINKS and change.before and change.is_unknown(LINKS[resource.type][0]):
        end = LINKS[resource.type][0]
        others = [name for name in _changed_attributes(change) if name not in ("id", end)]
        return f"{what} with an unknown {end}" + "".join(f", a changed {name}" for name in others)
    if reason := _REASONS.get(resource.action_reason):
        paths = ", ".join(".".join(map(str, path)) for path in change.replace_paths)
        return f"{what} because {reason}{f' ({paths})' if paths else ''}"
    return what

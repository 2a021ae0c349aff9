"""Assign each change in an untargeted Terraform plan to a machine group.

A change that belongs to no group must be unrelated to the upgrade, or it blocks the plan
(docs/reference/terraform.md, "Changes in a plan").
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.terraform import allowlist, boot_files, policy
from pawl.infra.terraform.configuration import block_address, without_index
from pawl.infra.terraform.plan import Resource, TerraformPlan, texts
from pawl.infra.terraform.resource_types import (
    BOOT_FILES,
    LABELS,
    LAUNCH_TEMPLATES,
    LINKS,
    MACHINES,
    MONITORING,
    SCRIPTED,
    TEMPLATES,
    USER_DATA,
)

_IDENTIFIER = re.compile(r"[\w.-]{7,}|[0-9a-f]*:[0-9a-f:]{4,}")
"""Matches a word that can be an ID, a host name or an IP address."""
_RELEASE = re.compile(r"(?<![\d.])\d+\.\d+\.\d+(?!\.?\d)")
"""Matches a version such as 1.30.3, but no part of an IP address."""
_MODULE = re.compile(r"module\.[^.]+(\.module\.[^.]+)*")
_DERIVED = (*USER_DATA, *LABELS, "launch_template")
"""The attributes of a machine or a launch template that change with its boot configuration."""


def own_targets(plan: TerraformPlan, group: GroupConfig) -> list[str]:
    """Return the addresses of a group's machines and attachments, or of its Auto Scaling group."""
    targets = [t for m in plan.machines.values() if m.group == group.name for t in m.targets]
    return targets or [r.address for r in plan.scaling_groups([group.asg])]


def file_targets(plan: TerraformPlan, group: GroupConfig) -> list[str]:
    """Return the addresses of a group's boot files and launch templates that `-target` would omit.

    Dependencies are not listed, because a target with an index excludes the other instances.
    """
    launchers, needed = plan.launchers(group), plan.dependencies(own_targets(plan, group))
    found = [*boot_files.of_group(plan, group), *boot_files.with_templates(plan, launchers)]
    return [
        r.address
        for r in found
        if r not in launchers and r.change.after and block_address(r.address) not in needed
    ]


def group_changes(plan: TerraformPlan, group: GroupConfig) -> tuple[Resource, ...]:
    """Return the changes that belong to a group, including those of its dependencies."""
    targets = own_targets(plan, group) + file_targets(plan, group)
    needed = plan.prerequisites(targets)
    return tuple(r for r in plan.changes if r.address in targets or r in needed)


def sharing_groups(plan: TerraformPlan, group: GroupConfig) -> list[GroupConfig]:
    """Return the other Auto Scaling groups of the role whose boot files change with this group's.

    Their user data can contain a checksum of such a file, so they must be published together.
    """
    candidates = [g for g in plan.groups if g.asg and g.role == group.role and not g.publisher]
    found = [group]
    for reader in found:  # The list grows, because a group that is added has further files.
        files = _changed_files(plan, reader)
        found += [g for g in candidates if g not in found and files & _changed_files(plan, g)]
    return found[1:]


def _changed_files(plan: TerraformPlan, group: GroupConfig) -> set[str]:
    changes = group_changes(plan, group)
    return {r.address for r in changes if r.type in BOOT_FILES and r.change.before}


def publish_targets(plan: TerraformPlan, group: GroupConfig) -> list[str]:
    """Return the targets of the apply that publishes a group's template. They cover everything that
    a new machine needs, so that it exists before an old machine stops."""
    groups = (group, *sharing_groups(plan, group))
    return list(dict.fromkeys(target for g in groups for target in _template_targets(plan, g)))


def _template_targets(plan: TerraformPlan, group: GroupConfig) -> list[str]:
    own = own_targets(plan, group)
    if group.asg:  # An apply can skip a changed dependency that is not a target.
        changed = [r.address for r in group_changes(plan, group) if r.type in LAUNCH_TEMPLATES]
        return own + file_targets(plan, group) + changed
    blocks = set(map(block_address, own))
    return [
        r.address
        for r in group_changes(plan, group)
        if r.address not in own and blocks.isdisjoint(plan.dependencies([r.address]))
        if allowlist.owner(plan, r) is None  # A replacement has stricter rules for these.
    ]


def recovery_targets(state: TerraformPlan) -> list[str]:
    """Return the targets that cover all groups and all possible boot files in a state. They omit
    the last index, so that they include the instances that an interrupted apply has deleted."""
    found = [r.address for r in state.all_resources() if r.type in (*BOOT_FILES, *LINKS)]
    for group in state.groups:
        found += own_targets(state, group) + file_targets(state, group)
        found += group.terraform.boot_files if group.terraform else ()
    return sorted(set(map(without_index, found)))


def publish_blockers(
    plan: TerraformPlan, group: GroupConfig, all_groups: Sequence[GroupConfig]
) -> list[str]:
    """Return the reasons why the targeted plan that publishes a template must not be applied."""
    other_asgs = [g.asg for g in all_groups if g.asg and g.role != group.role]
    return [*policy.publish_blockers(plan, other_asgs), *_shared_files(plan, group)]


def _shared_files(plan: TerraformPlan, group: GroupConfig) -> Iterator[str]:
    """Yield an error for each overwritten boot file that another role could boot from too early."""
    listed = group.terraform.boot_files if group.terraform else ()
    for other in (g for g in plan.groups if g.asg and g.role != group.role):
        for file in boot_files.of_group(plan, other):
            is_overwritten = file.change.before and not file.change.is_noop
            if is_overwritten and not boot_files.is_listed(listed, file):
                yield (
                    f"{file.address} would change, but the group {other.name} boots from it too. "
                    "Give each role its own file. If the file sets no version of a component, add "
                    "it to `terraform.boot_files` of both groups instead"
                )


def may_depend_on(plan: TerraformPlan, group: GroupConfig, minors: Collection[str]) -> bool:
    """Return whether a group's changes may be caused by one of these versions, such as "1.31".

    This is an estimate: a version appears in the new values, or could have selected an image.
    """
    for resource in group_changes(plan, group) if minors else ():
        is_launcher = resource.type in LAUNCH_TEMPLATES or resource in plan.launchers(group)
        for difference in resource.change.differences():
            is_known = difference.before and difference.after
            if is_launcher and is_known and set(difference.path).isdisjoint(_DERIVED):
                return True
            if any(minor in boot_files.decoded(difference.after) for minor in minors):
                return True
    return False


def unassigned(plan: TerraformPlan) -> list[Resource]:
    """Return the changes that belong to no group and are not known to be unrelated."""
    assigned = [change for group in plan.groups for change in group_changes(plan, group)]
    others = (r for r in plan.changes if r not in assigned and not _is_unrelated(plan, r, assigned))
    return without_declared(plan, others)


def unassigned_files(plan: TerraformPlan) -> list[str]:
    """Return the addresses of the changed boot files that belong to no group."""
    return [r.address for r in unassigned(plan) if r.type in BOOT_FILES]


def without_declared(plan: TerraformPlan, changes: Iterable[Resource]) -> list[Resource]:
    """Return the changes that no group lists in `terraform.unrelated`."""
    entries = [e for g in plan.groups if g.terraform for e in g.terraform.unrelated]
    return [r for r in changes if not boot_files.is_listed(entries, r)]


def _is_unrelated(plan: TerraformPlan, resource: Resource, assigned: Sequence[Resource]) -> bool:
    """Return whether a new machine works in the same way if this change stays unapplied."""
    change = resource.change
    if change.after is None or resource.type in MONITORING:
        return True
    if change.actions != ("update",):
        return False
    if allowlist.allows(plan, resource):
        return True
    # Terraform lists an update for each resource that uses a value of a changing one, such as a DNS
    # record. That update disappears if the value stays the same.
    needed = plan.dependencies([resource.address])
    causes = [r for r in assigned if block_address(r.address) in needed]
    if resource.type in BOOT_FILES or not causes or any(r.change.before is None for r in causes):
        return False
    if not all(d.path and change.is_unknown(str(d.path[0])) for d in change.differences()):
        return False
    lost = set(texts([d.before for r in causes for d in r.change.differences()]))
    lost -= {"", *_fixed_addresses(plan), *texts([r.change.after for r in causes])}
    old_text = " ".join(texts([d.before for d in change.differences()]))
    if _RELEASE.search(boot_files.decoded(old_text)):
        return False  # The unknown value may also contain the new version.
    return lost.isdisjoint(_IDENTIFIER.findall(old_text))


def _fixed_addresses(plan: TerraformPlan) -> Iterator[str]:
    """Yield the addresses that outlive their machines. An instance also lists the network interface
    that is deleted with it, so only an interface with its own resource counts."""
    ids = {r.change.new_value("id") for r in plan.resource_changes}
    for machine in plan.machines.values():
        if "etcd" in machine.roles or not ids.isdisjoint(machine.interfaces):
            yield machine.address


def _written_files(plan: TerraformPlan, group: GroupConfig) -> list[Resource]:
    """Return a group's new and changed boot files. For an Auto Scaling group, their order does not
    matter, because its apply replaces no machine."""
    files = () if group.asg else boot_files.of_group(plan, group)
    types = {*BOOT_FILES, *TEMPLATES} - {*SCRIPTED}  # `terraform.boot_files` can list any of them.
    return [r for r in files if r.type in types and r.change.after and not r.change.is_noop]


def _needs_machines(plan: TerraformPlan, group: GroupConfig, file: Resource) -> bool:
    blocks = map(block_address, own_targets(plan, group))
    return not plan.dependencies([file.address]).isdisjoint(blocks)


def unverified_files(plan: TerraformPlan) -> list[str]:
    """Return a target for each boot file that may depend on the machines that read it. The state
    lacks a new file, and the configuration does not show a dependency through a local value."""
    found = {
        block_address(file.address): without_index(file.address)
        for group in plan.groups
        for file in _written_files(plan, group)
        if file.change.before is None or _needs_machines(plan, group, file)
    }
    return list(found.values())


def late_file_problems(plan: TerraformPlan, group: GroupConfig) -> Iterator[GroupProblem]:
    """Yield a problem for each changed boot file that depends on the machines that read it."""
    late = (f for f in _written_files(plan, group) if _needs_machines(plan, group, f))
    for block in dict.fromkeys(block_address(file.address) for file in late):
        yield GroupProblem(
            kind="unassigned-file",
            message=f"The boot file {block} depends on the group's machines, so Terraform would "
            "write it only after a new machine has started.",
            remedy="Remove that dependency, which can come from a local value or `depends_on`. For "
            "example, take the machines' addresses from a variable or from separate network "
            "interfaces.",
        )


def is_drift(plan: TerraformPlan, other: TerraformPlan, address: str, group: GroupConfig) -> bool:
    """Return whether an update does not result from a group's version, because it is the same in a
    plan for the `other` version. A version in the code cannot be compared in this way."""
    if plan.variables.get(group.version_variable) == other.variables.get(group.version_variable):
        return False
    change, arguments = plan.resource(address).change, plan.configuration.block(address).expressions
    if change.actions != ("update",) or any(map(change.is_unknown, arguments)):
        return False
    return change == other.resource(address).change


def foreign_changes(
    plan: TerraformPlan, current: TerraformPlan, all_groups: Sequence[GroupConfig]
) -> list[Resource]:
    """Return the machines and templates outside the cluster that its version variables change.

    `current` is the plan for the stored values. A module in `terraform.unrelated` does not excuse
    them, because it can be a whole cluster.
    """
    launchers = [r for group in all_groups for r in plan.launchers(group)]
    own = {r.address for r in boot_files.with_templates(plan, launchers)}
    own |= {machine.resource for machine in plan.machines.values()}
    # This matches only a resource without keys. The other instances can belong to another cluster.
    own |= plan.dependencies(r.address for r in launchers)
    entries = [e for g in plan.groups if g.terraform for e in g.terraform.unrelated]
    named = [entry for entry in entries if not _MODULE.fullmatch(block_address(entry))]
    return [
        r
        for r in plan.changes
        if r.type in (*MACHINES, *LAUNCH_TEMPLATES, "aws_autoscaling_group")
        if r.address not in own and not r.deposed and not boot_files.is_listed(named, r)
        if r.change != current.resource(r.address).change
    ]


def shared_variable_problem(names: Iterable[str], changes: Iterable[Resource]) -> GroupProblem:
    """Return the problem for the result of `foreign_changes`. `names` are the variables."""
    return GroupProblem(
        kind="unassigned-change",
        message=f"A new value of {' or '.join(names)} also changes machines that are in no group "
        f"of this cluster: {', '.join(r.address for r in changes)}.",
        remedy="If they belong to another cluster, give that cluster its own variable. Otherwise, "
        "add their group to pawl.yaml, or add each of these addresses to `terraform.unrelated`.",
    )


def file_problem(addresses: Iterable[str]) -> GroupProblem:
    """Return the problem for changed boot files that belong to no group."""
    return GroupProblem(
        kind="unassigned-file",
        message=f"Terraform would change {', '.join(addresses)}, and pawl cannot determine which "
        "machines read these files.",
        remedy="Add each address to `terraform.boot_files` of the groups that read the file. Add "
        "it to `terraform.unrelated` only if no machine of this cluster reads it.",
    )


def change_problem(changes: Iterable[Resource]) -> GroupProblem:
    """Return the problem for other changes that belong to no step."""
    return GroupProblem(
        kind="unassigned-change",
        message="Terraform plans changes that no step applies: "
        f"{', '.join(map(policy.change_line, changes))}.",
        remedy="If new machines need one of these changes, add its address to "
        "`terraform.boot_files` of their group. If the cluster works without the change, add the "
        "address to `terraform.unrelated`, and review it after the run.",
    )

"""Derive the state of a machine group from Terraform plans."""

from collections.abc import Collection, Iterable, Iterator

from pawl.core.model.commands import suggestion
from pawl.core.model.facts.groups import GroupProblem, Machine
from pawl.core.model.plural import abbreviate
from pawl.infra.terraform import allowlist
from pawl.infra.terraform.configuration import block_address, covers
from pawl.infra.terraform.machines import attached_disks, digest, unique_id
from pawl.infra.terraform.plan import Change, DeclaredMachine, Resource, TerraformPlan, marked
from pawl.infra.terraform.resource_types import IMAGE_AND_SIZE, LABELS, LINKS, USER_DATA


def machines(plan: TerraformPlan, recreation: TerraformPlan) -> Iterator[Machine]:
    """Yield the group's machines. One that is missing from the state counts as terminating.

    A machine is outdated if `plan` replaces it or makes a change that could restart it. Because
    `ignore_changes` can hide a new version, it is also outdated if it would differ in `recreation`,
    a plan that replaces it.
    """
    for name, machine in plan.machines.items():
        resource, new = plan.resource(machine.resource), recreation.resource(machine.resource)
        differs = _would_differ(machine, new.change) or _awaits_user_data(plan, machine, new.change)
        yield Machine(
            id=unique_id(resource) if machine.id else f"{name}-missing",
            name=name,
            address=machine.address,
            outdated=differs or not allowlist.allows(plan, resource),
            terminating=not machine.id,
            disk=",".join(attached_disks(plan, machine)),
        )


def _would_differ(machine: DeclaredMachine, new: Change) -> bool:
    """Return whether a replacement would get another boot configuration. Except on a worker, the
    image and the size count too, because `plain_apply_problems` can make a module ignore them."""
    if any(new.new_value(name) not in (None, "", new.old_value(name)) for name in USER_DATA):
        return True
    for difference in (d for d in new.differences() if d.path and new.before):
        name, is_known = difference.path[0], difference.after not in (None, "", [])
        if name == "launch_template" and (is_known or difference.path[-1] == "version"):
            return True
        if name in IMAGE_AND_SIZE and is_known and machine.roles != ("worker",):
            return True
    return False


def _awaits_user_data(plan: TerraformPlan, machine: DeclaredMachine, new: Change) -> bool:
    """Return whether a replacement's user data is unknown until another change is applied.

    Terraform defers a data source that reads a changed resource, such as the key of a boot file.
    Without `ignore_changes`, it would replace the machine for that unknown value.
    """
    configured = plan.configuration.block(machine.resource).expressions
    names = [name for name in USER_DATA if name in configured and new.old_value(name)]
    return any(map(new.is_unknown, names)) and bool(plan.prerequisites(machine.targets))


def plain_apply_problems(plan: TerraformPlan, members: Collection[str]) -> list[GroupProblem]:
    """Return a problem if an untargeted plan stops more etcd members than the quorum allows.

    No value of the version variable is safe while a member is down and the other two differ. Only
    `ignore_changes` protects them, and it also applies to checkouts with an older variables file.
    """
    stopped, remedies = [], []
    for name in sorted(plan.machines.keys() & members):
        machine, *links = map(plan.resource, plan.machines[name].targets)
        causes = [r for r in links if LINKS.get(r.type, ())[1:] and "delete" in r.change.actions]
        if not allowlist.allows(plan, machine):
            causes = [machine]
        if causes := [r for r in causes if r.change.before and r.change.after]:
            stopped.append(name)
            remedies += [_keep_remedy(plan, r) for r in causes]
    if len(stopped) <= max(1, (len(members) - 1) // 2):
        return []
    return [
        GroupProblem(
            kind="unsafe-plain-apply",
            message=f"If the run stops, a plain `terraform apply` would replace or restart "
            f"{abbreviate(stopped)} at once, and etcd would lose quorum.",
            remedy=f"{' '.join(dict.fromkeys(remedies))} pawl still replaces the machines, one at "
            "a time.",
        )
    ]


def _keep_remedy(plan: TerraformPlan, resource: Resource) -> str:
    """Return the module change with which a plain apply leaves a resource alone."""
    block, change = block_address(resource.address), resource.change
    if resource.action_reason == "replace_by_triggers":
        return f"Remove `replace_triggered_by` from {block}."
    if resource.action_reason == "replace_because_tainted":
        return suggestion(t"Run `terraform untaint {resource.address}`.")
    configured = plan.configuration.block(resource.address).expressions
    names = {str(path[0]) for path in change.replace_paths if path}
    for difference in (d for d in change.differences() if d.path):
        name = str(difference.path[0])
        # A replacement also makes the values that the provider computes unknown.
        is_set = difference.after is not None or change.actions == ("update",)
        if name in configured and is_set and name not in LABELS:
            names.add(name)
    listed = ", ".join(sorted(names))
    return f"Add `lifecycle {{ ignore_changes = [{listed}] }}` to {block}, or extend that list."


def revision(plan: TerraformPlan, machine: DeclaredMachine) -> str:
    """Return a digest of a new machine's arguments.

    The result is "" while an argument may depend on another change that is not applied yet.
    Secrets are omitted, because the digest is stored in the cluster.
    """
    new = plan.resource(machine.resource).change
    if new.after is None:
        return ""
    block = plan.configuration.block(machine.resource)
    has_unknown_argument = any(
        block.may_be_unknown(path) or (len(path) == 1 and path[0] in block.expressions)
        for path in marked(new.after_unknown)
    )
    if has_unknown_argument and plan.prerequisites(machine.targets):
        return ""
    secret = {path[0] for path in marked(new.after_sensitive) if path}
    return digest({name: new.new_value(name) for name in block.expressions if name not in secret})


def argument_digests(plan: TerraformPlan, machine: DeclaredMachine) -> dict[str, str]:
    """Return a digest of each argument of a new machine, except for unknown and secret ones."""
    new = plan.resource(machine.resource).change
    if new.is_noop:
        return {}
    omitted = {path[0] for path in marked(new.after_sensitive) + marked(new.after_unknown) if path}
    names = plan.configuration.block(machine.resource).expressions.keys() - omitted
    return {name: digest(new.new_value(name)) for name in sorted(names)}


def can_stop(machine: Resource) -> bool:
    """Return whether a machine is an EC2 instance that is neither a Spot Instance nor protected
    from stops."""
    obstacles = ("instance_lifecycle", "instance_market_options", "disable_api_stop")
    return machine.type == "aws_instance" and not any(map(machine.change.old_value, obstacles))


def detaches_while_running(plan: TerraformPlan) -> bool:
    """Return whether Terraform detaches a disk or an interface before it stops the machine."""
    return any(
        LINKS.get(link.type, ())[1:] and not link.change.old_value("stop_instance_before_detaching")
        for machine in plan.machines.values()
        for link in map(plan.resource, machine.links)
    )


def instance_refresh_problems(plan: TerraformPlan, asg: str) -> list[GroupProblem]:
    """Return a problem if Terraform starts an instance refresh when it updates the named group."""
    return [
        GroupProblem(
            kind="rollout-on-publish",
            message=f"Terraform starts an instance refresh of {asg} when its template changes.",
            remedy=f"Remove the `instance_refresh` block from {r.address}, or disable it with the "
            "module's variable.",
        )
        for r in plan.scaling_groups([asg])
        if r.change.new_value("instance_refresh")
    ]


def blank_machine_problems(
    plan: TerraformPlan, resources: Iterable[Resource]
) -> list[GroupProblem]:
    """Return a problem for each `aws_instance` block that has no boot configuration."""
    configuration, blank = plan.configuration, set()
    provisioned = {
        reference
        for r in plan.resource_changes
        if configuration.block(r.address).provisioners
        for reference in (r.address, *configuration.references(r.address))
    }
    for r in (r for r in resources if r.type == "aws_instance"):
        arguments = configuration.block(r.address).expressions
        # A dynamic `launch_template` block is only in the values.
        is_configured = any(
            name in arguments or r.change.old_value(name)
            for name in (*USER_DATA, "launch_template")
        )
        if arguments and not is_configured and not any(covers(p, r.address) for p in provisioned):
            blank.add(block_address(r.address))
    return [
        GroupProblem(
            kind="cannot-replace",
            message=f"{address} has no user data, launch template or provisioner, so a new machine "
            "may never join the cluster.",
            remedy="If a tool such as Ansible configures the machines, upgrade them in place: run "
            "`pawl init` with SSH access. If new machines join automatically, add user data that "
            "contains the version, without applying it.",
        )
        for address in sorted(blank)
    ]


def deposed_problems(plan: TerraformPlan) -> list[GroupProblem]:
    """Return a problem for each old machine that `create_before_destroy` failed to destroy."""
    addresses = {machine.resource for machine in plan.machines.values()}
    return [
        GroupProblem(
            kind="unsafe-change",
            message=f"The old machine {unique_id(r)} still exists, as a deposed object of "
            f"{r.address}.",
            remedy=suggestion(t"Delete it with `terraform apply -target={r.address}`."),
        )
        for r in plan.resource_changes
        if r.deposed and r.address in addresses and r.change.before
    ]

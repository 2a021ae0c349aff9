"""Protect the resources that a remaining machine refers to. No acknowledgment overrides this.

For example, the AWS provider cannot read an instance whose launch template has been deleted, so
every later plan fails (compare terraform-provider-aws#20331).
"""

from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.terraform import boot_files
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.plan import Resource, TerraformPlan
from pawl.infra.terraform.resource_types import BOOT_FILES, LINKS, MACHINES, SCRIPTED

PIN_TEMPLATE_VERSION = (
    "set `version` in the `launch_template` block to the template's `latest_version`"
)


def deletion_blocker(plan: TerraformPlan, resource: Resource) -> str | None:
    """Return why a plan must not delete or replace a resource, and the change that the module
    needs. Return None if no machine of a group would still refer to the resource."""
    if "delete" not in resource.change.actions or resource.type in (*LINKS, *MACHINES, *SCRIPTED):
        return None
    for group in plan.groups:
        if group.asg and resource in plan.launchers(group):
            return (
                f"{resource.address} would be deleted with all machines of the group {group.name}. "
                f"{_remedy(resource)}"
            )
        if _is_used(plan, resource, group):
            return (
                f"{block_address(resource.address)} would be deleted while machines of the group "
                f"{group.name} refer to it. {_remedy(resource)}"
            )
    return None


def _is_used(plan: TerraformPlan, resource: Resource, group: GroupConfig) -> bool:
    launchers = [r for r in plan.launchers(group) if r.address != resource.address]
    remaining = [r for r in launchers if r.change.before and "delete" not in r.change.actions]
    if resource.type in BOOT_FILES:
        if not (remaining and boot_files.is_moved(resource)):
            return False
        # The user data can be unreadable, because some providers store only its hash.
        needed = plan.dependencies(r.address for r in remaining)
        is_renamed = resource.change.after is not None and block_address(resource.address) in needed
        return is_renamed or resource in boot_files.of_group(plan, group)
    if resource.type == "aws_launch_template":  # An instance keeps the one that launched it.
        return resource in boot_files.with_templates(plan, remaining)
    if resource.type == "aws_launch_configuration":  # AWS rejects the deletion while it is in use.
        return False
    machines = [m for m in plan.machines.values() if m.group == group.name]
    attached = {each for m in machines for each in (*m.disks, *m.interfaces)}
    users = boot_files.with_templates(plan, launchers)
    links = {link for m in machines for link in m.links}
    for other in plan.all_resources():
        if other.address in links or other.change.old_value("id") in attached:
            users.append(other)
    values = [r.change.after for r in users if r.address != resource.address]
    identifiers = {resource.change.old_value("id"), resource.change.old_value("arn")}
    return not identifiers.isdisjoint(boot_files.unlabeled_texts(values))


def _remedy(resource: Resource) -> str:
    names = sorted({str(path[0]) for path in resource.change.replace_paths if path})
    if resource.type in BOOT_FILES and resource.change.after:
        old, new = boot_files.locations(resource)
        if old == new:
            return "Remove `create_before_destroy` from it and from the resources that depend on it"
        # Ignoring a change of the content would leave new machines with the old file.
        if not set(names) <= set(BOOT_FILES[resource.type]):
            return (
                f"Set its `{BOOT_FILES[resource.type][-1]}` to the current value. In the user "
                "data, build the file's URL from that attribute, and add a checksum of its content"
            )
    if not names or not (resource.type in BOOT_FILES or set(names) <= {"name", "name_prefix"}):
        return (
            "Keep it unchanged while these machines exist, and declare any successor as a separate "
            "resource"
        )
    keep = f"Add `lifecycle {{ ignore_changes = [{', '.join(names)}] }}` to it"
    if resource.type in BOOT_FILES:
        return (
            f"{keep}. In the user data, build the file's URL from its "
            f"`{BOOT_FILES[resource.type][-1]}` attribute, and add a checksum of its content"
        )
    if resource.type == "aws_launch_template":
        return f"{keep}, and {PIN_TEMPLATE_VERSION}"
    return keep

"""Check that a replaced machine keeps its data disk, its address and its attachments.

Terraform's `prevent_destroy` is not enough, because it is removed together with its block.
"""

from collections.abc import Iterator, Mapping, Sequence

from pawl.infra.terraform import allowlist, boot_files
from pawl.infra.terraform.plan import (
    DeclaredMachine,
    Resource,
    TerraformPlan,
    leaves,
    marked,
    texts,
)
from pawl.infra.terraform.resource_types import LABELS, LINKS, MAC_ATTRIBUTES, SCRIPTED, USER_DATA

_REPLACED = (("delete", "create"), ("create",))
PLACEMENT = (
    "availability_zone", "zone", "region", "location", "datacenter", "subnet_id", "private_ip",
)  # fmt: skip
"""Attributes of a machine that its disk or its address depends on."""
_FIREWALLS = ("firewall_ids", "security_groups", "vpc_security_group_ids")
_HARMLESS = (
    *LABELS, *USER_DATA, "triggers_replace", "metadata", "metadata_startup_script",
    "root_block_device", "os_disk", "initialize_params", "iops", "throughput", "volume_size",
    "volume_type", "ebs_optimized", "ami", "image", "image_id", "image_name", "source_image_id",
    "instance_type", "machine_type", "server_type", "flavor_id", "flavor_name", "cpu_options",
    "credit_specification", "capacity_reservation_specification", "placement_group", "tenancy",
    "iam_instance_profile", "key_name", "key_pair", "ssh_keys", "description", "monitoring",
    "metadata_options", "maintenance_options", "enclave_options", "hibernation",
    "disable_api_stop", "disable_api_termination", "instance_initiated_shutdown_behavior",
    "launch_template",
)  # fmt: skip
"""Attributes and blocks that cannot affect a machine's data disk, address or firewall.
`_template_blockers` checks the content of a launch template."""
_DESCRIPTIVE = (*LABELS, "metadata")
"""Terraform attributes that can mention a disk or an IP address without attaching it to the
machine."""
_CASCADING = ("auto_delete", "delete_on_termination")
"""Attributes that make the cloud delete a disk together with its machine."""
_PROTECTION = (
    "delete_protection", "deletion_protection", "disable_api_stop", "disable_api_termination",
)  # fmt: skip
"""Terraform attributes that protect a machine from deletion. They make a replacement fail after
Terraform has already detached the disk."""


def attaches_to(link: Resource, new: Resource, machine: DeclaredMachine) -> bool:
    """Return whether a Terraform resource may attach something to the replacement machine.

    It must be a new attachment or belong to the old machine, and its target must be unknown until
    the apply.
    """
    if link.type in SCRIPTED:
        return link.address in machine.links and link.change.after is not None
    if link.type not in LINKS or link.deposed or link.change.actions not in _REPLACED:
        return False
    end = LINKS[link.type][0]
    old = link.change.old_value(end)
    belonged = old is None or new.change.before is None or old in texts(new.change.before)
    return belonged and link.change.new_value(end) is None


def is_safe_link(
    plan: TerraformPlan, link: Resource, new: Resource, machine: DeclaredMachine
) -> bool:
    """Return whether a Terraform attachment resource, such as a disk attachment, points to the
    replacement machine and is otherwise unchanged."""
    if link.type in SCRIPTED:
        return True  # the policy checks its provisioners
    configuration, change = plan.configuration, link.change
    if not configuration.refers_only_to(link.address, LINKS[link.type][0], new.address):
        return False
    block = configuration.block(link.address)
    for name, *_ in filter(None, marked(change.after_unknown)):
        own = configuration.refers_only_to(link.address, str(name), new.address)
        if name in block.expressions and not own:
            return False
    if change.before is None:
        return is_available(plan, link, new, machine)
    if new.change.before is None and link.address not in machine.links:
        return False
    return all(d.before is None or d.after is None for d in change.differences())


def is_available(
    plan: TerraformPlan, link: Resource, new: Resource, machine: DeclaredMachine
) -> bool:
    """Return whether a new Terraform attachment resource can be created without taking a disk or an
    IP address away from another resource."""
    exclusive = LINKS.get(link.type, ())[1:]
    wanted = {link.change.new_value(name) for name in exclusive} - {None, ""}
    if not exclusive or (wanted and wanted <= {*machine.disks, *machine.interfaces}):
        return True
    others = [r for r in plan.resource_changes if r.address not in (link.address, new.address)]
    users = [r for r in others if not wanted.isdisjoint(texts(r.change.before))]
    if not users:  # not managed here: accept it only from the machine's own `for_each` key
        return bool(wanted) and link.index is not None and link.index == new.index
    owner = allowlist.owner(plan, users[0])
    foreign = owner is not None and plan.machines[owner] != machine
    return len(users) == 1 and users[0].type not in LINKS and not foreign


def unverified_arguments(plan: TerraformPlan, new: Resource) -> list[str]:
    """Return the paths of a replacement machine's arguments that are unknown until the apply and
    not harmless, or that change its firewall rules."""
    block, change = plan.configuration.block(new.address), new.change
    unknown = {
        ".".join(map(str, path))
        for path in marked(change.after_unknown)
        if block.may_be_unknown(path) and set(path).isdisjoint(_HARMLESS)
    }
    firewalls = {
        name
        for name in _FIREWALLS
        if change.old_value(name) and change.new_value(name) not in (None, change.old_value(name))
    }
    return sorted(unknown | firewalls)


def blockers(plan: TerraformPlan, name: str, new: Resource) -> Iterator[str]:
    """Yield the reasons why replacing a machine with Terraform would fail or lose data. The user
    cannot override any of them."""
    machine = plan.machines[name]
    links = [r for r in plan.changes if attaches_to(r, new, machine)]
    attached = _attached([new, *links])
    yield from _lifecycle_blockers(new, machine)
    yield from _template_blockers(plan, machine)
    yield from _disk_blockers(plan, name, [new, *links], attached)
    if "etcd" in machine.roles and not keeps_address(plan, machine, new):
        yield (
            f"the new {name} would start without its address {machine.address}: attach the network "
            "interface that has it, or set the address on the machine"
        )
    for owner, other in plan.machines.items():
        if owner != name:
            for taken in sorted(attached & {*other.disks, *other.interfaces}):
                yield f"the new {name} would use {taken}, which belongs to {owner}"


def _template_blockers(plan: TerraformPlan, machine: DeclaredMachine) -> Iterator[str]:
    """Yield the changes to a launch template that could separate a machine from its data disk."""
    if not machine.disks:
        return
    _, *templates = boot_files.with_templates(plan, [plan.resource(machine.resource)])
    placement = {*PLACEMENT, "network_interface_id", "private_ip_address"}
    for template in (r for r in templates if r.change.before and r.change.after):
        for difference in template.change.differences():
            if difference.path and difference.path[-1] in placement:
                yield (
                    f"{template.address} would change its {difference.path[-1]}, but the disk and "
                    "address of its machine cannot move"
                )


def _lifecycle_blockers(new: Resource, machine: DeclaredMachine) -> Iterator[str]:
    change = new.change
    if machine.disks and change.actions not in _REPLACED:
        yield (
            f"{new.address} would be created while the old machine still uses its disk: remove "
            "`create_before_destroy`"
        )
    # The AWS provider lifts its own protection with `force_destroy`, and always did before that
    # argument existed (terraform-provider-aws#43722).
    lifted = (change.before or {}).get("force_destroy", True)
    if protection := [
        name
        for name in _PROTECTION
        if change.old_value(name) is True and not (lifted and name.startswith("disable_api"))
    ]:
        yield f"{new.address} cannot be deleted: remove {' and '.join(protection)} and apply first"
    for name in PLACEMENT if machine.disks else ():
        old, planned = change.old_value(name), change.new_value(name)
        if old is not None and planned is not None and old != planned:
            yield (
                f"{new.address} would change its {name} from {old} to {planned}, but its disk and "
                "address cannot move"
            )


def _disk_blockers(
    plan: TerraformPlan, name: str, replaced: Sequence[Resource], attached: set[str]
) -> Iterator[str]:
    machine = plan.machines[name]
    if not machine.disks and "etcd" in machine.roles:
        yield (
            f"pawl cannot verify that {name} keeps its data: declare its data disk as a separate "
            "resource, or manage the group with the `command` driver"
        )
    for disk in machine.disks:
        if any(
            r.change.actions != ("update",) and r.type not in LINKS
            and r.change.old_value("id") == disk
            for r in plan.changes
        ):  # fmt: skip
            yield f"the data disk {disk} of {name} is not a resource that this plan keeps"
        if disk not in attached:
            yield f"the new {name} would start without its data disk {disk}"
        if any(_deletes(r.change.before, disk) for r in replaced):
            yield (
                f"the cloud would delete the data disk {disk} together with {name}: disable "
                f"{' or '.join(_CASCADING)} first"
            )


def _deletes(value: object, disk: str) -> bool:
    """Return whether a nested block of a machine's Terraform resource refers to the disk and causes
    it to be deleted together with the machine."""
    if isinstance(value, Mapping):
        if any(value.get(name) is True for name in _CASCADING) and disk in texts(value):
            return True
        value = tuple(value.values())
    return isinstance(value, list | tuple) and any(_deletes(below, disk) for below in value)


def _attached(resources: list[Resource]) -> set[str]:
    """Return the planned values with which these resources can attach a disk or an address."""
    return {
        str(value)
        for resource in resources
        for path, value in leaves(resource.change.after)
        if not any(part in _DESCRIPTIVE for part in path)
    }


def keeps_address(plan: TerraformPlan, machine: DeclaredMachine, new: Resource) -> bool:
    """Return whether the replacement gets the old machine's IP address, network interface or MAC
    address. A DHCP reservation depends on the MAC address."""
    if any(d.before in machine.interfaces and d.after for d in new.change.differences()):
        return False
    attached = _attached([new, *(r for r in plan.changes if attaches_to(r, new, machine))])
    macs = [v for path, v in leaves(new.change.before) if path and path[-1] in MAC_ATTRIBUTES]
    # Some providers write a static address as "10.0.0.1/24" or "ip=10.0.0.1/24,gw=10.0.0.254".
    values = attached | {value.removeprefix("ip=").partition("/")[0] for value in attached}
    return not values.isdisjoint(filter(None, (machine.address, *machine.interfaces, *macs)))

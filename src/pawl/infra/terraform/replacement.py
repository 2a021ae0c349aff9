"""Check that a replaced machine keeps its data disk, its address and its attachments.

Terraform's `prevent_destroy` is not enough, because it is removed together with its block.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pawl.infra.terraform import allowlist
from pawl.infra.terraform.plan import (
    IMAGE,
    OUTPUT,
    DeclaredMachine,
    Resource,
    TerraformPlan,
    leaves,
    marked,
    texts,
)
from pawl.infra.terraform.resource_types import INTERFACES, LABELS, LINKS

_REPLACED = (("delete", "create"), ("create",))
_PLACEMENT = (
    "availability_zone", "zone", "region", "location", "datacenter", "subnet_id", "private_ip",
)  # fmt: skip
"""Attributes of a machine that its disk or its address depends on."""
_FIREWALLS = ("firewall_ids", "security_groups", "vpc_security_group_ids")
_ALLOCATED = ("fixed_ip_v4", "ip", "network_ip", "private_ip", "private_ip_address")
"""Attributes for which the cloud allocates a new address if they are not set."""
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


def attaches_to(link: Resource, new: Resource) -> bool:
    """Return whether a Terraform resource may attach something to the replacement machine.

    It must be a new attachment or belong to the old machine, and its target must be unknown until
    the apply.
    """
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
    if new.change.before is None and change.old_value(LINKS[link.type][0]) != machine.id:
        return False
    return all(d.before is None or d.after is None for d in change.differences())


def is_available(
    plan: TerraformPlan, link: Resource, new: Resource, machine: DeclaredMachine
) -> bool:
    """Return whether a new Terraform attachment resource can be created without taking a disk or an
    IP address away from another resource."""
    exclusive = LINKS[link.type][1:]
    wanted = {link.change.new_value(name) for name in exclusive} - {None, ""}
    if not exclusive or wanted == {machine.disk}:
        return True
    others = [r for r in plan.resource_changes if r.address not in (link.address, new.address)]
    users = [r for r in others if not wanted.isdisjoint(texts(r.change.before))]
    if not users:  # not managed here: accept it only from the machine's own `for_each` key
        return bool(wanted) and link.index is not None and link.index == new.index
    owner = allowlist.owner(plan, users[0])
    foreign = owner is not None and plan.machines()[owner] != machine
    return len(users) == 1 and users[0].type not in LINKS and not foreign


def unverified_arguments(plan: TerraformPlan, new: Resource) -> list[str]:
    """Return the Terraform arguments of a replacement machine that are unknown until the apply, or
    that change its firewall rules."""
    block, change = plan.configuration.block(new.address), new.change
    unknown = {str(p[0]) for p in marked(change.after_unknown) if block.may_be_unknown(p)}
    firewalls = {
        name
        for name in _FIREWALLS
        if change.old_value(name) and change.new_value(name) not in (None, change.old_value(name))
    }
    return sorted((unknown - set(LABELS)) | firewalls)


def blockers(
    plan: TerraformPlan,
    name: str,
    new: Resource,
    links: Sequence[Resource],
    versions: Mapping[str, str],
) -> Iterator[str]:
    """Yield the reasons why replacing a machine with Terraform would fail or lose data. The user
    cannot override any of them."""
    machine = plan.machines()[name]
    attached = {
        str(value)
        for resource in (new, *links)
        for path, value in leaves(resource.change.after)
        if not any(part in _DESCRIPTIVE for part in path)
    }
    yield from _lifecycle_blockers(new, machine)
    yield from _disk_blockers(plan, name, [new, *links], attached)
    yield from _address_blockers(plan, name, [new, *links], attached)
    for resource in plan.resource_changes:
        owner = (
            allowlist.owner(plan, resource) if resource.change.old_value("id") in attached else None
        )
        if owner not in (None, name):
            yield f"the new {name} would use {resource.address}, which belongs to {owner}"
    planned = plan.planned_output(name).get("versions")
    for product, wanted in versions.items():
        version = planned.get(product) if isinstance(planned, Mapping) else None
        if version is not None and version != wanted:
            yield (
                f"{name} would be created with {product} {version} instead of {wanted}: read the "
                f"version from the variable `{IMAGE}`"
            )


def _lifecycle_blockers(new: Resource, machine: DeclaredMachine) -> Iterator[str]:
    change = new.change
    if change.before is not None and change.old_value("id") != machine.id:
        yield (
            f"{new.address} has the ID {change.old_value('id')}, but the output `{OUTPUT}` has "
            f"{machine.id}: `resource` and `id` must refer to the same machine"
        )
    if change.actions not in _REPLACED:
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
    for name in _PLACEMENT:
        old, planned = change.old_value(name), change.new_value(name)
        if old is not None and planned is not None and old != planned:
            yield (
                f"{new.address} would change its {name} from {old} to {planned}, but its disk and "
                "address cannot move"
            )


def _disk_blockers(
    plan: TerraformPlan, name: str, replaced: Sequence[Resource], attached: set[str]
) -> Iterator[str]:
    machine = plan.machines()[name]
    if not machine.disk:
        if "etcd" in machine.roles:
            yield (
                f"pawl cannot verify that {name} keeps its data: set `disk` in the output "
                f"`{OUTPUT}` to the ID of its data disk"
            )
        return
    if not any(
        r.change.actions in (("no-op",), ("update",)) and r.mode == "managed"
        and r.type not in LINKS and r.change.old_value("id") == machine.disk
        for r in plan.resource_changes
    ):  # fmt: skip
        yield f"the data disk {machine.disk} of {name} is not a resource that this plan keeps"
    if machine.disk not in attached:
        yield f"the new {name} would start without its data disk {machine.disk}"
    if any(_deletes(r.change.before, machine.disk) for r in replaced):
        yield (
            f"the cloud would delete the data disk {machine.disk} together with {name}: disable "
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


def _address_blockers(
    plan: TerraformPlan, name: str, replaced: Sequence[Resource], attached: set[str]
) -> Iterator[str]:
    """Yield a violation unless the replacement machine keeps the old machine's IP address.

    Both the Terraform output and the machine's own network interface are checked, because the
    output may be a constant.
    """
    address, planned = plan.machines()[name].address, plan.planned_output(name).get("address")
    if planned is None:
        yield (
            f"the address of the new {name} is unknown until the apply: take it from a resource "
            "that outlives the machine, such as its network interface"
        )
        return
    if planned != address:
        yield f"{name} would change its address from {address} to {planned}"
        return
    old = [(path[-1], str(v)) for r in replaced for path, v in leaves(r.change.before) if path]
    interfaces = {
        r.change.old_value("id")
        for r in plan.resource_changes
        if r.type in INTERFACES and address in texts(r.change.before)
    } or {value for key, value in old if key in ("network_interface_id", "port")} - {"None", ""}
    allocated = any(key in _ALLOCATED and value == address for key, value in old)
    moved = any(
        d.before in interfaces and d.after is not None
        for d in replaced[0].change.differences()
        if isinstance(d.before, str)
    )
    if moved or ((interfaces or allocated) and attached.isdisjoint({address, *interfaces})):
        yield (
            f"the new {name} would start without its address {address}: attach the network "
            "interface that has it, or set the address on the machine"
        )

"""Find machines and their disks, addresses and attachments in a Terraform plan.

A module needs no output for this. Resources are related through the IDs in their attributes.
"""

import hashlib
import json
import re
from collections.abc import Sequence
from ipaddress import ip_address

from msgspec.structs import replace

from pawl.core.model.endpoints import is_ip
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.infra.terraform.configuration import block_address, covers, instance_keys
from pawl.infra.terraform.plan import DeclaredMachine, Resource, TerraformPlan, leaves, texts
from pawl.infra.terraform.resource_types import (
    ADDRESS_ATTRIBUTES,
    DISK_ATTRIBUTES,
    IDENTITY_ATTRIBUTES,
    INTERFACE_ATTRIBUTES,
    LABELS,
    LINKS,
    MACHINES,
    SCRIPTED,
)


def with_machines(
    plan: TerraformPlan, groups: Sequence[GroupConfig], hosts: Sequence[HostConfig] = ()
) -> TerraformPlan:
    """Return the plan with the cluster's machines in `machines`.

    Args:
        plan: A plan without `-target`, so that it contains every resource.
        groups: The Terraform groups in this root module.
        hosts: The hosts in pawl.yaml, which are matched by address.
    """
    resources = [r for r in plan.resource_changes if r.mode == "managed" and not r.deposed]
    found: dict[str, DeclaredMachine] = {}
    for group in groups:
        wanted = group.terraform.resource if group.terraform and not group.asg else ""
        members = [
            r
            for r in resources
            if block_address(r.address) == block_address(wanted) and covers(wanted, r.address)
        ]
        for member in members:
            name = _name(group.name, member)
            found[name] = declare(plan, member, members, (group.role,), group.name)
    others = [r for r in resources if hosts and r.type in MACHINES and r.change.before]
    for resource in others:
        machine = declare(plan, resource, others)
        for host in hosts:
            if host.address in (machine.address, *texts(resource.change.before)):
                found[host.name] = replace(machine, roles=host.roles)
    return replace(plan, machines=found, groups=tuple(groups))


def unique_id(resource: Resource) -> str:
    """Return an ID for an existing machine that its replacement will not have.

    On Google Cloud, Azure and Proxmox, `id` is a path or a number that is used again.
    """
    value = str(resource.change.old_value("id"))
    if re.fullmatch(r"\w[\w-]*", value) and not resource.type.startswith("proxmox"):
        return value
    return digest([value, _values(resource.change.before, IDENTITY_ATTRIBUTES)])


def attached_disks(plan: TerraformPlan, machine: DeclaredMachine) -> list[str]:
    """Return the machine's data disks, except those that are not attached to it yet."""
    own = plan.resource(machine.resource)
    links = (link for link in map(plan.resource, machine.links) if _is_attached(link, own))
    present = set(texts([r.change.before for r in (own, *links)]))
    return [disk for disk in machine.disks if disk in present]


def digest(value: object) -> str:
    """Return the first 12 hexadecimal digits of the SHA-256 digest of a JSON value."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:12]


def _name(group: str, resource: Resource) -> str:
    """Return a name such as "etcd-0", from the resource's `count` or `for_each` keys."""
    key = "-".join(instance_keys(resource.address)) or "0"
    if not re.fullmatch(r"[\w.-]{1,100}", key):
        key = digest(key)
    return key if key.startswith(f"{group}-") else f"{group}-{key}"


def declare(
    plan: TerraformPlan,
    machine: Resource,
    peers: Sequence[Resource],
    roles: tuple[str, ...] = (),
    group: str = "",
) -> DeclaredMachine:
    """Return a machine with its attachments. `peers` are all instances of its resource."""
    links = [r for r in plan.resource_changes if _is_link(plan, r, machine, peers)]
    own, linked = _state(machine), [_state(r) for r in links]
    by_id = {r.change.old_value("id"): r for r in plan.resource_changes if r.type not in LINKS}
    # A machine also lists its root disk, which has no resource of its own.
    disks = {d for d in _values(own, DISK_ATTRIBUTES) if d in by_id}
    interface_ids = _values([linked, own], INTERFACE_ATTRIBUTES)
    interfaces = [i for i in interface_ids if i in by_id]
    sources = [*(by_id[i].change.before for i in interfaces), *linked, own]
    return DeclaredMachine(
        resource=machine.address,
        id=machine.change.old_value("id") or "",
        address=next(filter(None, map(_address, sources)), ""),
        roles=roles,
        group=group,
        disks=tuple(sorted(disks.union(_values(linked, DISK_ATTRIBUTES)))),
        interfaces=tuple(interfaces[:1] or interface_ids),
        links=tuple(sorted(r.address for r in links)),
    )


def _is_link(
    plan: TerraformPlan, link: Resource, machine: Resource, peers: Sequence[Resource]
) -> bool:
    """Return whether a resource attaches something to this machine, and to none of its peers."""
    if link.deposed or (link.type not in LINKS and link.type not in SCRIPTED) or link in peers:
        return False
    if _is_attached(link, machine):
        return not any(_is_attached(link, peer) for peer in peers if peer is not machine)
    # After an interrupted apply, the attachment or its machine is missing from the state.
    return (
        "create" in link.change.actions
        and instance_keys(link.address)[-1:] == instance_keys(machine.address)[-1:]
        and any(covers(r, machine.address) for r in plan.configuration.references(link.address))
        and not any(_is_attached(link, peer) for peer in peers)
    )


def _is_attached(link: Resource, machine: Resource) -> bool:
    if link.type in LINKS:
        return link.change.old_value(LINKS[link.type][0]) in texts(machine.change.before)
    return machine.change.old_value("id") in texts(link.change.before)


def _state(resource: Resource) -> object:
    return resource.change.before or resource.change.after


def _values(state: object, attributes: Sequence[str]) -> list[str]:
    """Return the values of the named attributes at any depth, in the order of `attributes`."""
    named = [
        (names[-1], str(value))
        for path, value in leaves(state)
        if value and (names := [part for part in path if isinstance(part, str)])
        if set(names).isdisjoint(LABELS)
    ]
    return [value for attribute in attributes for name, value in named if name == attribute]


def _address(state: object) -> str:
    values = (value.partition("/")[0] for value in _values(state, ADDRESS_ATTRIBUTES))
    return next((v for v in values if is_ip(v) and not ip_address(v).is_loopback), "")

"""What a cluster loses with a machine: the settings that use its address, and its flags.

The plan and the gates apply the same functions. They return blockers that an operator can waive.
"""

from collections.abc import Collection, Iterable, Iterator

import msgspec

from pawl.core.model.endpoints import LOOPBACK
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.facts.destinations import Destinations, hosts_in
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, minor_of
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.kubeadm_manifests import KubeadmConfig, manual_flags


def vanishing(group: Group) -> list[Machine]:
    """Return the machines of a group whose successors do not take over their address."""
    is_lost = group.surges or group.changes_addresses
    return [m for m in group.machines if is_lost or not m.keeps_name]


def names_to_resolve(state: ClusterState, config: Config) -> set[str]:
    """Return the destinations through which clients and components reach the API and etcd."""
    urls = [config.api.endpoint]
    for host in state.hosts:
        urls += host.api_server_urls.values()
        urls += (
            f for f in host.component("kube-apiserver").flags if f.startswith("--etcd-servers")
        )
    return set(hosts_in(urls))


def address_blockers(
    state: ClusterState, config: Config, found: Destinations, machines: Collection[Machine]
) -> Iterator[Finding]:
    """Yield a finding for each setting that names one of the machines as a destination."""
    if not machines:
        return
    owners = {name: m.name for m in machines for name in _names_of(m, state, found)}
    for setting, hosts in (*_own_uses(state, config, found), *sorted(found.uses.items())):
        if used := sorted(hosts & owners.keys()):
            names = abbreviate(sorted({owners[host] for host in used}))
            message = f"points to {abbreviate(used)}, which disappears with the machine {names}."
            yield finding(Code.ADDRESS_IN_USE, setting, message)
    if found.unread:
        yield finding(
            Code.ADDRESS_IN_USE,
            "unread settings",
            f"may point to a machine that pawl deletes: {found.unread}",
            "Restore pawl's access to these objects.",
        )


def _names_of(machine: Machine | Host, state: ClusterState, found: Destinations) -> set[str]:
    """Return the addresses and names of a machine and of its node."""
    node = state.node_on(machine.name)
    others = (node.name, *found.node_addresses.get(node.name, ())) if node else ()
    return {name.lower() for name in (machine.address, *others)}


def _own_uses(
    state: ClusterState, config: Config, found: Destinations
) -> Iterator[tuple[str, frozenset[str]]]:
    """Yield the destinations in pawl.yaml, and in the settings of each host's components."""
    for section, value in msgspec.to_builtins(config).items():
        for key, item in value.items() if isinstance(value, dict) else [("", value)]:
            yield f"{section}{key and '.'}{key} in pawl.yaml", hosts_in(item)
    for host in state.hosts:
        own = {host.name, *LOOPBACK, *_names_of(host, state, found)}
        settings = [(f"kubeconfig of {name}", url) for name, url in host.api_server_urls.items()]
        for it in host.installed:
            settings += ((f"{flags.name_of(flag)} of {it.component}", flag) for flag in it.flags)
        for name, text in settings:
            # Each "#" of --etcd-servers-overrides starts another list of servers.
            for hosts in map(hosts_in, text.split("#")):
                # A list that includes its own host has a working entry as long as that host exists.
                if hosts.isdisjoint(own):
                    yield f"{name} on {host.name}", hosts


def flags_missing_from_kubeadm(
    old: Host, config: KubeadmConfig, kubernetes: str, etcd: str
) -> Iterator[Finding]:
    """Yield a finding for each flag of a machine that `kubeadm join` would not give its successor,
    which runs these versions."""
    for it in old.installed:
        version = (etcd or it.version) if it.component == "etcd" else kubernetes
        for name in manual_flags(it.component, _accepted(it, version), config):
            yield _lost(it, name, old, "kubeadm-config, which configures new machines,")


def flags_missing_from_successor(old: Host, new: Host, *, kubeadm: bool) -> Iterator[Finding]:
    """Yield a finding for each flag of a machine that another lacks, in whole or in part. With
    `kubeadm`, the flags that it generates may differ, because they depend on its version."""
    for it in old.installed:
        other = new.component(it.component)
        wanted = flags.without_flag(_accepted(it, other.version), flags.EMULATED_VERSION)
        if kubeadm:
            names = manual_flags(it.component, wanted, KubeadmConfig())
            wanted = tuple(flag for flag in wanted if flags.name_of(flag) in names)
        present = _entries(other.flags)
        present += [_on_any_host(entry, new) for entry in present]
        lost = (e for e in _entries(wanted) if {e, _on_any_host(e, old)}.isdisjoint(present))
        for name in dict.fromkeys(map(flags.name_of, lost)):
            yield _lost(it, name, old, f"the new machine {new.name}")


def _entries(given: Iterable[str]) -> list[str]:
    """Return the flags with one entry of a list in each, such as "--a=b" and "--a=c"."""
    pairs = (flag.split("=", 1) if "=" in flag else (flag, "true") for flag in given)
    return [f"{name}={entry}" for name, value in pairs for entry in value.split(",")]


def _on_any_host(entry: str, host: Host) -> str:
    """Return a flag with a placeholder for the host's own address and name."""
    name, _, value = entry.partition("=")
    for own in filter(None, (host.address, host.name)):
        value = value.replace(own, "HOST")
    return f"{name}={value}"


def _accepted(it: Installed, version: str) -> list[str]:
    """Return a component's flags without the flags and feature gates that a version rejects."""
    if (minor := minor_of(version)) is None:
        return list(it.flags)
    data, accepted = default_release_data(), []
    for flag in it.flags:
        if flags.name_of(flag) == "--feature-gates" and it.component != "etcd":
            for entry in _entries([flag]):
                gate = data.by_gate.get(entry.split("=")[1])
                added = gate.stages[0].minor if gate and gate.stages else ""
                if gate is None or _is_between(minor, added, gate.locked or gate.removed):
                    accepted.append(entry)
        else:
            row = data.by_flag.get((it.component, flags.name_of(flag).lstrip("-")))
            if row is None or _is_between(minor, row.added, row.removed):
                accepted.append(flag)
    return accepted


def _is_between(minor: Minor, first: str, end: str) -> bool:
    return (not first or Minor.parse(first) <= minor) and (not end or minor < Minor.parse(end))


def _lost(it: Installed, name: str, old: Host, successor: str) -> Finding:
    """Return the finding for a flag, without its value, which can be a secret."""
    message = f"is set on {old.name}, but {successor} lacks {name} or has another value."
    return finding(Code.FLAG_LOST, f"{it.component} {name}", message)

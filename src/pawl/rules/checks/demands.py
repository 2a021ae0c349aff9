"""What a minor on the way asks of the machines: container runtime, cgroups, kernel, providers.

The rows and their sources are the table `demands` of `pawl.compat.knowledge`. A demand without
which a component does not start refuses the plan; one that ends support only warns.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from pawl.compat.inuse.facts import HostUse, place
from pawl.compat.inuse.removed import gates
from pawl.compat.knowledge.rows import Demand, key
from pawl.model.facts.cluster import Node
from pawl.model.findings import Finding, finding
from pawl.model.version import Minor
from pawl.model.version_table import (
    CGROUP_V1_REJECTED_SINCE,
    CRI_V1_REQUIRED_SINCE,
    DOCKERSHIM_REMOVED,
)
from pawl.rules.checks.facts import Facts, check
from pawl.rules.checks.in_use import judged, target_minor

_RUNTIME = re.compile(r"^(?P<name>[\w-]+)(?:://| )v?(?P<version>\d+\.\d+(?:\.\d+)?)")


@check(U008="the container runtime is older than a minor on the way asks for")
def runtimes(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target or facts.evidence is None:
        return
    for node in _nodes(facts):
        match = _RUNTIME.match(node.runtime)
        if match is None:
            continue
        name, version = match["name"], _numbers(match["version"])
        subject = f"{name} {match['version']} on {node.name}"
        if name == "docker":
            # Newer kubelets reach Docker Engine through cri-dockerd.
            if _numbers(node.kubelet or "")[:2] < key(str(DOCKERSHIM_REMOVED)) <= key(target):
                yield finding(
                    "U008",
                    subject,
                    "is reached through dockershim, which 1.24 has removed: the kubelet does not "
                    "start.",
                    "Move the node to containerd or CRI-O first, or put cri-dockerd beside it.",
                    minor=str(DOCKERSHIM_REMOVED),
                    where=node.name,
                )
        elif (
            name == "containerd"
            and version < (1, 6)
            and Minor.parse(target) >= CRI_V1_REQUIRED_SINCE
        ):
            yield finding(
                "U008",
                subject,
                "speaks no CRI v1, without which a kubelet of 1.26 does not register its node.",
                "Upgrade containerd to 1.6 or newer first.",
                minor=str(CRI_V1_REQUIRED_SINCE),
                where=node.name,
            )
        elif unmet := _unmet(facts, name, version, node.kubelet or "", target):
            yield finding(
                "U008",
                subject,
                f"is older than {unmet.minor} is supported with ({unmet.value}: {unmet.demand}).",
                f"Upgrade it before or soon after; source: {unmet.source}.",
                minor=unmet.minor,
                where=node.name,
                warn=True,
            )


def _nodes(facts: Facts) -> Iterator[Node]:
    """Yield the nodes whose kubelet the plan takes to a new minor."""
    for node in facts.state.nodes if facts.touches_nodes else ():
        if facts.target.pool in ("", facts.state.pool_of(node)):
            yield node


def _unmet(
    facts: Facts, name: str, version: tuple[int, ...], kubelet: str, target: str
) -> Demand | None:
    """Return the requirement that the version fails, or None.

    That is the first one after the kubelet's own minor, else the newest of those that fail already.
    """
    rows = [
        row
        for row in sorted(facts.knowledge.demands, key=lambda r: key(r.minor))
        if row.on == name and key(row.minor) <= key(target) and not _meets(version, row.value)
    ]
    now = _numbers(kubelet)[:2]
    ahead = [row for row in rows if key(row.minor) > now]
    return ahead[0] if ahead else rows[-1] if rows else None


def _meets(version: tuple[int, ...], value: str) -> bool:
    """Return whether a version meets a requirement such as "2.2.0+, 1.7.28+".

    It must reach the floor of its own minor line, or be newer than all lines named.
    """
    floors = [_numbers(word.strip().rstrip("+")) for word in value.split(",")]
    own = [f for f in floors if f[:2] == version[:2]]
    return version >= own[0] if own else version[:2] > max(f[:2] for f in floors)


def _numbers(text: str) -> tuple[int, ...]:
    return tuple(int(n) for n in re.findall(r"\d{1,9}", text)[:3])


@check(U009="the kubelet will refuse cgroup v1")
def cgroups(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target or Minor.parse(target) < CGROUP_V1_REJECTED_SINCE:
        return
    for use, component in judged(facts):
        host = facts.state.host(use.host)
        if component != "kubelet" or host is None or host.cgroup_version != 1:
            continue
        allowed, where = _allows_v1(use)
        if allowed:
            yield finding(
                "U009",
                f"kubelet on {use.host}",
                "runs on cgroup v1, which is deprecated; failCgroupV1: false still lets it start.",
                "Move the node to cgroup v2 in one of the next upgrades.",
                where=where,
                warn=True,
            )
        else:
            yield finding(
                "U009",
                f"kubelet on {use.host}",
                f"runs on cgroup v1, which a kubelet of {CGROUP_V1_REJECTED_SINCE} refuses by "
                "default.",
                "Boot the host with cgroup v2, or set failCgroupV1: false in its configuration.",
                minor=str(CGROUP_V1_REJECTED_SINCE),
                where=where,
            )


def _allows_v1(use: HostUse) -> tuple[bool, str]:
    """Return whether the kubelet accepts cgroup v1 (failCgroupV1: false), and where that is set.

    The flag overrides the files, and a later file overrides an earlier one.
    """
    allowed, where = False, use.host
    for document in use.config("kubelet"):
        where = place(use.host, document.path, document.line) if where == use.host else where
        if said := document.setting("failCgroupV1"):
            allowed = said.value.lower() == "false"
            where = place(use.host, document.path, said.line)
    for flag in use.of("kubelet"):
        if flag.name == "fail-cgroupv1":
            allowed = flag.value.lower() == "false"
            where = place(use.host, flag.path, flag.line)
    return allowed, where


@check(U010="the kernel is older than a feature in use asks for")
def kernels(facts: Facts) -> Iterator[Finding]:
    """Find kernels older than a feature needs that is switched on."""
    target = target_minor(facts)
    if not target:
        return
    for use, component in judged(facts):
        host = facts.state.host(use.host)
        kernel = _numbers(host.kernel)[:2] if host else ()
        if not kernel:
            continue
        for row in facts.knowledge.demands:
            if row.on != "kernel" or key(row.minor) > key(target) or kernel >= _numbers(row.value):
                continue
            if where := _wants(use, component, row.demand):
                yield finding(
                    "U010",
                    f"kernel {host.kernel if host else ''} on {use.host}",
                    f"is older than {row.value}, which {component} wants for what is switched on "
                    f"({row.demand}).",
                    "Upgrade the kernel, or switch the feature off.",
                    minor=row.minor,
                    where=where,
                    warn=True,
                )


def _wants(use: HostUse, component: str, demand: str) -> str:
    """Return where a feature that needs a newer kernel is switched on; "" if it is off."""
    if demand == "nftables kube proxy" and component == "kube-proxy":
        for flag in use.of(component):
            if flag.name == "proxy-mode" and flag.value == "nftables":
                return place(use.host, flag.path, flag.line)
        for document in use.config(component):
            mode = document.setting("mode")
            if mode and mode.value == "nftables":
                return place(use.host, document.path, mode.line)
    if demand == "Memory QoS min" and component == "kubelet":
        return next((g.where for g in gates(use, component) if g.name == "MemoryQoS" and g.on), "")
    return ""


@check(U011="a flag in use names a cloud provider that is removed on the way")
def providers(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target:
        return
    gone = {
        row.name: row
        for row in facts.knowledge.in_tree
        if row.what == "cloud provider" and key(row.removed) <= key(target)
    }
    for use, component in judged(facts):
        for flag in use.of(component):
            row = gone.get(flag.value) if flag.name == "cloud-provider" else None
            if row is not None:
                yield finding(
                    "U011",
                    f"{component} on {use.host}",
                    f"--cloud-provider={row.name} names an in-tree provider that {row.removed} has "
                    "removed: the component does not start.",
                    "Move to the external cloud controller (--cloud-provider=external) first.",
                    minor=row.removed,
                    where=place(use.host, flag.path, flag.line),
                )

"""Checks that the hosts meet the target version's requirements for the container runtime, cgroups,
kernel and cloud provider.

The requirements and their sources are in the `requirements` table of `pawl.core.release_data`. An
unmet requirement is a blocker if a component would not start, and a warning if it only ends
support.
"""

import re
from collections.abc import Iterator

from pawl.core.model.facts.cluster import Node
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Code, Finding, Location, Subject, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor
from pawl.core.model.version_table import (
    CGROUP_V1_REJECTED_SINCE,
    CRI_V1_REQUIRED_SINCE,
    DOCKERSHIM_REMOVED,
    IPVS_DEPRECATED_SINCE,
    MIN_KERNELS,
    PROXY_MODE_EXPECTED_SINCE,
)
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.preflight.checks.in_use import target_minor, upgraded_components
from pawl.core.release_data.rows import VersionRequirement, minor_sort_key
from pawl.core.rules.container_runtime import with_planned_runtimes
from pawl.core.rules.removed import gates

_RUNTIME = re.compile(r"^(?P<name>[\w-]+)(?:://| )v?(?P<version>\d+\.\d+(?:\.\d+)?)")


@check(Exempt.NEW_VERSION)
def runtimes(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target or facts.evidence is None:
        return
    for node in _nodes(facts):
        match = _RUNTIME.match(node.runtime)
        if match is None:
            continue
        name, version = match["name"], _numbers(match["version"])
        subject = Subject(name, match["version"], host=node.name)
        if name == "docker":
            # Newer kubelets reach Docker Engine through cri-dockerd.
            if (
                _numbers(node.kubelet or "")[:2]
                < minor_sort_key(str(DOCKERSHIM_REMOVED))
                <= minor_sort_key(target)
            ):
                yield finding(
                    Code.RUNTIME_TOO_OLD,
                    subject,
                    "uses dockershim, which was removed in 1.24, so the kubelet would not start.",
                    minor=str(DOCKERSHIM_REMOVED),
                    where=Location(node.name),
                )
        elif (
            name == "containerd"
            and version < (1, 6)
            and Minor.parse(target) >= CRI_V1_REQUIRED_SINCE
        ):
            yield finding(
                Code.RUNTIME_TOO_OLD,
                subject,
                "does not support CRI v1, which a 1.26 kubelet needs to register its node.",
                _containerd_remedy(facts, target),
                minor=str(CRI_V1_REQUIRED_SINCE),
                where=Location(node.name),
            )
        elif unmet := _unmet(facts, name, version, node.kubelet or "", target):
            yield finding(
                Code.RUNTIME_TOO_OLD,
                subject,
                f"is older than Kubernetes {unmet.minor} supports "
                f"({unmet.value}: {unmet.requirement}).",
                f"{_containerd_remedy(facts, target)} See {unmet.source}.",
                minor=unmet.minor,
                where=Location(node.name),
                warn=True,
            )


def _containerd_remedy(facts: Facts, target: str) -> str:
    """Suggest the containerd versions that meet the requirements of every hop to `target`."""
    values = ["1.6+", *(row.value for row in _requirements(facts, "containerd", target))]
    floors = sorted({word.strip() for value in values for word in value.split(",")}, key=_numbers)
    versions = ", ".join(f for f in floors if all(_meets(_numbers(f), value) for value in values))
    return f"Plan with `--containerd VERSION` ({versions}) to upgrade it in the same drain."


def _requirements(facts: Facts, name: str, target: str) -> list[VersionRequirement]:
    """Return the requirements for a runtime or the kernel up to minor `target`, oldest first."""
    rows = sorted(facts.release_data.requirements, key=lambda row: minor_sort_key(row.minor))
    return [r for r in rows if r.on == name and minor_sort_key(r.minor) <= minor_sort_key(target)]


def _nodes(facts: Facts) -> Iterator[Node]:
    """Yield the nodes whose kubelet the plan upgrades, with the runtime that it will use."""
    nodes = with_planned_runtimes(facts.state, facts.target).nodes
    for node in nodes if facts.touches_nodes else ():
        if facts.target.selects_node(node, facts.state):
            yield node


def _unmet(
    facts: Facts, name: str, version: tuple[int, ...], kubelet: str, target: str
) -> VersionRequirement | None:
    """Return a version requirement that the node's container runtime does not meet, or None if it
    meets all of them.

    Prefer the first requirement introduced after the kubelet's current minor version. Otherwise
    return the newest requirement that is already unmet.
    """
    rows = [row for row in _requirements(facts, name, target) if not _meets(version, row.value)]
    current = _numbers(kubelet)[:2]
    ahead = [row for row in rows if minor_sort_key(row.minor) > current]
    return ahead[0] if ahead else rows[-1] if rows else None


def _meets(version: tuple[int, ...], value: str) -> bool:
    """Return whether a version meets a requirement such as "2.2.0+, 1.7.28+".

    The version must reach the minimum listed for its own minor version, or be newer than all listed
    minor versions.
    """
    floors = [_numbers(word.strip().rstrip("+")) for word in value.split(",")]
    same_minor = [f for f in floors if f[:2] == version[:2]]
    return version >= same_minor[0] if same_minor else version[:2] > max(f[:2] for f in floors)


def _numbers(text: str) -> tuple[int, ...]:
    return tuple(int(n) for n in re.findall(r"\d{1,9}", text)[:3])


@check(Exempt.NEW_VERSION)
def cgroups(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target or Minor.parse(target) < CGROUP_V1_REJECTED_SINCE:
        return
    for use, component in upgraded_components(facts):
        host = facts.state.host(use.host)
        if component != "kubelet" or host is None or host.cgroup_version != 1:
            continue
        allowed, where = _allows_v1(use)
        if allowed:
            yield finding(
                Code.CGROUP_V1,
                Subject("kubelet", host=use.host),
                "runs on the deprecated cgroup v1, which failCgroupV1: false still allows.",
                where=where,
                warn=True,
            )
        else:
            yield finding(
                Code.CGROUP_V1,
                Subject("kubelet", host=use.host),
                f"runs on cgroup v1, which a {CGROUP_V1_REJECTED_SINCE} kubelet rejects by "
                "default.",
                "Boot the host with cgroup v2, or set failCgroupV1: false in its configuration.",
                minor=str(CGROUP_V1_REJECTED_SINCE),
                where=where,
            )


def _allows_v1(use: HostUse) -> tuple[bool, Location]:
    """Return whether the kubelet accepts cgroup v1 (failCgroupV1: false), and where that is set.

    The flag overrides the files, and a later file overrides an earlier one.
    """
    allowed, where = False, Location(use.host)
    for document in use.config("kubelet"):
        where = Location(use.host, document.path, document.line) if not where.path else where
        if setting := document.setting("failCgroupV1"):
            allowed = parse_bool(setting.value) is False
            where = Location(use.host, document.path, setting.line)
    for flag in use.of("kubelet"):
        if flag.name == "fail-cgroupv1":
            allowed = parse_bool(flag.value) is False
            where = Location(use.host, flag.path, flag.line)
    return allowed, where


@check(Exempt.NEW_VERSION)
def kernels(facts: Facts) -> Iterator[Finding]:
    """Report kernels that are older than an enabled Kubernetes feature requires."""
    target = target_minor(facts)
    if not target:
        return
    uses = [(use.host, use, component) for use, component in upgraded_components(facts)]
    uses += [(n.host, use, "kube-proxy") for use in _proxy_daemons(facts) for n in _nodes(facts)]
    for name, use, component in uses:
        host = facts.state.host(name)
        kernel = _numbers(host.kernel)[:2] if host else ()
        if not kernel:
            continue
        for row in _requirements(facts, "kernel", target):
            if kernel >= _numbers(row.value):
                continue
            if where := _enabled_at(use, component, row.requirement):
                yield finding(
                    Code.KERNEL_TOO_OLD,
                    Subject("kernel", host.kernel if host else "", host=name),
                    f"is older than {row.value}, which {component} requires for an enabled feature "
                    f"({row.requirement}).",
                    "Upgrade the kernel, or disable the feature.",
                    minor=row.minor,
                    where=where,
                )


def _enabled_at(use: HostUse, component: str, requirement: str) -> Location | None:
    """Return the location of the setting that enables a Kubernetes feature with a minimum kernel
    version, or None if the feature is disabled."""
    if requirement == "nftables kube proxy" and component == "kube-proxy":
        mode = use.proxy_mode()
        if mode and mode.value == "nftables":
            return Location(use.host, mode.path, mode.line)
    if requirement == "Memory QoS min" and component == "kubelet":
        return next(
            (g.where for g in gates(use, component) if g.name == "MemoryQoS" and g.on), None
        )
    return None


@check(Exempt.NEW_VERSION)
def unsupported_kernels(facts: Facts) -> Iterator[Finding]:
    """Report each kernel release once."""
    target = target_minor(facts)
    limits = [minor for minor in MIN_KERNELS if target and minor <= Minor.parse(target)]
    nodes: dict[str, list[str]] = {}
    for node in _nodes(facts) if limits else ():
        if () < _numbers(node.kernel) < _numbers(MIN_KERNELS[limits[-1]]):
            nodes.setdefault(node.kernel, []).append(node.name)
    for kernel, names in sorted(nodes.items()):
        yield finding(
            Code.KERNEL_TOO_OLD,
            Subject("kernel", kernel),
            f"on {abbreviate(names)} is older than {MIN_KERNELS[limits[-1]]}, the oldest kernel "
            f"that kubeadm {target} supports.",
            minor=str(limits[-1]),
            where=Location(names[0]),
        )


def _proxy_daemons(facts: Facts) -> tuple[HostUse, ...]:
    return facts.evidence.proxies if facts.evidence and facts.touches_nodes else ()


@check(Exempt.NEW_VERSION)
def proxy_modes(facts: Facts) -> Iterator[Finding]:
    problems = {
        "ipvs": (IPVS_DEPRECATED_SINCE, "uses the deprecated IPVS mode, which 1.40 is to disable."),
        "": (PROXY_MODE_EXPECTED_SINCE, "sets no mode, and 1.40 is to make nftables the default."),
    }
    target = target_minor(facts)
    on_hosts = (use for use, component in upgraded_components(facts) if component == "kube-proxy")
    for use in (*on_hosts, *_proxy_daemons(facts)) if target else ():
        if (mode := use.proxy_mode()) is None or mode.value not in problems:
            continue
        since, message = problems[mode.value]
        if Minor.parse(target) >= since:
            yield finding(
                Code.PROXY_MODE,
                Subject("kube-proxy", host=use.host),
                message,
                minor=str(since),
                where=Location(use.host, mode.path, mode.line),
            )


@check(Exempt.NEW_VERSION)
def providers(facts: Facts) -> Iterator[Finding]:
    target = target_minor(facts)
    if not target:
        return
    removed = {
        row.name: row
        for row in facts.release_data.in_tree
        if row.what == "cloud provider" and minor_sort_key(row.removed) <= minor_sort_key(target)
    }
    for use, component in upgraded_components(facts):
        for flag in use.of(component):
            row = removed.get(flag.value) if flag.name == "cloud-provider" else None
            if row is not None:
                yield finding(
                    Code.PROVIDER_REMOVED,
                    Subject(component, host=use.host),
                    f"--cloud-provider={row.name} is an in-tree provider that was removed in "
                    f"{row.removed}, so the component would not start.",
                    minor=row.removed,
                    where=Location(use.host, flag.path, flag.line),
                )

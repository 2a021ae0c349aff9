"""Checks of the hosts: reachability, disk space, clocks, and installed binaries."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.binaries import HostComponent, approved_checksums, installed_checksums
from pawl.core.model.commands import suggestion
from pawl.core.model.facts import epochs
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import interrupted

FREE_DISK_PER_ETCD_DATABASE = 3.0
"""Free disk space that an etcd member needs for snapshots, as a multiple of its database size."""
_AFTER_STAGING = 0.5
"""The fraction of the required free space that is enough once an upgrade has staged binaries."""
_REBOOT_DAEMON = re.compile(r"\bkured\b|linux-update-agent")
"""Matches the DaemonSets of kured and of Flatcar's update operator."""


@check(Exempt.SYMPTOM)
def complete(facts: Facts) -> Iterator[Finding]:
    """Report data sources that could not be read, because a plan needs the complete state."""
    for u in interrupted.unexplained(facts.state, facts.target):
        if u.cause == "etcd-auth":
            continue  # E041 reports it
        yield finding(
            Code.STATE_UNREAD, Subject(*u.source.rsplit(" ", 1)), f"could not be read: {u.why}"
        )


@check(Exempt.SYMPTOM)
def reachable(facts: Facts) -> Iterator[Finding]:
    for host in facts.state.hosts:
        if not host.ssh_failed:
            continue
        m = facts.state.member(host.name)
        if m is not None and interrupted.is_member_interrupted(m, facts.state, facts.target):
            continue
        a = facts.state.api_server(host.name)
        if a is not None and interrupted.is_server_interrupted(a, facts.state):
            continue
        causes = [u.cause for u in facts.state.unread if u.source == f"host {host.name}"]
        if "inspection" in causes:
            continue  # SSH works, and H001 reports the actual cause
        yield finding(
            Code.HOST_UNREACHABLE,
            Subject("host", host.name),
            f"does not respond over SSH at {host.address}.",
        )


@check()
def disks(facts: Facts) -> Iterator[Finding]:
    """Report disks with too little space for the new binaries, or for copies of etcd's database."""
    return _full_disks(facts, 1.0 if facts.kind == "upgrade" else _AFTER_STAGING)


def _full_disks(facts: Facts, fraction: float) -> Iterator[Finding]:
    """Report disks with less than `fraction` of the free space that a plan requires."""
    for host in facts.state.hosts:
        m = facts.state.member(host.name)
        settings = host.component("etcd").etcd_settings
        database = f"{settings.snap_dir or facts.config.etcd_data_dir}/"
        parents = [path for path in host.disk_free if database.startswith(f"{path.rstrip('/')}/")]
        database_disk = max(parents, key=len, default=None)
        for path, free in sorted(host.disk_free.items()):
            need = int(fraction * facts.config.policy.limits.disk_free_bytes)
            if m is not None and path == database_disk:
                need = max(need, int(fraction * FREE_DISK_PER_ETCD_DATABASE * m.db_size))
            if free < need:
                yield finding(
                    Code.DISK_FULL,
                    f"disk {path} on {host.name}",
                    f"has {free / 1e9:.1f} GB free; {need / 1e9:.1f} GB are needed.",
                )


def disk_blockers(
    host: Host, state: ClusterState, target: Target, config: Config
) -> tuple[Finding, ...]:
    """Return the disks of a host that are too full to restart a component during a run."""
    facts = Facts(state=replace(state, hosts=(host,)), target=target, config=config)
    return tuple(_full_disks(facts, _AFTER_STAGING))


@check()
def clocks(facts: Facts) -> Iterator[Finding]:
    """Report hosts with clock skew, which affects the expiry of Leases and certificates."""
    limit = facts.config.policy.limits.clock_offset
    for host in facts.state.hosts:
        if not host.reachable:
            continue
        if host.clock_offset is None:
            message, remedy = "did not report its time.", "Check its clock, and plan again."
            yield finding(Code.CLOCK_OFFSET, f"host {host.name}", message, remedy, warn=True)
        elif abs(host.clock_offset) > limit:
            yield finding(
                Code.CLOCK_OFFSET,
                f"host {host.name}",
                f"has a clock offset of {host.clock_offset:+.1f} s (limit {limit:.1f} s).",
            )


def automatic_reboots(state: ClusterState) -> dict[str, Finding]:
    """Return the hosts that another program may reboot, each with the blocker that applies while
    its reboot is pending."""
    daemons = {
        node: f"the DaemonSet {w.namespace}/{w.name}"
        for w in state.workloads
        if w.kind == "DaemonSet" and _REBOOT_DAEMON.search(w.name)
        for node in w.nodes
    }
    daemons |= {n.host: daemons[n.name] for n in state.nodes if n.name in daemons}
    return {
        host.name: finding(
            Code.REBOOT_PENDING,
            f"host {host.name}",
            f"has a pending reboot, which {daemon} can start while pawl has stopped another host.",
        )
        for host in state.hosts
        if (daemon := "its automatic updates" if host.reboots_itself else daemons.get(host.name))
    }


@check(Exempt.CAN_WAIT)
def reboots(facts: Facts) -> Iterator[Finding]:
    """Report pending reboots. They block the plan if another program may perform them."""
    blockers = automatic_reboots(facts.state)
    for host in (h for h in facts.state.hosts if h.awaits_reboot):
        subject = f"host {host.name}"
        if host.name in blockers:
            yield blockers[host.name]
        elif (facts.target.reboot or facts.config.policy.reboot) == "never":
            remedy = "To reboot it during the run, add `--reboot if-required`."
            yield finding(Code.REBOOT_PENDING, subject, "has a pending reboot.", remedy, warn=True)


@check(Exempt.SYMPTOM)
def selected_versions(facts: Facts) -> Iterator[Finding]:
    """Report components whose installed version differs from the running version."""
    state = facts.state
    running: list[tuple[str, str, str]] = [
        ("etcd", m.host, m.version) for m in state.members if m.version
    ]
    running += [("kube-apiserver", a.host, a.version) for a in state.api_servers if a.version]
    running += [(c.component, c.host, c.version) for c in state.controllers if c.version]
    running += [("kubelet", n.host or n.name, n.kubelet) for n in state.nodes if n.kubelet]
    for component, name, version in running:
        chosen = state.installed(name, component).selected_version
        if chosen and chosen != version:
            yield finding(
                Code.UNEXPECTED_BINARY,
                f"{component} on {name}",
                f"runs {version}, but would start as {chosen}.",
            )


@check()
def fences(facts: Facts) -> Iterator[Finding]:
    """Report hosts whose stored fencing epoch is implausibly high, which makes them reject commands
    from every pawl process."""
    reached = [h for h in facts.state.hosts if h.reachable or h.epoch]
    highest = epochs.highest(0, [h.epoch for h in reached])
    for host in reached:
        if epochs.is_implausible(host.epoch, highest):
            yield finding(
                Code.EPOCH_INVALID,
                f"host {host.name}",
                f"has the fencing epoch {host.epoch}, but the other hosts have at most {highest}.",
                suggestion(
                    t"If no other pawl process is working on this cluster, run `rm "
                    t"{facts.config.layout.epoch_file}` on the host."
                ),
            )


@check(Exempt.LATER_ROLLBACK)
def running_binaries(facts: Facts) -> Iterator[Finding]:
    """Report running binaries whose checksum differs from the file on disk or from the release.

    A rollback needs the running binary on disk, and a release must be identical on all hosts.
    """
    for host in facts.state.hosts:
        for current in host.installed:
            component, version, running = current.component, current.version, current.binary_sha256
            install = HostComponent(host=host.name, component=component, version=version)
            expected = approved_checksums(facts.binaries, install).get(component, "")
            if not running or running == expected:
                continue
            subject = f"{component} on {host.name}"
            if installed_checksums(facts.binaries, install):
                yield finding(
                    Code.UNEXPECTED_BINARY,
                    subject,
                    f"reports version {version}, but its SHA-256 is {running[:12]}…, while the "
                    f"release that this plan installs has {expected[:12]}…",
                    "Find out where this build came from. The plan does not replace it.",
                )
            else:
                yield finding(
                    Code.BINARY_NOT_ON_DISK,
                    subject,
                    f"runs a binary (SHA-256 {running[:12]}…) that differs from the {version} "
                    f"binary on disk ({expected[:12] or 'none'}), so pawl could not roll back to "
                    "it.",
                )


@check(Exempt.SYMPTOM)
def failed(facts: Facts) -> Iterator[Finding]:
    for host in facts.state.hosts:
        for component in host.installed:
            # containerd may be unused. If it is the node's runtime, the node is not Ready.
            is_needed = component.selected_version and component.component != CONTAINERD
            if is_needed and component.state == "failed":
                yield finding(
                    Code.COMPONENT_FAILED,
                    Subject(component.component, host=host.name),
                    "has failed.",
                    f"Check {component.log_hint} on the host, and start the component.",
                )

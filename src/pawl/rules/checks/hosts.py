"""Risks of the machines below: what was not read, disks, clocks, links."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.model.binaries import Place, approved, installed
from pawl.model.facts import epochs
from pawl.model.facts.cluster import INSPECTION_FAILED, NOT_ROOT, ClusterState, Host
from pawl.model.findings import Finding, finding
from pawl.model.plan import Target
from pawl.model.settings.config import Config
from pawl.rules import interrupted
from pawl.rules.checks.facts import Facts, check


@check(H001="something could not be read")
def complete(facts: Facts) -> Iterator[Finding]:
    """Find sources that could not be read: no plan is made on incomplete facts."""
    for u in interrupted.unexplained(facts.state, facts.target):
        yield finding(
            "H001",
            u.source,
            f"could not be read: {u.why}",
            "Fix that, until `pawl status` is complete.",
        )


@check(H016="something else replaces machines")
def replaced(facts: Facts) -> Iterator[Finding]:
    if by := facts.state.replaced_by:
        remedy = "Let that end, or cancel it."
        yield finding("H016", "machines", f"are being replaced by {by}.", remedy)


@check(H002="a host cannot be reached")
def reachable(facts: Facts) -> Iterator[Finding]:
    for host in facts.state.hosts:
        if host.reachable:
            continue
        m = facts.state.member(host.name)
        if m is not None and interrupted.member(m, facts.state, facts.target):
            continue
        a = facts.state.api_server(host.name)
        if a is not None and interrupted.server(a, facts.state):
            continue
        causes = [u.why for u in facts.state.unread if u.source == f"host {host.name}"]
        if any(INSPECTION_FAILED in why or NOT_ROOT in why for why in causes):
            continue  # SSH works, and H001 reports the actual cause
        yield finding(
            "H002",
            f"host {host.name}",
            f"does not answer over SSH at {host.address}.",
            "Check that it is up, and the user, key and known_hosts in pawl.yaml.",
        )


@check(H004="a disk is too full")
def disks(facts: Facts) -> Iterator[Finding]:
    """Find disks without room for the new binaries, or for etcd's database and its copies."""
    limits = facts.config.policy.limits
    for host in facts.state.hosts:
        m = facts.state.member(host.name)
        settings = host.of("etcd").etcd_settings
        database = f"{settings.snap_dir or facts.config.etcd.data_dir}/"
        parents = [path for path in host.disk_free if database.startswith(f"{path.rstrip('/')}/")]
        database_disk = max(parents, key=len, default=None)
        for path, free in sorted(host.disk_free.items()):
            need = limits.disk_free_bytes
            if m is not None and path == database_disk:
                need = max(need, int(limits.disk_free_ratio_of_db * m.db_size))
            if free < need:
                yield finding(
                    "H004",
                    f"disk {path} on {host.name}",
                    f"has {free / 1e9:.1f} GB free; {need / 1e9:.1f} GB are needed.",
                    "Make room: old versions under the layout's root, logs, unused images.",
                )


def disk_blockers(
    host: Host, state: ClusterState, target: Target, config: Config
) -> tuple[Finding, ...]:
    """Return the disks of a host that are too full to restart a component during a run.

    Half of the space required at plan time is enough, because pawl has staged binaries since.
    """
    limits = replace(
        config.policy.limits,
        disk_free_bytes=config.policy.limits.disk_free_bytes // 2,
        disk_free_ratio_of_db=config.policy.limits.disk_free_ratio_of_db / 2,
    )
    facts = Facts(
        state=replace(state, hosts=(host,)),
        target=target,
        config=replace(config, policy=replace(config.policy, limits=limits)),
    )
    return tuple(disks(facts))


@check(H005="a clock is wrong", H006="a clock was not read")
def clocks(facts: Facts) -> Iterator[Finding]:
    """Find hosts whose clock is off; Leases and certificates are judged by that clock."""
    limit = facts.config.policy.limits.clock_offset
    for host in facts.state.hosts:
        if not host.reachable:
            continue
        if host.clock_offset is None:
            yield finding(
                "H006",
                f"host {host.name}",
                "did not tell its clock.",
                "Read it again; leases depend on it.",
                warn=True,
            )
        elif abs(host.clock_offset) > limit:
            yield finding(
                "H005",
                f"host {host.name}",
                f"is {host.clock_offset:+.1f} s off (limit {limit:.1f} s).",
                "Set up time synchronisation (chrony or systemd-timesyncd) first.",
            )


@check(H015="a host waits for a reboot")
def reboots(facts: Facts) -> Iterator[Finding]:
    for host in facts.state.hosts:
        if host.awaits_reboot:
            yield finding(
                "H015",
                f"host {host.name}",
                "waits for a reboot: whoever sees to that, such as kured or unattended-upgrades, "
                "may take it away while pawl works on another one.",
                "Reboot it first, or hold that back until the run is over.",
                warn=True,
            )


@check(H007="a component would come back as another version")
def links(facts: Facts) -> Iterator[Finding]:
    """Find components that would start as another version than the one that runs."""
    state = facts.state
    running: list[tuple[str, str, str]] = [
        ("etcd", m.host, m.version) for m in state.members if m.version
    ]
    running += [("kube-apiserver", a.host, a.version) for a in state.api_servers if a.version]
    running += [(c.component, c.host, c.version) for c in state.controllers if c.version]
    running += [("kubelet", n.host or n.name, n.kubelet) for n in state.nodes if n.kubelet]
    for component, name, version in running:
        chosen = state.installed(name, component).chosen
        if chosen and chosen != version:
            yield finding(
                "H007",
                f"{component} on {name}",
                f"runs {version}, but would start as {chosen}.",
                "Somebody switched it without a restart, or a step was interrupted; the plan "
                "brings both to the target.",
                warn=True,
            )


@check(H010="a host keeps an epoch that no pawl process has had")
def fences(facts: Facts) -> Iterator[Finding]:
    """Find hosts that hold an impossible epoch and so refuse every pawl process."""
    reached = [h for h in facts.state.hosts if h.reachable]
    highest = epochs.highest(0, [h.epoch for h in reached])
    for host in reached:
        if epochs.beyond(host.epoch, highest):
            yield finding(
                "H010",
                f"host {host.name}",
                f"keeps the epoch {host.epoch}, and the others {highest} at most.",
                f"If no other pawl works on this cluster: rm {facts.config.layout.epoch} there.",
                warn=True,
            )


@check(H011="a program runs that is not on the disk any more", H012="a program is another build")
def programs(facts: Facts) -> Iterator[Finding]:
    """Find running programs whose bytes differ from the file on disk or from the release.

    What runs must be on disk to go back to, and a release must be the same everywhere.
    """
    for host in facts.state.hosts:
        for it in host.installed:
            component, version, runs = it.component, it.version, it.program
            place = Place(host=host.name, component=component, version=version)
            lies = approved(facts.binaries, place).get(component, "")
            if not runs or runs == lies:
                continue
            subject = f"{component} on {host.name}"
            if installed(facts.binaries, place):
                yield finding(
                    "H012",
                    subject,
                    f"says that it is {version}, but its SHA-256 is {runs[:12]}…, and that of the "
                    f"release which this plan installs is {lies[:12]}…",
                    "Find out who has built it; the plan leaves it as it is.",
                    warn=True,
                )
            else:
                yield finding(
                    "H011",
                    subject,
                    f"runs a program (SHA-256 {runs[:12]}…) that is not the {version} on its disk "
                    f"({lies[:12] or 'none'}): there would be nothing to go back to.",
                    "Put the running program back (copy it from /proc/PID/exe), or restart it on "
                    "the file that is there. A unit must start the program itself, or `exec` it.",
                )


@check(H009="a component has failed")
def failed(facts: Facts) -> Iterator[Finding]:
    for host in facts.state.hosts:
        for it in host.installed:
            if it.chosen and it.state == "failed":
                yield finding(
                    "H009",
                    f"{it.component} on {host.name}",
                    "has failed.",
                    f"Look at {it.log_hint} there, and start it.",
                )

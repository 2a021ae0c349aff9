"""Risks of etcd: what must be well before a member may stop, and what a target binary refuses."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.model.facts import etcd_flags, flags
from pawl.model.facts.cluster import EtcdMember, Installed
from pawl.model.facts.etcd_settings import Setting, Source
from pawl.model.findings import Finding, finding
from pawl.model.integers import parse_int
from pawl.model.version import Version, minor_of
from pawl.rules import etcd, interrupted, quorum
from pawl.rules.checks.facts import Facts, check

DEFAULT_QUOTA = 2 * 1024**3
"""etcd's `--quota-backend-bytes` when it is 0 or absent (etcd docs, system limits); less than
0 is no quota (etcd, server/storage/quota.go)."""


def _version(member: EtcdMember) -> Version | None:
    return Version.parse(member.version) if member.version else None


def _on(member: EtcdMember) -> str:
    return f"etcd member {member.name}"


@check(
    E001="an etcd member is down",
    E002="an etcd member's version is not known",
    E019="an etcd member was left stopped by an interrupted step",
)
def members_up(facts: Facts) -> Iterator[Finding]:
    """Find etcd members that are unhealthy; every plan needs all of them, as each step writes."""
    for m in facts.state.members:
        if m.learner:
            continue
        if interrupted.member(m, facts.state, facts.target):
            yield finding(
                "E019",
                _on(m),
                "is stopped in the middle of an upgrade.",
                "Nothing to do: the plan finishes it first.",
                warn=True,
            )
        elif not m.healthy:
            yield finding(
                "E001",
                _on(m),
                "does not answer a linearizable read.",
                f"Look at {facts.state.installed(m.host, 'etcd').log_hint} on {m.host} and bring "
                "it back first.",
            )
        elif m.version is None:
            yield finding(
                "E002",
                _on(m),
                "is healthy, but its version could not be read.",
                f"Check that {m.client_url} answers with the configured certificate.",
            )


@check(E003="an etcd alarm is raised", E004="an etcd learner is left over")
def clean(facts: Facts) -> Iterator[Finding]:
    """Find etcd alarms and learners.

    With NOSPACE no member ever becomes healthy, so no wait would end; CORRUPT is worse.
    """
    for m in facts.state.members:
        for alarm in m.alarms:
            remedy = (
                "Compact, defragment each member, then `etcdctl alarm disarm`."
                if alarm.upper() == "NOSPACE"
                else "Compare HashKV of all members and rebuild the one that differs."
            )
            yield finding("E003", _on(m), f"has raised the alarm {alarm}.", remedy)
        if m.learner:
            yield finding(
                "E004",
                _on(m),
                "is a learner.",
                "Promote it, or remove it with `etcdctl member remove`; learners block the next "
                "membership change.",
            )


@check(E005="etcd members disagree about the leader", E015="etcd members are of two clusters")
def agreed(facts: Facts) -> Iterator[Finding]:
    voters = [m for m in facts.state.voters if m.healthy]
    if not voters:
        return
    leaders = [m.name for m in voters if m.leader]
    terms = {m.term for m in voters if m.term}
    if len(leaders) != 1 or len(terms) > 1:
        yield finding(
            "E005",
            "etcd",
            f"leader {', '.join(leaders) or 'none'}, terms {sorted(terms)}.",
            "An election is going on or the network is split: wait, then look again.",
        )
    clusters = sorted({m.cluster_id for m in voters if m.cluster_id})
    if len(clusters) > 1:
        yield finding(
            "E015",
            "etcd",
            f"members report the cluster ids {', '.join(clusters)}.",
            "pawl.yaml names endpoints of different clusters: correct it.",
        )


@check(E006="an etcd member lags behind")
def caught_up(facts: Facts) -> Iterator[Finding]:
    """Find members that lag behind the leader (etcd#6019): they do not help while one is away."""
    ahead = max((m.raft_index for m in facts.state.voters), default=0)
    limit = facts.config.policy.limits.etcd_lag_entries
    for m in facts.state.voters:
        if m.healthy and ahead - m.applied_index > limit:
            yield finding(
                "E006",
                _on(m),
                f"has applied {ahead - m.applied_index} entries less than the leader has "
                f"(limit {limit}).",
                "Wait until it has caught up; if it does not, look at its disk.",
            )


@check(E007="an etcd database is near its quota")
def quota(facts: Facts) -> Iterator[Finding]:
    ratio = facts.config.policy.limits.etcd_quota_ratio
    for m in facts.state.members:
        settings = facts.state.installed(m.host, "etcd").etcd_settings
        limit = parse_int(settings.value("--quota-backend-bytes")) or DEFAULT_QUOTA
        if settings.error is None and m.db_size > ratio * limit > 0:
            yield finding(
                "E007",
                _on(m),
                f"uses {m.db_size / 1e6:.0f} MB of {limit / 1e6:.0f} MB "
                f"(limit {ratio:.0%}); {m.db_in_use / 1e6:.0f} MB are in use.",
                "Compact and defragment, one member at a time, or raise --quota-backend-bytes.",
            )


@check(
    E008="etcd has two members",
    E009="etcd has a single member",
    E018="etcd has an even number of members",
)
def size(facts: Facts) -> Iterator[Finding]:
    voters = len(facts.state.voters)
    static = any(facts.state.installed(m.host, "etcd").pod for m in facts.state.voters)
    if voters == 2 and (facts.touches_etcd or (static and facts.touches_nodes)):
        yield finding(
            "E008",
            "etcd",
            "has two members and needs both for quorum. The Kubernetes API is down while either "
            "member restarts; workloads keep running.",
            "Announce the downtime, or add a third member first to avoid it.",
            warn=True,
        )
    elif not facts.touches_etcd:
        return
    elif voters == 1:
        yield finding(
            "E009",
            "etcd",
            "has a single member: its restart is an outage of a few seconds (kubeadm: about 25).",
            "Announce it; a backup is made and proven before.",
            warn=True,
        )
    elif voters and voters % 2 == 0:
        yield finding(
            "E018",
            "etcd",
            f"has {voters} members, which tolerate no more faults than {voters - 1} "
            f"(quorum {quorum.size(voters)}).",
            "Remove or add one when it suits.",
            warn=True,
        )


@check(E023="an upgrade of etcd was left half done")
def mixed(facts: Facts) -> Iterator[Finding]:
    """Find members of two minors where the plan leaves etcd alone.

    `kubeadm upgrade` that was run on some control planes only leaves them so.
    """
    minors = sorted({m.minor_line for e in facts.state.members if (m := _version(e))})
    if len(minors) > 1 and not facts.touches_etcd:
        newest = max(v for e in facts.state.members if (v := _version(e)))
        yield finding(
            "E023",
            "etcd",
            f"members run {minors[0]} and {minors[-1]}, and this plan leaves them so.",
            f"Bring all to one release: --etcd {newest}.",
            warn=True,
        )


@check(
    E010="an etcd release in use has a known fault",
    E011="the etcd target has a known fault",
    E020="etcd members are more than one minor apart",
)
def releases(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    for row in etcd.bad(target):
        if row.never_target:
            yield finding(
                "E011",
                f"etcd {target}",
                f"{row.fault} ({row.source}).",
                "Take the latest release of that minor.",
            )
    running = {}
    for m in facts.state.members:
        if m.version is not None:
            running[m.host] = Version.parse(m.version)
    for version in sorted(set(running.values())):
        for row in etcd.bad(version):
            if row.as_source and version.minor_line <= target.minor_line and version != target:
                yield finding(
                    "E010",
                    f"etcd {version}",
                    f"{row.fault} ({row.source}).",
                    f"{row.as_source[0].upper()}{row.as_source[1:]}.",
                    warn=True,
                )
    minors = {v.minor_line for v in running.values()}
    if minors and max(minors) - min(minors) > 1:
        yield finding(
            "E020",
            "etcd",
            f"members run {min(minors)} to {max(minors)}.",
            "Bring all members to one minor by hand; only one step apart is supported.",
        )


@check(
    E012="a flag in use is refused by the etcd target",
    E022="a setting in use has no effect on the etcd target",
)
def dropped(facts: Facts) -> Iterator[Finding]:
    """Find flags that the target does not know, and say of each what takes its place."""
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    for host in facts.state.hosts:
        it = host.of("etcd")
        left = etcd_flags.taken_by(facts.target.etcd, it.flags)
        for flag, row in etcd.dropped_flags(it.flags, target):
            if facts.target.etcd_strategy == "in-place" and flag not in left:
                (instead,) = etcd_flags.taken_by(facts.target.etcd, (flag,))
                yield finding(
                    "E012",
                    f"etcd on {host.name}",
                    f"{flags.name_of(flag)} is unknown to etcd {row.since} and later.",
                    f"Nothing to do: with that release pawl writes {instead}. Where another tool "
                    "writes this file too, change it there.",
                    warn=True,
                    where=facts.flags_at(host.name, "etcd"),
                )
                continue
            name, _, value = flag.partition("=")
            source: Source = "environment" if it.by_environment else "flag"
            file = facts.config.layout.flags_file("etcd")
            setting = Setting(name=name, value=value, source=source, where=file)
            yield from _refused(host.name, it, setting, row, etcd.remedy(flag, row, target))
        effective = it.etcd_settings.effective.values()
        for setting in it.fixed_settings:
            # etcd parses its flags even when a configuration file overrides them.
            if setting.source == "flag" or setting in effective:
                for flag, row in etcd.dropped_flags((setting.flag,), target):
                    yield from _refused(host.name, it, setting, row, etcd.remedy(flag, row, target))


def _refused(
    host: str, it: Installed, setting: Setting, row: etcd.Dropped, remedy: str
) -> Iterator[Finding]:
    """Report a removed setting that the operator has to change."""
    name, now = setting.name, minor_of(it.version)
    if "=" in row.name:  # etcd rejects this value from any source
        name = row.name
    elif setting.source != "flag":  # etcd ignores unknown variables and configuration keys
        origin = "an environment variable" if setting.source == "environment" else "its config file"
        if setting.value in ("off", "false") or (now and now >= row.since):
            return
        yield finding(
            "E022",
            f"etcd on {host}",
            f"{name}, set by {origin}, has no effect on etcd {row.since} and later.",
            f"{remedy[0].upper()}{remedy[1:]}, if you need what it does.",
            warn=True,
            where=f"{host}:{setting.where}",
        )
        return
    first = (
        f"Upgrade etcd to {row.known} first. Then " if row.known and now and now < row.known else ""
    )
    remedy = f"{first}{remedy}, in {setting.where}."
    yield finding(
        "E012",
        f"etcd on {host}",
        f"{name} stops etcd {row.since} and later from starting.",
        f"{remedy[0].upper()}{remedy[1:]}",
    )


def _restarts_with_kubelet(facts: Facts, it: Installed) -> bool:
    """Return whether etcd is a static pod, which restarts when its kubelet is upgraded."""
    return it.pod and facts.touches_nodes


@check(
    E028="an etcd setting is given both as a flag and as a variable",
    E029="an etcd configuration file cannot be read",
    E030="an etcd static pod does not store its data on the host",
)
def setting_sources(facts: Facts) -> Iterator[Finding]:
    """Find members whose sources of settings are unreadable, or conflict now or after the upgrade.

    These are blockers only if the plan restarts etcd.
    """
    for host in facts.state.hosts:
        it = host.of("etcd")
        settings = it.etcd_settings
        restarts = facts.touches_etcd or _restarts_with_kubelet(facts, it)
        if settings.error is not None:
            yield finding(
                "E029",
                f"etcd on {host.name}",
                f"uses --config-file, but {settings.error}. Its data directory is unknown.",
                "Restore the configuration file, or correct --config-file.",
                warn=not restarts,
            )
        elif it.pod and it.settings and settings.given and not settings.snap_dir:
            yield finding(
                "E030",
                f"etcd on {host.name}",
                "has its data directory outside any hostPath volume. Recreating the pod would "
                "delete the member's data.",
                "Mount a hostPath volume at --data-dir, and copy the data there.",
                warn=not restarts,
                where=facts.flags_at(host.name, "etcd"),
            )
        if facts.touches_etcd and facts.target.etcd_strategy == "in-place":
            upgraded = replace(it, flags=etcd_flags.taken_by(facts.target.etcd, it.flags))
            written = replace(upgraded, settings=None).etcd_settings.given
            settings = replace(settings, given=(*written, *it.fixed_settings))
        if names := sorted({s.name for s in settings.conflicts}):
            yield finding(
                "E028",
                f"etcd on {host.name}",
                f"would get {', '.join(names)} both as a flag and as an ETCD_* variable at its "
                "next start. etcd exits when a setting is given both ways.",
                "Define each of these settings in one place only.",
                warn=not restarts,
                where=f"{host.name}:{settings.conflicts[0].where}",
            )


@check(E031="an etcd member's configured data directory has no data")
def data_directory(facts: Facts) -> Iterator[Finding]:
    """Find running members whose data directory setting was changed after they started."""
    in_place = facts.touches_etcd and facts.target.etcd_strategy == "in-place"
    for host in facts.state.hosts:
        member, directory = facts.state.member(host.name), host.of("etcd").etcd_settings.member_dir
        if member and member.healthy and directory and host.etcd_data == "":
            yield finding(
                "E031",
                f"etcd on {host.name}",
                f"is running, but {directory} does not exist. After a restart the member would "
                "not find its data.",
                "Set its data directory to the one that the running process uses.",
                warn=not in_place and not _restarts_with_kubelet(facts, host.of("etcd")),
            )


@check(E024="an etcd member without its data would found an empty cluster")
def named_alone(facts: Facts) -> Iterator[Finding]:
    """Find members whose flags name them alone, which `kubeadm upgrade` leaves so.

    A plan that restarts them with another release writes the list anew."""
    if facts.touches_etcd:
        return
    for m in facts.state.members:
        in_use = facts.state.installed(m.host, "etcd").etcd_settings.flags
        others = [o for o in facts.state.members if o is not m]
        if others and etcd_flags.lacking(in_use, others) == tuple(o.name for o in others):
            yield finding(
                "E024",
                _on(m),
                "has no other member in --initial-cluster. Without its data it would found an "
                "empty cluster and be healthy, and the API server beside it would serve that.",
                "Keep its disk. pawl names all members when it next restarts this one for an "
                "upgrade.",
                warn=True,
                where=facts.flags_at(m.host, "etcd"),
            )


@check(E013="an etcd downgrade is in progress")
def downgrade(facts: Facts) -> Iterator[Finding]:
    """Find a downgrade that is enabled and that the plan does not complete.

    It pins the cluster version until it is completed or cancelled.
    """
    going = sorted({m.downgrade_target for m in facts.state.members if m.downgrade_target})
    if not going:
        return
    to = minor_of(going[0])
    if facts.touches_etcd:
        target = Version.parse(facts.target.etcd).minor_line
        if to is None or target >= to:
            return  # the plan completes it, or cancels it first
    yield finding(
        "E013",
        "etcd",
        f"a downgrade to {going[0]} is enabled.",
        f"Complete it (pawl plan --only etcd --etcd {to}), or cancel it "
        "(etcdctl downgrade cancel).",
    )


@check(E014="there is no place for etcd backups")
def backup(facts: Facts) -> Iterator[Finding]:
    if facts.makes_backup and not facts.config.backup.directory:
        yield finding(
            "E014",
            "pawl.yaml",
            "names no directory for etcd snapshots.",
            "Set backup.directory to a place outside the etcd hosts.",
        )


@check(E016="an etcd member runs on no known host")
def known_hosts(facts: Facts) -> Iterator[Finding]:
    for m in facts.state.members:
        if facts.state.host(m.host) is None:
            yield finding(
                "E016",
                _on(m),
                f"({m.client_url}) belongs to no host of pawl.yaml.",
                "Add the host with the role etcd, or remove the member.",
            )


@check(E021="the etcd machines cannot be replaced")
def replaceable(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_etcd or facts.target.etcd_strategy != "replace":
        return
    if not facts.config.machines.remakes:
        yield finding(
            "E021",
            "etcd",
            "the plan replaces machines, but machines.provider names none that makes a machine "
            "anew with its disk and address.",
            "Set machines.provider to terraform, or use --strategy etcd=in-place.",
        )
    for host in facts.state.hosts:
        if "etcd" in host.roles and len(set(host.roles)) > 1:
            yield finding(
                "E021",
                f"host {host.name}",
                f"carries {', '.join(sorted(host.roles))}: replacing it would stop all of them.",
                "Use --strategy etcd=in-place.",
            )

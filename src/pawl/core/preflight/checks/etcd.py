"""Checks of etcd's health, and of its configuration's compatibility with the target version."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.facts import etcd_flags, flags
from pawl.core.model.facts.cluster import EtcdMember, Installed
from pawl.core.model.facts.etcd_settings import Setting, Source
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.findings import Finding, Subject, finding
from pawl.core.model.integers import parse_int
from pawl.core.model.version import Version, minor_of
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.release_data.etcd_rules import RemovedEtcdFlag
from pawl.core.release_data.known_problems import fixed_release, known_problems
from pawl.core.rules import etcd, interrupted, quorum
from pawl.core.rules.etcd import MAX_LAG_ENTRIES

MAX_QUOTA_RATIO = 0.8
"""The maximum size of an etcd database, as a fraction of its quota."""


def _version(member: EtcdMember) -> Version | None:
    return Version.parse(member.version) if member.version else None


def _subject(member: EtcdMember) -> Subject:
    return Subject("etcd member", member.name)


@check(
    E001="an etcd member is down",
    E002="an etcd member's version is unknown",
    E019="an interrupted step left an etcd member stopped",
)
def members_up(facts: Facts) -> Iterator[Finding]:
    """Report unhealthy etcd members. Every plan requires all members to be healthy, because every
    step writes to etcd."""
    for m in facts.state.members:
        if m.learner:
            continue
        if interrupted.is_member_interrupted(m, facts.state, facts.target):
            yield finding(
                "E019",
                _subject(m),
                "was left stopped by an interrupted upgrade step.",
                interrupted.RESUMED_BY_PLAN,
                warn=True,
            )
        elif not m.healthy and m.version is None and facts.state.installed(m.host, "etcd").up:
            yield finding(
                "E001",
                _subject(m),
                "is running, but does not respond to a linearizable read.",
                f"Check the route to {m.client_url} (see `ssh.forward`), and "
                f"{facts.state.installed(m.host, 'etcd').log_hint} on {m.host}.",
            )
        elif not m.healthy:
            yield finding(
                "E001",
                _subject(m),
                "does not respond to a linearizable read.",
                f"Check {facts.state.installed(m.host, 'etcd').log_hint} on {m.host}, and repair "
                "the member before upgrading.",
            )
        elif m.version is None:
            yield finding(
                "E002",
                _subject(m),
                "is healthy, but its version could not be read.",
                f"Check that {m.client_url} accepts the configured client certificate.",
            )


@check(E003="an etcd alarm is active", E004="an etcd member is a learner")
def clean(facts: Facts) -> Iterator[Finding]:
    """Report active etcd alarms and learner members.

    With a NOSPACE alarm no member becomes healthy, so a run would wait forever. A CORRUPT alarm is
    more serious still.
    """
    for m in facts.state.members:
        for alarm in m.alarms:
            remedy = (
                "Compact etcd, defragment each member, then run `etcdctl alarm disarm`."
                if alarm.upper() == "NOSPACE"
                else "Compare the members with `etcdctl endpoint hashkv`, and rebuild the one that "
                "differs."
            )
            yield finding("E003", _subject(m), f"has an active {alarm} alarm.", remedy)
        if m.learner:
            yield finding(
                "E004",
                _subject(m),
                "is a learner.",
                "Promote it, or remove it with `etcdctl member remove`; learners block the next "
                "membership change.",
            )


@check(E005="etcd members disagree about the leader", E015="etcd members are in different clusters")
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
            f"has no single agreed leader (leader {', '.join(leaders) or 'none'}, terms "
            f"{sorted(terms)}).",
            "An election is in progress or the network is partitioned. Wait, then try again.",
        )
    clusters = sorted({m.cluster_id for m in voters if m.cluster_id})
    if len(clusters) > 1:
        yield finding(
            "E015",
            "etcd",
            f"members report different cluster IDs: {', '.join(clusters)}.",
            "Correct pawl.yaml, which lists endpoints of different etcd clusters.",
        )


@check(E006="an etcd member lags behind")
def caught_up(facts: Facts) -> Iterator[Finding]:
    """Report etcd members that lag behind the leader (etcd#6019).

    A lagging member does not help to keep the cluster available while another member restarts.
    """
    latest_index = max((m.raft_index for m in facts.state.voters), default=0)
    limit = MAX_LAG_ENTRIES
    for m in facts.state.voters:
        if m.healthy and latest_index - m.applied_index > limit:
            yield finding(
                "E006",
                _subject(m),
                f"is {latest_index - m.applied_index} entries behind the leader (limit {limit}).",
                "Wait until the member has caught up. If it does not, check its disk.",
            )


@check(E007="an etcd database is near its quota")
def quota(facts: Facts) -> Iterator[Finding]:
    ratio = MAX_QUOTA_RATIO
    for m in facts.state.members:
        settings = facts.state.installed(m.host, "etcd").etcd_settings
        is_assumed = not facts.has_ssh(m.host) and not settings.given
        limit = parse_int(settings.value("--quota-backend-bytes")) or etcd_flags.DEFAULT_QUOTA
        expected = m.db_in_use if facts.target.defragment_etcd else m.db_size
        if settings.error is None and expected > ratio * limit > 0:
            yield finding(
                "E007",
                _subject(m),
                f"uses {m.db_size / 1e6:.0f} MB of {limit / 1e6:.0f} MB "
                f"(limit {ratio:.0%}); {m.db_in_use / 1e6:.0f} MB are in use.",
                "Compact etcd and run `pawl maintain --defragment-etcd`, or raise "
                "--quota-backend-bytes."
                + (" pawl assumes the default quota, because it has no SSH access." * is_assumed),
                warn=is_assumed,
            )


@check(
    E008="etcd has two members",
    E009="etcd has a single member",
    E018="etcd has an even number of members",
)
def size(facts: Facts) -> Iterator[Finding]:
    voters = len(facts.state.voters)
    static = any(facts.state.installed(m.host, "etcd").pod for m in facts.state.voters)
    if voters == 2 and (facts.touches_etcd or (static and facts.drains_nodes)):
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
            "has a single member, so each restart causes about 25 s of API downtime.",
            "Announce the downtime. pawl takes and verifies a snapshot first.",
            warn=True,
        )
    elif voters and voters % 2 == 0:
        yield finding(
            "E018",
            "etcd",
            f"has {voters} members, which tolerate no more failures than {voters - 1} members "
            f"(quorum {quorum.size(voters)}).",
            "Add or remove a member when convenient.",
            warn=True,
        )


@check(E023="an etcd upgrade is incomplete")
def mixed(facts: Facts) -> Iterator[Finding]:
    """Report etcd members that run different minor versions if the plan does not upgrade etcd.

    This happens when `kubeadm upgrade` was run on only some of the control plane nodes.
    """
    minors = sorted({m.minor_line for e in facts.state.members if (m := _version(e))})
    if len(minors) > 1 and not facts.touches_etcd:
        newest = max(v for e in facts.state.members if (v := _version(e)))
        yield finding(
            "E023",
            "etcd",
            f"members run {minors[0]} and {minors[-1]}, and this plan does not upgrade them.",
            f"To upgrade all members to the same release, pass `--etcd {newest}`.",
            warn=True,
        )


@check(
    E010="the running etcd release has a known bug",
    E011="the target etcd release has a known bug",
    E020="etcd members are more than one minor version apart",
)
def releases(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    running = {}
    for m in facts.state.members:
        if m.version is not None:
            running[m.host] = Version.parse(m.version)
    # A downgrade may be the only way to recover from a failed upgrade, so it is not blocked.
    is_upgrade = not running or min(running.values()) < target
    for row in known_problems("etcd", target):
        if row.never_target:
            yield finding(
                "E011",
                f"etcd {target}",
                f"{row.fault} ({row.source}).",
                f"Use etcd {fixed_release('etcd', target)} or a later patch release.",
                warn=not is_upgrade,
            )
    for version in sorted(set(running.values())):
        for row in known_problems("etcd", version):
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
            "Upgrade the oldest members manually. etcd supports a skew of only one minor version.",
        )


@check(
    E012="the target etcd release rejects a flag in use",
    E022="the target etcd release ignores a setting in use",
)
def dropped(facts: Facts) -> Iterator[Finding]:
    """Report etcd flags that the target release has removed, and name their replacements."""
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    for host in facts.state.hosts:
        installed = host.component("etcd")
        migrated = etcd_flags.for_version(facts.target.etcd, installed.flags)
        for flag, row in etcd.dropped_flags(installed.flags, target):
            if not (host.group or installed.read_only_flags) and flag not in migrated:
                (replacement,) = etcd_flags.for_version(facts.target.etcd, (flag,))
                yield finding(
                    "E012",
                    f"etcd on {host.name}",
                    f"{flags.name_of(flag)} was removed in etcd {row.since}.",
                    f"No action is required: the upgrade replaces it with {replacement}. If "
                    "another tool manages this file, make the same change there.",
                    warn=True,
                    where=facts.flags_at(host.name, "etcd"),
                )
                continue
            name, _, value = flag.partition("=")
            source: Source = "environment" if installed.by_environment else "flag"
            file = facts.flags_file(host.name, "etcd")
            setting = Setting(name=name, value=value, source=source, where=file)
            yield from _refused(host.name, installed, setting, row, etcd.remedy(flag, row, target))
        effective = installed.etcd_settings.effective.values()
        for setting in installed.fixed_settings:
            # etcd parses its flags even when a configuration file overrides them.
            if setting.source == "flag" or setting in effective:
                for flag, row in etcd.dropped_flags((setting.flag,), target):
                    yield from _refused(
                        host.name, installed, setting, row, etcd.remedy(flag, row, target)
                    )


def _refused(
    host: str, installed: Installed, setting: Setting, row: RemovedEtcdFlag, remedy: str
) -> Iterator[Finding]:
    """Report an etcd setting that the target version has removed and that the operator has to
    change manually."""
    name, current = setting.name, minor_of(installed.version)
    if "=" in row.name:  # etcd rejects this value from any source
        name = row.name
    elif setting.source != "flag":  # etcd ignores unknown variables and configuration keys
        origin = "an environment variable" if setting.source == "environment" else "its config file"
        if parse_bool(setting.value) is False or (current and current >= row.since):
            return
        yield finding(
            "E022",
            f"etcd on {host}",
            f"{name}, set by {origin}, has no effect on etcd {row.since} and later.",
            f"{remedy[0].upper()}{remedy[1:]}, if you need this behavior.",
            warn=True,
            where=f"{host}:{setting.where}",
        )
        return
    first = (
        f"Upgrade etcd to {row.known} first. Then "
        if row.known and current and current < row.known
        else ""
    )
    remedy = f"{first}{remedy}, in {setting.where}."
    yield finding(
        "E012",
        f"etcd on {host}",
        f"{name} stops etcd {row.since} and later from starting.",
        f"{remedy[0].upper()}{remedy[1:]}",
    )


def _restarts_with_kubelet(facts: Facts, installed: Installed) -> bool:
    """Return whether etcd is a static pod, which restarts when its kubelet is upgraded."""
    return installed.pod and facts.drains_nodes


@check(
    E028="an etcd setting is given both as a flag and as a variable",
    E029="an etcd configuration file cannot be read",
    E030="an etcd static pod does not store its data on the host",
)
def setting_sources(facts: Facts) -> Iterator[Finding]:
    """Report etcd members whose settings are unreadable, or conflict now or after the upgrade.

    These findings are blockers only if the plan restarts etcd.
    """
    for host in facts.state.hosts:
        installed = host.component("etcd")
        settings = installed.etcd_settings
        restarts = facts.touches_etcd or _restarts_with_kubelet(facts, installed)
        if settings.error is not None:
            yield finding(
                "E029",
                f"etcd on {host.name}",
                f"uses --config-file, but {settings.error}. Its data directory is unknown.",
                "Restore the configuration file, or correct --config-file.",
                warn=not restarts,
            )
        elif installed.pod and installed.settings and settings.given and not settings.snap_dir:
            yield finding(
                "E030",
                f"etcd on {host.name}",
                "has its data directory outside any hostPath volume. Recreating the pod would "
                "delete the member's data.",
                "Mount a hostPath volume at --data-dir, and copy the data there.",
                warn=not restarts,
                where=facts.flags_at(host.name, "etcd"),
            )
        if facts.touches_etcd and not host.group:
            upgraded = replace(
                installed, flags=etcd_flags.for_version(facts.target.etcd, installed.flags)
            )
            written = replace(upgraded, settings=None).etcd_settings.given
            settings = replace(settings, given=(*written, *installed.fixed_settings))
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
    """Report running etcd members whose data directory setting was changed after they started."""
    in_place = facts.touches_etcd
    for host in facts.state.hosts:
        member, directory = (
            facts.state.member(host.name),
            host.component("etcd").etcd_settings.member_dir,
        )
        if member and member.healthy and directory and host.etcd_data == "":
            yield finding(
                "E031",
                f"etcd on {host.name}",
                f"is running, but {directory} does not exist. After a restart the member would "
                "not find its data.",
                "Set its data directory to the one that the running process uses.",
                warn=not in_place and not _restarts_with_kubelet(facts, host.component("etcd")),
            )


@check(E024="an etcd member that lost its data would bootstrap an empty cluster")
def initial_cluster(facts: Facts) -> Iterator[Finding]:
    """Report etcd members whose `--initial-cluster` lists no other member.

    `kubeadm upgrade` leaves members in this state. A plan that upgrades etcd rewrites the list.
    """
    if facts.touches_etcd:
        return
    for m in facts.state.members:
        in_use = facts.state.installed(m.host, "etcd").etcd_settings.flags
        others = [o for o in facts.state.members if o is not m]
        if others and etcd_flags.missing_from_initial_cluster(in_use, others) == tuple(
            o.name for o in others
        ):
            yield finding(
                "E024",
                _subject(m),
                "lists no other member in --initial-cluster. If it lost its data, it would "
                "bootstrap an empty cluster and report healthy, and the local API server would "
                "serve that cluster.",
                "Preserve its data disk. pawl lists all members the next time it upgrades this "
                "member or, for a static pod, its node.",
                warn=True,
                where=facts.flags_at(m.host, "etcd"),
            )


@check(E013="an etcd downgrade is in progress")
def downgrade(facts: Facts) -> Iterator[Finding]:
    """Report an active etcd downgrade that the plan neither completes nor cancels.

    An active downgrade pins the cluster version.
    """
    targets = sorted({m.downgrade_target for m in facts.state.members if m.downgrade_target})
    if not targets:
        return
    minor = minor_of(targets[0])
    if facts.touches_etcd:
        target = Version.parse(facts.target.etcd).minor_line
        if minor is None or target >= minor:
            return  # the plan completes it, or cancels it first
    yield finding(
        "E013",
        "etcd",
        f"a downgrade to {targets[0]} is enabled.",
        f"Complete it (`pawl plan --only etcd --etcd {minor}`), or cancel it "
        "(etcdctl downgrade cancel).",
    )


@check(E014="no directory is configured for etcd backups")
def backup(facts: Facts) -> Iterator[Finding]:
    if facts.makes_backup and facts.state.etcd_access and not facts.config.backup.directory:
        yield finding(
            "E014",
            "pawl.yaml",
            "has no directory for etcd snapshots.",
            "Set backup.directory to a location that is not on an etcd host.",
        )


@check(E016="an etcd member runs on an unknown host")
def known_hosts(facts: Facts) -> Iterator[Finding]:
    for m in facts.state.members:
        if facts.state.host(m.host) is None:
            yield finding(
                "E016",
                _subject(m),
                f"({m.client_url}) does not match any host in pawl.yaml.",
                "Add the host with the role etcd, or remove the member.",
            )

"""Checks of etcd's health, and of its configuration's compatibility with the target version."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.commands import suggestion
from pawl.core.model.facts import etcd_flags, flags, machines
from pawl.core.model.facts.cluster import EtcdMember, Installed
from pawl.core.model.facts.etcd_settings import Setting, Source
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.integers import parse_int
from pawl.core.model.version import Version, minor_of
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.release_data.etcd_rules import RemovedEtcdFlag
from pawl.core.release_data.known_problems import fixed_release, known_problems
from pawl.core.rules import etcd, health, interrupted, quorum
from pawl.core.rules.etcd import MAX_LAG_ENTRIES

MAX_QUOTA_RATIO = 0.8
"""The maximum size of an etcd database, as a fraction of its quota."""
_PROTECTIVE_SETTING = re.compile("corrupt-check|hash-check|san-verification")
"""Matches the experimental settings for corruption checks and for the verification of peers."""


def _version(member: EtcdMember) -> Version | None:
    return Version.parse(member.version) if member.version else None


def _subject(member: EtcdMember) -> Subject:
    return Subject("etcd member", member.name)


@check(Exempt.SYMPTOM)
def members_up(facts: Facts) -> Iterator[Finding]:
    """Report unhealthy etcd members. Every plan requires all members to be healthy, because every
    step writes to etcd."""
    for m in facts.state.members:
        if m.learner:
            continue
        found = health.assess(facts.state, m.host, "etcd")
        if interrupted.is_member_interrupted(m, facts.state, facts.target):
            yield finding(
                Code.COMPONENT_INTERRUPTED,
                _subject(m),
                "was left stopped by an interrupted upgrade step.",
                interrupted.RESUMED_BY_PLAN,
                warn=True,
            )
        elif not found.is_reliable:
            it = facts.state.installed(m.host, "etcd")
            remedy = f"Check {it.log_hint} on {m.host}, and repair the member before upgrading."
            if found.status == "unknown" and m.version is None and it.up:
                remedy = (
                    f"etcd is running, so check the route to {m.client_url} (see `ssh.forward`), "
                    f"and {it.log_hint} on {m.host}."
                )
            yield finding(Code.ETCD_MEMBER_DOWN, _subject(m), f"{found.evidence}.", remedy)
        elif not m.healthy:  # A second member is listed on this host.
            message = "does not respond."
            yield finding(Code.ETCD_MEMBER_DOWN, _subject(m), message, "Remove the stale member.")
        elif m.version is None:
            yield finding(
                Code.ETCD_MEMBER_DOWN,
                _subject(m),
                "is healthy, but its version could not be read.",
                f"Check that {m.client_url} accepts the configured client certificate.",
            )


@check()
def clean(facts: Facts) -> Iterator[Finding]:
    """Report active etcd alarms and learner members.

    With a NOSPACE alarm no member becomes healthy, so a run would wait forever. A CORRUPT alarm is
    more serious still.
    """
    for m in facts.state.members:
        for alarm in m.alarms:
            remedy = quorum.alarm_remedy(alarm)
            yield finding(Code.ETCD_ALARM, _subject(m), f"has an active {alarm} alarm.", remedy)
        if m.learner and m.host not in machines.in_replacement(facts.state):
            yield finding(Code.ETCD_LEARNER, _subject(m), "is a learner.")


@check(Exempt.RUNNING_CLUSTER)
def agreed(facts: Facts) -> Iterator[Finding]:
    voters = [m for m in facts.state.voters if m.healthy]
    if not voters:
        return
    leaders = [m.name for m in voters if m.leader]
    terms = {m.term for m in voters if m.term}
    if len(leaders) != 1 or len(terms) > 1:
        yield finding(
            Code.ETCD_NOT_IN_SYNC,
            "etcd",
            f"has no single agreed leader (leader {', '.join(leaders) or 'none'}, terms "
            f"{sorted(terms)}).",
        )
    clusters = sorted({m.cluster_id for m in voters if m.cluster_id})
    if len(clusters) > 1:
        yield finding(
            Code.WRONG_HOST,
            "etcd",
            f"members report different cluster IDs: {', '.join(clusters)}.",
            "Correct pawl.yaml, which lists endpoints of different etcd clusters.",
        )


@check(Exempt.SYMPTOM)
def caught_up(facts: Facts) -> Iterator[Finding]:
    """Report etcd members that lag behind the leader (etcd#6019).

    A lagging member does not help to keep the cluster available while another member restarts.
    """
    latest_index = max((m.raft_index for m in facts.state.voters), default=0)
    limit = MAX_LAG_ENTRIES
    for m in facts.state.voters:
        if m.healthy and latest_index - m.applied_index > limit:
            yield finding(
                Code.ETCD_NOT_IN_SYNC,
                _subject(m),
                f"is {latest_index - m.applied_index} entries behind the leader (limit {limit}).",
                "Wait until the member has caught up. If it does not, check its disk.",
            )


@check(Exempt.CAN_WAIT)
def quota(facts: Facts) -> Iterator[Finding]:
    ratio = MAX_QUOTA_RATIO
    for m in facts.state.members:
        settings = facts.state.installed(m.host, "etcd").etcd_settings
        is_assumed = not facts.has_ssh(m.host) and not settings.given
        limit = parse_int(settings.value("--quota-backend-bytes")) or etcd_flags.DEFAULT_QUOTA
        expected = m.db_in_use if facts.target.defragment_etcd else m.db_size
        if settings.error is None and expected > ratio * limit > 0:
            yield finding(
                Code.ETCD_QUOTA,
                _subject(m),
                f"uses {m.db_size / 1e6:.0f} MB of {limit / 1e6:.0f} MB "
                f"(limit {ratio:.0%}); {m.db_in_use / 1e6:.0f} MB are in use.",
                "Compact etcd and run `pawl maintain --defragment-etcd`, or raise "
                "--quota-backend-bytes."
                + (" pawl assumes the default quota, because it has no SSH access." * is_assumed),
                warn=is_assumed,
            )


@check(Exempt.IN_PLANNER)
def size(facts: Facts) -> Iterator[Finding]:
    if machines.has_stacked_etcd(facts.state):
        return  # No member restarts, and a surge adds a voter temporarily.
    voters = len(facts.state.voters)
    static = any(facts.state.installed(m.host, "etcd").pod for m in facts.state.voters)
    if voters == 2 and (facts.touches_etcd or (static and facts.drains_nodes)):
        yield finding(
            Code.ETCD_TOO_SMALL,
            "etcd",
            "has two members and needs both for quorum. The Kubernetes API is down while either "
            "member restarts; workloads keep running.",
            "Announce the downtime, or add a third member first to avoid it.",
        )
    elif voters == 1 and facts.touches_etcd:
        yield finding(
            Code.ETCD_TOO_SMALL,
            "etcd",
            "has a single member, so each restart causes about 25 s of API downtime.",
        )


@check(Exempt.SYMPTOM)
def mixed(facts: Facts) -> Iterator[Finding]:
    """Report etcd members that run different minor versions if the plan does not upgrade etcd.

    This happens when `kubeadm upgrade` was run on only some of the control plane nodes.
    """
    minors = sorted({m.minor_line for e in facts.state.members if (m := _version(e))})
    if len(minors) > 1 and not facts.touches_etcd:
        newest = fixed_release("etcd", max(v for e in facts.state.members if (v := _version(e))))
        yield finding(
            Code.ETCD_SKEW,
            "etcd",
            f"members run {minors[0]} and {minors[-1]}, and this plan does not upgrade them.",
            f"To upgrade all members to the same release, pass `--etcd {newest}`.",
            warn=True,
        )


@check(Exempt.RAN_BEFORE)
def releases(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_etcd:
        return
    target = Version.parse(facts.target.etcd)
    running = {}
    for m in facts.state.members:
        if m.version is not None:
            running[m.host] = Version.parse(m.version)
    for row in known_problems("etcd", target):
        if row.never_target:
            yield finding(
                Code.ETCD_BUG,
                f"etcd {target}",
                f"{row.fault} ({row.source}).",
                f"Use etcd {fixed_release('etcd', target)} or a later patch release.",
                warn=set(running.values()) == {target},
            )
    for version in sorted(set(running.values())):
        for row in known_problems("etcd", version):
            if row.as_source and version.minor_line <= target.minor_line and version != target:
                yield finding(
                    Code.ETCD_BUG,
                    f"etcd {version}",
                    f"{row.fault} ({row.source}).",
                    f"{row.as_source[0].upper()}{row.as_source[1:]}.",
                    warn=True,
                )
    minors = {v.minor_line for v in running.values()}
    if minors and max(minors) - min(minors) > 1:
        yield finding(Code.ETCD_SKEW, "etcd", f"members run {min(minors)} to {max(minors)}.")


@check(Exempt.NEW_VERSION)
def dropped(facts: Facts) -> Iterator[Finding]:
    """Report etcd flags that the target release has removed, and name their replacements."""
    if not facts.touches_etcd or machines.has_stacked_etcd(facts.state):
        return  # `joining_node` checks the flags that kubeadm generates for new machines.
    target = Version.parse(facts.target.etcd)
    for host in facts.state.hosts:
        installed = host.component("etcd")
        migrated = etcd_flags.for_version(facts.target.etcd, installed.flags)
        for flag, row in etcd.dropped_flags(installed.flags, target):
            if not (host.group or installed.read_only_flags) and flag not in migrated:
                (replacement,) = etcd_flags.for_version(facts.target.etcd, (flag,))
                yield finding(
                    Code.ETCD_FLAG_REJECTED,
                    f"etcd on {host.name}",
                    f"{flags.name_of(flag)} was removed in etcd {row.since}.",
                    f"The upgrade replaces it with {replacement}. If "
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
            Code.ETCD_SETTING_IGNORED,
            f"etcd on {host}",
            f"{name}, set by {origin}, has no effect on etcd {row.since} and later.",
            f"{remedy[0].upper()}{remedy[1:]}, if you need this behavior.",
            warn=not _PROTECTIVE_SETTING.search(setting.flag),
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
        Code.ETCD_FLAG_REJECTED,
        f"etcd on {host}",
        f"{name} stops etcd {row.since} and later from starting.",
        f"{remedy[0].upper()}{remedy[1:]}",
    )


def _restarts_with_kubelet(facts: Facts, installed: Installed) -> bool:
    """Return whether etcd is a static pod, which restarts when its kubelet is upgraded."""
    return installed.pod and facts.drains_nodes


@check()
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
                Code.ETCD_WOULD_FAIL,
                f"etcd on {host.name}",
                f"uses --config-file, but {settings.error}. Its data directory is unknown.",
                "Restore the configuration file, or correct --config-file.",
                warn=not restarts,
            )
        elif installed.pod and installed.settings and settings.given and not settings.snap_dir:
            yield finding(
                Code.ETCD_WOULD_FAIL,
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
                Code.ETCD_WOULD_FAIL,
                f"etcd on {host.name}",
                f"would get {', '.join(names)} both as a flag and as an ETCD_* variable at its "
                "next start. etcd exits when a setting is given both ways.",
                "Define each of these settings in one place only.",
                warn=not restarts,
                where=f"{host.name}:{settings.conflicts[0].where}",
            )


@check()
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
                Code.ETCD_WOULD_FAIL,
                f"etcd on {host.name}",
                f"is running, but {directory} does not exist. After a restart the member would "
                "not find its data.",
                "Set its data directory to the one that the running process uses.",
                warn=not in_place and not _restarts_with_kubelet(facts, host.component("etcd")),
            )


@check(Exempt.CAN_WAIT)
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
                Code.ETCD_INITIAL_CLUSTER,
                _subject(m),
                "lists no other member in --initial-cluster. If it lost its data, it would "
                "bootstrap an empty cluster and report healthy, and the local API server would "
                "serve that cluster.",
                where=facts.flags_at(m.host, "etcd"),
            )


@check(Exempt.SYMPTOM)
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
        Code.ETCD_DOWNGRADING,
        "etcd",
        f"a downgrade to {targets[0]} is enabled.",
        suggestion(
            t"Complete it (`pawl plan --only etcd --etcd {minor}`), or cancel it (etcdctl "
            t"downgrade cancel)."
        ),
    )


@check(Exempt.RUNNING_CLUSTER)
def backup(facts: Facts) -> Iterator[Finding]:
    if facts.makes_backup and facts.state.etcd_access and not facts.config.backup.directory:
        yield finding(Code.NO_BACKUP_DIRECTORY, "pawl.yaml", "has no directory for etcd snapshots.")


@check()
def known_hosts(facts: Facts) -> Iterator[Finding]:
    for m in facts.state.members:
        if facts.state.host(m.host) is None:
            yield finding(
                Code.HOST_UNKNOWN,
                _subject(m),
                f"({m.client_url}) does not match any host in pawl.yaml.",
                suggestion(t"If its machine is gone, run `etcdctl member remove {m.member_id}`.")
                if facts.config.has_joining_members
                else "Add the host with the role etcd, or remove the member.",
            )

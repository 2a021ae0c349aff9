"""Applies etcd's upgrade rules, which cover intermediate versions, minimum patch releases, removed
flags and downgrades.

The rules themselves are release data (`pawl.core.release_data.etcd_rules`).
"""

import functools
from collections.abc import Mapping

from pawl.core.model.binaries import WITHOUT_ETCDUTL
from pawl.core.model.commands import suggestion
from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts import flags as flag_facts
from pawl.core.model.version import Minor, Version
from pawl.core.release_data import etcd_rules
from pawl.core.release_data.etcd_rules import Floor, RemovedEtcdFlag
from pawl.core.release_data.known_problems import fixed_release
from pawl.core.release_data.table import table_json

ETCDCTL_RESTORE_REMOVED = Minor(3, 6)
"""The first minor version whose etcdctl cannot restore snapshots (CHANGELOG-3.6)."""
MAX_LAG_ENTRIES = 5000
"""The maximum number of Raft entries by which an etcd member may lag behind the leader. etcd keeps
this many entries for slow followers (DefaultSnapshotCatchUpEntries), and must send a snapshot to a
member that lags more."""


def snapshot_tools(version: Version) -> tuple[str, ...]:
    """Return the tools in an etcd release that can restore a snapshot, the preferred tool first."""
    etcdutl = ("etcdutl",) if version.minor_line > WITHOUT_ETCDUTL else ()
    return (*etcdutl, "etcdctl") if version.minor_line < ETCDCTL_RESTORE_REMOVED else etcdutl


@functools.cache
def rules() -> etcd_rules.EtcdRules:
    """Return the etcd upgrade rules from the release data."""
    return etcd_rules.decode(table_json("etcd_rules"))


def floor_for(into: Minor) -> Floor | None:
    """Return the minimum version that all etcd members must run before an upgrade to the minor
    version `into`, or None if there is no minimum."""
    return next((f for f in rules().floors if f.into == into), None)


def intermediate_releases(target: Minor) -> dict[Minor, Version]:
    """Return the release to pass through in each etcd minor version before `target`.

    This is the oldest safe release that the next minor version accepts. The newest release may not
    have an image yet, because etcd's images are promoted manually (kubernetes/k8s.io#9771).
    """
    floors = (floor.at_least for floor in rules().floors if floor.into <= target)
    return {release.minor_line: fixed_release("etcd", release) for release in floors}


def dropped_flags(
    flags: tuple[str, ...], target: Version
) -> tuple[tuple[str, RemovedEtcdFlag], ...]:
    """Return the etcd flags in use that version `target` rejects, each with the rule that describes
    its removal."""
    found = []
    for flag in flags:
        name = flag_facts.name_of(flag)
        for row in rules().dropped:
            hit = name.startswith(row.name) if row.prefix else row.name in (name, flag)
            if hit and target.minor_line >= row.since:
                found.append((flag, row))
                break  # The first matching rule has the remedy.
    return tuple(found)


def remedy(flag: str, row: RemovedEtcdFlag, target: Version) -> str:
    """Return the remedy for a flag that etcd `target` rejects, such as "use --x=1"."""
    (replacement,) = etcd_flags.for_version(str(target), (flag,))
    return row.remedy if replacement == flag else f"use {replacement}"


def downgrade_blocker(cluster: Minor, target: Version) -> str | None:
    """Return why etcd cannot be downgraded online from the cluster version `cluster` to `target`,
    with the alternative. Return None if it can."""
    rule = next((d for d in rules().downgrades if d.source_minor == cluster), None)
    if rule and rule.target_minor == target.minor_line and target >= rule.at_least:
        return None
    remedy = (
        suggestion(
            t"Downgrade to {rule.at_least} or newer with `pawl plan --only etcd --etcd "
            t"{rule.target_minor}`."
        )
        if rule
        else "A rollback needs a snapshot restore, which loses all later writes."
    )
    return f"etcd has no online downgrade from {cluster} to {target}. {remedy}"


def hops(
    lowest: Version, target: Version, releases: Mapping[Minor, Version]
) -> tuple[tuple[Version, ...], tuple[str, ...]]:
    """Return the sequence of etcd releases to install in order to upgrade from version `lowest` to
    version `target`.

    Each hop crosses one minor version. A patch release of the current minor version is added only
    if the next minor version requires it.

    Args:
        lowest: The version of the oldest member.
        target: The final version.
        releases: The release to use for each intermediate minor version.

    Returns:
        The releases in order, and error messages that are empty unless the upgrade is impossible.
    """
    path: list[Version] = []
    current = lowest
    while current.minor_line < target.minor_line:
        into = current.minor_line + 1
        floor = floor_for(into)
        if floor is not None and current < floor.at_least:
            patch = releases.get(current.minor_line)
            if patch is None or patch < floor.at_least:
                return tuple(path), (
                    f"etcd {into} requires every member to run {floor.at_least} or newer "
                    f"({floor.why}), and no such release of {current.minor_line} is known. "
                    f"Upgrade to it first with --etcd {floor.at_least}.",
                )
            path.append(patch)
        if into == target.minor_line:
            release: Version | None = target
        else:
            release = releases.get(into)
        if release is None:
            return tuple(path), (
                f"No intermediate release of etcd {into} is known. Choose one with --release "
                f"{into}={into}.Z.",
            )
        path.append(release)
        current = release
    if current < target:
        path.append(target)
    return tuple(path), ()

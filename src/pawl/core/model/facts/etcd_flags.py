"""Compute the flags for the next start of an etcd member.

etcd 3.6 replaces each `--experimental-` flag with a new name or a feature gate, and 3.7 removes the
old flags. kubeadm before 1.34 sets two of them. The tables come from the deprecation notes in `etcd
--help` of 3.6, and tests/conformance/core/model/test_etcd_flags_against_binaries.py checks them
against the real binaries.
"""

from collections.abc import Iterable, Sequence

from pawl.core.model.facts.cluster import EtcdMember, Installed
from pawl.core.model.facts.flags import (
    is_safe_for_systemd,
    name_of,
    value_of,
    with_defaults,
    with_flag,
    without_flag,
)
from pawl.core.model.version import Minor, Version, minor_of

DEFAULT_QUOTA = 2 * 1024**3
"""etcd's default database size quota in bytes, which applies if `--quota-backend-bytes` is 0 or
unset (etcd docs, system limits). A negative flag value disables the quota (etcd,
server/storage/quota.go)."""
EXPERIMENTAL_PREFIX = "--experimental-"
GATES = "--feature-gates"
GATED = {
    "compact-hash-check-enabled": "CompactHashCheck",
    "enable-lease-checkpoint": "LeaseCheckpoint",
    "enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "initial-corrupt-check": "InitialCorruptCheck",
    "stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
"""Maps each etcd flag that became a feature gate, without its `--experimental-` prefix, to the name
of the gate."""
RENAMED = frozenset(
    {
        "bootstrap-defrag-threshold-megabytes",
        "compact-hash-check-time",
        "compaction-batch-limit",
        "compaction-sleep-interval",
        "corrupt-check-time",
        "distributed-tracing-address",
        "distributed-tracing-instance-id",
        "distributed-tracing-sampling-rate",
        "distributed-tracing-service-name",
        "downgrade-check-time",
        "enable-distributed-tracing",
        "memory-mlock",
        "peer-skip-client-san-verification",
        "snapshot-catchup-entries",
        "warning-apply-duration",
        "warning-unary-request-duration",
        "watch-progress-notify-interval",
    }
)
"""The etcd flags that were renamed by dropping their `--experimental-` prefix."""
TRANSITION_MINOR = Minor(3, 6)
"""The only etcd minor version that accepts both the experimental flags and their replacements."""
DOWNGRADE_FLAG = "--next-cluster-version-compatible"
"""Lets etcd 3.4 start on the data of 3.5 (https://etcd.io/docs/v3.5/downgrades/downgrade_3_5/).
It must remain after the downgrade, because a restart can replay the 3.5 cluster version from the
write-ahead log. etcd 3.5 rejects it."""
_DOWNGRADE_FLAG_SINCE = Version.parse("3.4.32")
INITIAL_CLUSTER, INITIAL_CLUSTER_STATE = "--initial-cluster", "--initial-cluster-state"
_URLS = (
    "--listen-client-urls",
    "--advertise-client-urls",
    "--listen-peer-urls",
    "--initial-advertise-peer-urls",
)


def has_downgrade_flag(version: str) -> bool:
    """Return whether an etcd release accepts `DOWNGRADE_FLAG`."""
    since = _DOWNGRADE_FLAG_SINCE
    return minor_of(version) == since.minor_line and Version.parse(version) >= since


def needs_downgrade_flag(version: str, earlier: Iterable[str | None]) -> bool:
    """Return whether etcd `version` needs `DOWNGRADE_FLAG` for data that any of the `earlier`
    versions may have written."""
    minors = filter(None, (minor_of(v or "") for v in earlier))
    return has_downgrade_flag(version) and any(m > Minor.parse(version) for m in minors)


def for_version(version: str, in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags translated to the names that this etcd version accepts.

    The flags are returned unchanged if a renamed flag cannot be written safely to a systemd unit.
    """
    minor = minor_of(version)
    if minor and not has_downgrade_flag(version):
        in_use = without_flag(in_use, DOWNGRADE_FLAG)
    if minor is None or minor == TRANSITION_MINOR:
        return in_use
    renamed = with_new_names(in_use) if minor > TRANSITION_MINOR else _with_old_names(in_use)
    return renamed if all(f in in_use or is_safe_for_systemd(f) for f in renamed) else in_use


def with_new_names(in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Replace etcd's `--experimental-*` flags with their etcd 3.7 equivalents."""
    result = in_use
    for flag in in_use:
        name, _, value = flag.partition("=")
        bare = name.removeprefix(EXPERIMENTAL_PREFIX)
        if bare == name:
            continue
        if bare in RENAMED:
            result = tuple(
                f"--{f.removeprefix(EXPERIMENTAL_PREFIX)}" if f == flag else f for f in result
            )
        elif gate := GATED.get(bare):
            existing = value_of(result, GATES)
            gates = f"{existing},{gate}" if existing else gate
            result = with_flag(without_flag(result, name), GATES, f"{gates}={value or 'true'}")
    return result


def _with_old_names(in_use: tuple[str, ...]) -> tuple[str, ...]:
    result = tuple(
        f"{EXPERIMENTAL_PREFIX}{f.removeprefix('--')}"
        if name_of(f).removeprefix("--") in RENAMED
        else f
        for f in in_use
    )
    flag_of = {gate: name for name, gate in GATED.items()}
    gates = (value_of(in_use, GATES) or "").split(",")
    remaining = [g for g in gates if g and g.partition("=")[0] not in flag_of]
    if len(remaining) == len(gates):
        return result
    result = (
        with_flag(result, GATES, ",".join(remaining)) if remaining else without_flag(result, GATES)
    )
    old = (g.partition("=") for g in gates if g not in remaining)
    return (
        *result,
        *(f"{EXPERIMENTAL_PREFIX}{flag_of[gate]}={value}" for gate, _, value in old if gate),
    )


def missing_from_initial_cluster(
    in_use: Sequence[str], members: Sequence[EtcdMember]
) -> tuple[str, ...]:
    """Return the etcd members that are missing from the `--initial-cluster` flag, or () if the flag
    is not set.

    etcd uses the flag only when it has no data. `kubeadm upgrade` lists only the local member, so a
    member that loses its data bootstraps an empty cluster and reports healthy (seen with 3.6.14).
    """
    value = value_of(in_use, INITIAL_CLUSTER)
    named = set((value or "").split(","))
    return tuple(m.name for m in members if value and not _entries(m) <= named)


def with_all_members(members: Sequence[EtcdMember], in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Set `--initial-cluster` so that an etcd member that has lost its data cannot bootstrap a new
    cluster.

    The flags are returned unchanged if they already list every member.
    """
    known = all(m.name and m.peer_urls for m in members)
    if (
        not known
        or not missing_from_initial_cluster(in_use, members)
        or not all(is_safe_for_systemd(entry) for m in members for entry in _entries(m))
    ):
        return in_use
    initial_cluster = ",".join(entry for m in members for entry in sorted(_entries(m)))
    return with_flag(
        with_flag(in_use, INITIAL_CLUSTER, initial_cluster), INITIAL_CLUSTER_STATE, "existing"
    )


def _entries(member: EtcdMember) -> set[str]:
    return {f"{member.name}={url}" for url in member.peer_urls}


def next_start(
    version: str,
    members: Sequence[EtcdMember],
    in_use: tuple[str, ...],
    etcd: Installed | None = None,
) -> tuple[str, ...]:
    """Return the flags that an etcd member will use when it starts with the given version.

    Args:
        version: The etcd release.
        members: All members of the cluster.
        in_use: The member's editable flags.
        etcd: The member's installation. If another of its sources defines the initial cluster,
            those flags are left alone, because etcd rejects a setting that is given twice.
    """
    if etcd and etcd.read_only_flags:
        return in_use
    renamed = for_version(version, in_use)
    fixed = {s.name for s in etcd.fixed_settings} if etcd else set()
    # After an interruption, only the staged binaries may show which version the member ran.
    earlier = (*(m.version for m in members), *((etcd.version, *etcd.staged) if etcd else ()))
    if needs_downgrade_flag(version, earlier) and DOWNGRADE_FLAG not in fixed:
        renamed = with_flag(renamed, DOWNGRADE_FLAG, "true")
    if fixed & {INITIAL_CLUSTER, INITIAL_CLUSTER_STATE}:
        return renamed
    return with_all_members(members, renamed)


def for_validation(version: str, members: Sequence[EtcdMember], etcd: Installed) -> tuple[str, ...]:
    """Return the flags for a trial run of a new etcd binary, which tests whether it accepts the
    member's configuration.

    etcd validates its URL settings as a group, so those from other sources are included.
    """
    urls = [
        s.flag
        for s in etcd.fixed_settings
        if s.source != "config-file" and s.value and s.name in _URLS
    ]
    return with_defaults(next_start(version, members, etcd.flags, etcd), urls)


def for_rollback(version: str, before: tuple[str, ...], in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags for rolling an etcd member back to `version`. They are based on the flags
    from before the upgrade or, if those are unknown, on the current flags."""
    return for_version(version, before or in_use)

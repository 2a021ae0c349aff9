"""etcd's flags as the next start of a member is to have them.

From 3.6 on each `--experimental-` flag has another name or a feature gate, and 3.7 knows these
alone. kubeadm before 1.34 wrote two of the old ones. The tables are what `etcd --help` of 3.6 says
("Use '...' instead"); tests/conformance/test_etcd_takes_flags.py compares them with the programs.
"""

from __future__ import annotations

from collections.abc import Sequence

from pawl.model.facts.cluster import EtcdMember, Installed
from pawl.model.facts.flags import name_of, plain, value_of, with_absent, with_flag, without_flag
from pawl.model.version import Minor, minor_of

OLD = "--experimental-"
GATES = "--feature-gates"
GATED = {
    "compact-hash-check-enabled": "CompactHashCheck",
    "enable-lease-checkpoint": "LeaseCheckpoint",
    "enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "initial-corrupt-check": "InitialCorruptCheck",
    "stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
"""The flags that became feature gates, named without `OLD`."""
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
"""The flags that only lost `OLD`."""
BOTH = Minor(3, 6)
"""The one minor that takes the old flags and the new ones."""
LIST, STATE = "--initial-cluster", "--initial-cluster-state"
_URLS = (
    "--listen-client-urls",
    "--advertise-client-urls",
    "--listen-peer-urls",
    "--initial-advertise-peer-urls",
)


def taken_by(version: str, in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags with what a release has in place of those that it does not know.

    All stay as they are where one could not be written to a unit's file again."""
    minor = minor_of(version)
    if minor is None or minor == BOTH or not all(map(plain, in_use)):
        return in_use
    return with_new_names(in_use) if minor > BOTH else _with_old(in_use)


def with_new_names(in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags with what 3.7 has in place of the old ones."""
    result = in_use
    for flag in in_use:
        name, _, value = flag.partition("=")
        bare = name.removeprefix(OLD)
        if bare == name:
            continue
        if bare in RENAMED:
            result = tuple(f"--{f.removeprefix(OLD)}" if f == flag else f for f in result)
        elif gate := GATED.get(bare):
            said = value_of(result, GATES)
            gates = f"{said},{gate}" if said else gate
            result = with_flag(without_flag(result, name), GATES, f"{gates}={value or 'true'}")
    return result


def _with_old(in_use: tuple[str, ...]) -> tuple[str, ...]:
    result = tuple(
        f"{OLD}{f.removeprefix('--')}" if name_of(f).removeprefix("--") in RENAMED else f
        for f in in_use
    )
    flag_of = {gate: name for name, gate in GATED.items()}
    gates = (value_of(in_use, GATES) or "").split(",")
    left = [g for g in gates if g and g.partition("=")[0] not in flag_of]
    if len(left) == len(gates):
        return result
    result = with_flag(result, GATES, ",".join(left)) if left else without_flag(result, GATES)
    old = (g.partition("=") for g in gates if g not in left)
    return (*result, *(f"{OLD}{flag_of[gate]}={value}" for gate, _, value in old if gate))


def lacking(in_use: Sequence[str], members: Sequence[EtcdMember]) -> tuple[str, ...]:
    """Return the members that `--initial-cluster` does not name; none where there is no such flag.

    etcd reads it only where it finds no data. A member that is named alone, as `kubeadm upgrade`
    leaves it, then founds an empty cluster, and reports that it is healthy (seen with 3.6.14)."""
    said = value_of(in_use, LIST)
    named = set((said or "").split(","))
    return tuple(m.name for m in members if said and not _entries(m) <= named)


def naming_all(members: Sequence[EtcdMember], in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags by which a member that finds no data ends, or gets the others'. They stay as
    they are where the list has every member."""
    known = all(m.name and m.peer_urls for m in members)
    if not known or not lacking(in_use, members) or not all(map(plain, in_use)):
        return in_use
    everybody = ",".join(entry for m in members for entry in sorted(_entries(m)))
    return with_flag(with_flag(in_use, LIST, everybody), STATE, "existing")


def _entries(member: EtcdMember) -> set[str]:
    return {f"{member.name}={url}" for url in member.peer_urls}


def next_start(
    version: str,
    members: Sequence[EtcdMember],
    in_use: tuple[str, ...],
    etcd: Installed | None = None,
) -> tuple[str, ...]:
    """Return the flags with which a member starts the given release.

    Args:
        version: The etcd release.
        members: All members of the cluster.
        in_use: The member's editable flags.
        etcd: The member's installation. If another of its sources defines the initial cluster,
            those flags are left alone, because etcd rejects a setting that is given twice.
    """
    renamed = taken_by(version, in_use)
    if etcd and any(s.name in (LIST, STATE) for s in etcd.fixed_settings):
        return renamed
    return naming_all(members, renamed)


def for_validation(version: str, members: Sequence[EtcdMember], etcd: Installed) -> tuple[str, ...]:
    """Return the flags to test a new binary with.

    etcd validates its URL settings as a group, so those from other sources are included.
    """
    urls = [
        s.flag
        for s in etcd.fixed_settings
        if s.source != "config-file" and s.value and s.name in _URLS
    ]
    return with_absent(next_start(version, members, etcd.flags, etcd), urls)


def as_before(version: str, before: tuple[str, ...], in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags with which the older release goes on: those of `before` a step."""
    return taken_by(version, before or in_use)

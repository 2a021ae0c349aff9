"""Checks of the state that etcd stores besides Kubernetes' keys: the v2 store and its users."""

from collections.abc import Iterator

from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState, Installed
from pawl.core.model.facts.etcd_flags import DOWNGRADE_FLAG, needs_downgrade_flag
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.version import Minor, minor_of
from pawl.core.preflight.checks.facts import Facts, check

_V2_STORE_REMOVED = Minor(3, 6)
"""The first etcd that exits if the v2 store has user data (etcd-io/etcd#20351)."""


def drops_v2_store(etcd: Installed, version: str) -> bool:
    """Return whether upgrading an etcd member to `version` ends its support for v2 data."""
    current, target = minor_of(etcd.version), minor_of(version)
    return bool(current and target and current < _V2_STORE_REMOVED <= target)


def v2_data_finding(host: str) -> Finding:
    return finding(
        Code.ETCD_V2_DATA,
        Subject("etcd", host=host),
        "has user data in its v2 store, so etcd 3.6 would not start.",
    )


@check()
def v2_store(facts: Facts) -> Iterator[Finding]:
    for host in (h for h in facts.state.hosts if h.has_v2_data and facts.touches_etcd):
        etcd = host.component("etcd")
        if drops_v2_store(etcd, facts.target.etcd) and not etcd.etcd_settings.skips_v2_check:
            yield v2_data_finding(host.name)


@check()
def authentication(facts: Facts) -> Iterator[Finding]:
    """Report `etcdctl auth enable`. etcd's JSON gateway does not accept a certificate as a user,
    and etcd supports no rolling upgrade from 3.4 with authentication (its 3.5 upgrade guide)."""
    if any(unread.cause == "etcd-auth" for unread in facts.state.unread):
        yield finding(
            Code.ETCD_AUTHENTICATION,
            "etcd",
            "has user authentication enabled, so pawl cannot check its health or take a snapshot.",
        )


@check()
def downgrade_flag(facts: Facts) -> Iterator[Finding]:
    if facts.touches_etcd:
        yield from downgrade_flag_warnings(facts.state, facts.target.etcd)


def downgrade_flag_warnings(state: ClusterState, target: str) -> Iterator[Finding]:
    """Yield a warning for each group, and one for all other members, if they need `DOWNGRADE_FLAG`
    to return to the etcd version `target`."""
    newer = (m for m in state.members if needs_downgrade_flag(target, [m.version]))
    groups = (machines.group_of(state, m.host) for m in newer)
    for name in sorted({group.name if group else "" for group in groups}):
        yield finding(
            Code.ETCD_FLAG_REJECTED,
            f"group {name}" if name else "etcd",
            f"needs {DOWNGRADE_FLAG} to run etcd {target} on the data of 3.5.",
            "Before the run, make the template pass this flag to etcd 3.4. etcd 3.5 rejects it, "
            "but both versions start with ETCD_NEXT_CLUSTER_VERSION_COMPATIBLE=true."
            if name
            else "pawl adds the flag, and removes it in the next upgrade to 3.5. If another tool "
            "manages etcd's settings, make the same change there.",
            warn=True,
        )

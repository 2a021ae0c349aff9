"""Reports the results of the workload analysis (`pawl.core.drain.planning`) as findings."""

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.facts import markers
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS, workloads_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import minor_of
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import interrupted, skew
from pawl.core.rules.add_ons import add_ons_in_scope


@check(Exempt.IN_PLANNER)
def workloads_read(facts: Facts) -> Iterator[Finding]:
    """Report the resources that the workload analysis could not read.

    A single unreadable object is only a warning. It does not affect other namespaces, and its owner
    should not be able to block their upgrade.
    """
    moves = facts.evidence.moves if facts.evidence else None
    if moves is None:
        return
    for unread in (*moves.unread, *moves.unread_objects):
        yield finding(
            Code.WORKLOADS_UNREAD,
            f"workloads of {unread.source}",
            f"could not be read: {unread.why}",
            "Correct the object. Until then, the drain analysis ignores it."
            if moves.is_available
            else "Grant pawl read access, or waive this finding. With a waiver, pawl cannot detect "
            "node-local data and evicts pods in no particular order.",
            warn=moves.is_available or not facts.drains_nodes,
            where=unread.source,
        )


@check(Exempt.IN_PLANNER)
def obstacles(facts: Facts) -> Iterator[Finding]:
    """Report the obstacles to the drains. A degraded workload blocks the plan only if it is an
    add-on that kubeadm upgrades."""
    if facts.moves is None:
        return
    # A node that is not Ready (PAWL-N001) or that pawl has drained explains missing add-on pods.
    is_explained = facts.excluded.unavailable or any(
        not n.ready
        or interrupted.is_node_interrupted(n, facts.state)
        or markers.has_deletion_taint(n)
        for n in facts.state.nodes
    )
    reboots = (facts.target.reboot or facts.config.policy.reboot) != "never"
    stops_pods = reboots or facts.target.containerd or facts.replaced_groups()
    reported = _reported_elsewhere(facts, facts.moves)
    for o in (o for o in facts.moves.obstacles if stops_pods or o.code != Code.POD_CAN_RETURN):
        if (
            o.code == Code.WORKLOAD_DEGRADED
            and not is_explained
            and _kubeadm_upgrades(facts, o.workload)
        ):
            message = (
                f"{o.message} The plan upgrades this add-on, and its rollout could not complete."
            )
            remedy = None
            if ahead := _nodes_ahead_of_api(facts.state):
                message += (
                    f" The kubelet of {abbreviate(ahead)} is newer than an API server, which "
                    "violates the version skew policy and can keep its pods from starting."
                )
                remedy = "Upgrade the API servers first, with `--only control-plane`."
            blocker = finding(Code.WORKLOAD_DEGRADED, o.about, message, remedy)
            yield replace(blocker, subject=o.subject)
        elif o.code != Code.WORKLOAD_DEGRADED or o.workload not in reported:
            yield o.without_details()


def _nodes_ahead_of_api(state: ClusterState) -> list[str]:
    span = skew.api_range(state)
    minors = ((node.name, minor_of(node.kubelet or "")) for node in state.nodes)
    return [name for name, minor in minors if span and minor and minor > span[0]]


def _kubeadm_upgrades(facts: Facts, workload: str) -> bool:
    """Return whether the plan lets kubeadm upgrade this workload (CoreDNS or kube-proxy)."""
    if workload not in KUBEADM_ADD_ONS or workload in workloads_of(
        facts.config.add_ons, facts.state
    ):
        return False
    add_on = facts.state.add_on(workload)
    return facts.touches_nodes and add_on is not None and not add_on.externally_managed


def _reported_elsewhere(facts: Facts, moves: DrainForecast) -> set[str]:
    """Return the workloads whose poor health a more specific finding already reports."""
    add_ons = workloads_of(add_ons_in_scope(facts.target, facts.config), facts.state)  # PAWL-N012
    specific = (
        Code.PDB_EXHAUSTED,
        Code.WEBHOOK_NOT_REDUNDANT,
        Code.STATEFULSET_STUCK,
        Code.EVICTION_DENIED,
    )
    blocked = {o.workload for o in moves.obstacles if o.code in specific}
    scan = facts.evidence.scan if facts.evidence else ()
    unavailable = (Code.CRD_CONVERSION_UNAVAILABLE, Code.APISERVICE_UNAVAILABLE)
    backends = {found.about.part for found in scan if found.code in unavailable}
    serving = {w for w, services in moves.unhealthy.items() if not backends.isdisjoint(services)}
    return {*add_ons, *blocked, *serving}

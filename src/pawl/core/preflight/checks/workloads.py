"""Checks of workloads: PodDisruptionBudgets, admission webhooks, and degraded workloads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from pawl.core.drain.inventory.webhooks import DEADLOCK, DEADLOCK_REMEDY
from pawl.core.drain.planning.forecast import DrainForecast, nodes_to_drain
from pawl.core.drain.planning.obstacles import DEGRADED_REMEDY, RESOLUTIONS, RETRY_REMEDY
from pawl.core.model.facts import markers
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.workloads import DisruptionBudget, Webhook
from pawl.core.model.findings import Finding, finding
from pawl.core.preflight import interrupted
from pawl.core.preflight.add_ons import add_ons_in_scope
from pawl.core.preflight.checks.facts import Facts, check


def never_allows(budget: DisruptionBudget) -> bool:
    """Return whether a PodDisruptionBudget forbids every eviction even if all pods are healthy.

    Until the disruption controller has computed the PDB's status, the selected pods are counted.
    """
    expected = budget.expected if budget.observed else len(budget.selected)
    if budget.sync_failed:
        return bool(budget.selected)
    if expected == 0:
        return False
    if budget.max_unavailable in ("0", "0%"):
        return True
    if budget.observed:
        return budget.desired_healthy >= expected
    minimum = budget.min_available
    return minimum == "100%" or (minimum.isdigit() and int(minimum) >= expected)


@check(W000="some workloads could not be read")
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
            "W000",
            f"workloads of {unread.source}",
            f"could not be read: {unread.why}",
            "Ask its owner to correct it. Until then, the drain analysis ignores it."
            if moves.is_available
            else "Grant pawl read access, or waive this finding. With a waiver, pawl cannot detect "
            "node-local data and evicts pods in no particular order.",
            warn=moves.is_available,
            where=unread.source,
        )


@check(
    W001="a PodDisruptionBudget never allows an eviction",
    W006="a PodDisruptionBudget currently allows no eviction",
)
def budgets(facts: Facts) -> Iterator[Finding]:
    if not facts.drains_nodes:
        return
    for b in facts.state.budgets:
        subject = f"PodDisruptionBudget {b.namespace}/{b.name}"
        if facts.moves is not None and facts.moves.is_available:
            yield from _forecast(facts.moves, b, subject)
        elif b.operator and never_allows(b):
            yield finding(
                "W001",
                subject,
                f"allows no eviction until the operator that manages {b.operator} relaxes it.",
                RETRY_REMEDY,
                warn=True,
            )
        elif b.resolvable and never_allows(b) and facts.moves is None:
            yield finding(
                "W001",
                subject,
                "allows no eviction until another pod is Ready or becomes the primary.",
                "Run `pawl workloads` to check that a surge or a switchover resolves it.",
                warn=True,
            )
        elif b.sync_failed and never_allows(b):
            yield finding(
                "W001",
                subject,
                f"cannot be computed ({b.sync_failed}), so it never allows an eviction.",
                "Select the pods of a single controller that has a scale subresource, or set "
                "minAvailable to an integer.",
            )
        elif never_allows(b):
            required = (
                f"{b.desired_healthy} of {b.expected} pods"
                if b.observed
                else f"minAvailable {b.min_available} of {len(b.selected)} pods"
                if b.min_available
                else f"maxUnavailable {b.max_unavailable}"
            )
            yield finding(
                "W001",
                subject,
                f"requires {required}, so it never allows an eviction.",
                "Add a replica, or allow maxUnavailable: 1.",
            )
        elif b.expected and b.allowed <= 0:
            yield _used_up(b, subject)


def _forecast(moves: DrainForecast, b: DisruptionBudget, subject: str) -> Iterator[Finding]:
    """Yield the finding for a PodDisruptionBudget that would block a planned drain, including how
    the plan resolves the problem if it can."""
    forecast = moves.budgets.get(f"{b.namespace}/{b.name}")
    if forecast is not None:
        resolution = (
            f" The plan resolves it: {RESOLUTIONS[forecast.resolution]}."
            if forecast.resolution
            else ""
        )
        yield finding(
            "W001",
            subject,
            forecast.message + resolution,
            forecast.remedy or "No action is required.",
            warn=bool(forecast.resolution),
        )
    elif any(o.subject == subject for o in moves.others):
        return  # PAWL-W103 reports it
    elif b.expected and b.allowed <= 0 and not never_allows(b):
        yield _used_up(b, subject)


def _used_up(b: DisruptionBudget, subject: str) -> Finding:
    return finding(
        "W006",
        subject,
        f"currently allows no eviction: {b.healthy} pods are healthy, and it requires "
        f"{b.desired_healthy}.",
        "Fix its pods. A drain waits until the PDB allows an eviction.",
        warn=True,
    )


@check(W002="several PodDisruptionBudgets select the same pod")
def overlapping(facts: Facts) -> Iterator[Finding]:
    """Report pods with several PDBs, for which the Eviction API always returns HTTP 500."""
    if not facts.drains_nodes:
        return
    counts = Counter(pod for b in facts.state.budgets for pod in set(b.selected))
    for pod, times in sorted(counts.items()):
        forecast = facts.moves.pods.get(pod) if facts.moves is not None else None
        if facts.moves is not None and facts.moves.is_available and forecast is None:
            continue  # The pod is not evicted.
        if times > 1:
            resolved = forecast is not None and bool(forecast.resolution)
            names = sorted(
                f"{b.namespace}/{b.name}" for b in facts.state.budgets if pod in b.selected
            )
            yield finding(
                "W002",
                f"pod {pod}",
                f"is selected by {times} PodDisruptionBudgets ({', '.join(names)}), so it can "
                "never be evicted."
                + (f" The plan resolves it: {RESOLUTIONS['restart']}." if resolved else ""),
                "No action is required." if resolved else "Make only one PDB select this pod.",
                warn=resolved,
            )


@check(W003="a workload is already degraded", W005="a workload has a single replica")
def workloads(facts: Facts) -> Iterator[Finding]:
    """Find workloads that are already unhealthy, and single replicas that a drain takes down."""

    def goes_down(key: str) -> bool:
        moves = facts.moves
        if moves is None or not moves.is_available:
            return True
        return any(d.workload == key and d.cause == "eviction" for d in moves.downtime)

    # A node that is not Ready explains missing add-on pods, and PAWL-N001 reports it.
    nodes_ready = all(n.ready for n in facts.state.nodes) and not facts.excluded.unavailable
    draining = any(
        interrupted.is_node_interrupted(n, facts.state) or markers.has_upgrade_taint(n)
        for n in facts.state.nodes
    )
    for w in facts.state.workloads:
        key, subject = f"{w.namespace}/{w.kind}/{w.name}", f"{w.kind} {w.namespace}/{w.name}"
        if w.ready < w.desired:
            message = f"has {w.ready} of {w.desired} pods ready."
            if draining:
                remedy = "Wait until the drain that pawl started has finished."
                yield finding("W003", subject, message, remedy, warn=True)
            elif nodes_ready and _kubeadm_upgrades(facts, key):
                message += " The plan upgrades this add-on, and its rollout could not complete."
                yield finding("W003", subject, message, "Fix its pods before the upgrade.")
            elif not _reported_elsewhere(facts, key):
                yield finding("W003", subject, message, DEGRADED_REMEDY, warn=True)
        elif facts.drains_nodes and w.desired == 1 and w.kind != "DaemonSet" and goes_down(key):
            yield finding(
                "W005",
                subject,
                "has a single replica, so it is down while its node is drained.",
                "Run two replicas, or announce the downtime.",
                warn=True,
            )


def _kubeadm_upgrades(facts: Facts, workload: str) -> bool:
    """Return whether the plan lets kubeadm upgrade this workload (CoreDNS or kube-proxy)."""
    if workload not in KUBEADM_ADD_ONS or any(a.workload == workload for a in facts.config.add_ons):
        return False
    add_on = facts.state.add_on(workload)
    return facts.touches_nodes and add_on is not None and not add_on.externally_managed


def _reported_elsewhere(facts: Facts, workload: str) -> bool:
    """Return whether an unhealthy workload is already reported by a more specific finding."""
    if any(a.workload == workload for a in add_ons_in_scope(facts.target, facts.config)):
        return True  # PAWL-N012
    if facts.moves is None:
        return False
    if any(o.code in ("W103", "W122") and o.workload == workload for o in facts.moves.others):
        return True
    scan = facts.evidence.scan if facts.evidence else ()
    backends = {w.service for w in facts.state.webhooks if not w.nodes}
    for found in (f for f in scan if f.code in ("PAWL-S012", "PAWL-S013")):
        backends.update(found.message.split())  # the message names the Service
    return not backends.isdisjoint(facts.moves.unhealthy.get(workload, ()))


@check(W004="a fail-closed webhook has no redundant backend")
def webhooks(facts: Facts) -> Iterator[Finding]:
    """Find webhooks that fail closed and whose backend is down, or runs on a single node.

    A backend on a single node blocks the plan only if the webhook matches the backend's own pods.
    Any other backend restarts on another node.
    """
    drained = nodes_to_drain(facts.state, facts.target)
    # A scan through the API alone may not know the node. It then counts as drained.
    untouched = {n.name for n in facts.state.nodes}.difference(drained)
    for w in facts.state.webhooks:
        subject = f"webhook {w.name}"
        if not w.nodes:
            yield finding(
                "W004",
                subject,
                f"fails closed and its backend {w.service} has no ready pod, so the API server "
                "rejects every request that the webhook matches.",
                "Restore the backend, set failurePolicy: Ignore, or delete the webhook "
                "configuration if it is no longer used.",
                warn=not _rejects_upgrade_requests(facts, w),
            )
        elif len(set(w.nodes)) > 1 or not facts.drains_nodes or w.nodes[0] in untouched:
            continue
        elif w.blocks_backend and "pods" in w.resources:
            message = DEADLOCK.format(service=w.service, node=w.nodes[0])
            yield finding("W004", subject, message, DEADLOCK_REMEDY)
        else:
            yield finding(
                "W004",
                subject,
                f"fails closed, and its backend {w.service} runs only on {w.nodes[0]}. Matching "
                "requests can fail while that node is drained.",
                "Run the backend on two nodes to avoid this.",
                warn=True,
            )


def _rejects_upgrade_requests(facts: Facts, w: Webhook) -> bool:
    """Return whether an admission webhook whose backend is down would reject API requests that the
    upgrade needs to make.

    Every run writes a Lease. Only a Kubernetes upgrade replaces pods.
    """
    needed = w.resources if facts.target.kubernetes else "leases" in w.resources
    return w.in_use and bool(needed)

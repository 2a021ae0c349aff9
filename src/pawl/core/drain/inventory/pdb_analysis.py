"""Computes how many disruptions a PodDisruptionBudget (PDB) can ever allow.

The calculation follows the disruption controller (kubernetes, pkg/controller/disruption,
`getExpectedPodCount`). An integer `minAvailable` is compared with the number of pods. A percentage
or `maxUnavailable` uses the scale of the pods' controllers, and percentages are rounded up. As a
result, a PDB never allows a disruption in these cases:

- It sets `maxUnavailable: 0`, `minAvailable: 100%`, or `minAvailable` to the number of pods.
- It needs a scale, but its pods have no controller, so the expected number of pods is 0.
- It needs a scale, but one of its pods has a controller without a scale subresource, such as a Job
  or DaemonSet. This also blocks all other pods that the PDB selects.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import Literal

from pawl.core.formats.workloads.collector import BARE, STATIC
from pawl.core.model.kube.facts import Budget, Controller, FrozenStruct, Pod
from pawl.core.model.kube.quantity import resolve_int_or_percent

UNSCALABLE_KINDS = ("Job", "CronJob", "DaemonSet", STATIC)
Cause = Literal["", "all", "no controller", "no scale", "no requirement"]


class PdbAnalysis(FrozenStruct, frozen=True, kw_only=True):
    """The number of disruptions that a PDB allows, now and when all its pods are healthy.

    Attributes:
        max_allowed: The disruptions allowed when all pods are healthy. 0 means that the PDB never
            allows one.
        now: The disruptions allowed with the pods in their current state.
        workloads: The owners of the selected pods.
        why: Why the PDB never allows a disruption, or "" if it can allow one.
    """

    budget: str
    max_allowed: int
    now: int
    desired: int
    healthy: int
    pods: int
    workloads: tuple[str, ...]
    cause: Cause = ""
    why: str = ""
    always_allow: bool = False
    counts_pods: bool = False
    """Whether `minAvailable` is an integer, so that each extra pod allows one more disruption."""


def format_requirement(budget: Budget) -> str:
    """Format the PDB's requirement for a message, such as "maxUnavailable: 0"."""
    if budget.max_unavailable:
        return f"maxUnavailable: {budget.max_unavailable}"
    if budget.min_available:
        return f"minAvailable: {budget.min_available}"
    return "neither minAvailable nor maxUnavailable"


def analyze_pdb(
    budget: Budget, pods: Iterable[Pod], controllers: Mapping[str, Controller]
) -> PdbAnalysis:
    """Compute the disruptions that a PDB allows, given the pods that it selects."""
    live = [p for p in pods if not p.finished and not p.terminating]
    owners = sorted({p.owner for p in live})
    healthy = sum(p.ready for p in live)
    scaled = [controllers[o] for o in owners if o in controllers and controllers[o].kind != BARE]
    bare = sum(p.owner not in controllers or controllers[p.owner].kind == BARE for p in live)
    expected, desired, cause, why = 0, 0, "", ""
    counts_pods = bool(
        budget.min_available
        and not budget.max_unavailable
        and not budget.min_available.endswith("%")
    )
    # The extra pods of a rolling update are temporary.
    counts = Counter(p.owner for p in live)
    possible = len(live) - sum(
        max(0, counts[c.key] - c.replicas) for c in scaled if c.kind == "Deployment"
    )
    if counts_pods:
        expected, desired = len(live), int(budget.min_available)
    elif budget.max_unavailable or budget.min_available:
        scaleless = [c for c in scaled if c.kind in UNSCALABLE_KINDS]
        if scaleless:
            cause = "no scale"
            why = (
                f"it selects pods of {scaleless[0].key}, but {format_requirement(budget)} needs a "
                f"scale subresource, which a {scaleless[0].kind} does not have. The disruption "
                "controller therefore fails."
            )
        expected = sum(c.replicas for c in scaled)
        possible = expected + bare
        if budget.max_unavailable:
            desired = max(
                0,
                expected - resolve_int_or_percent(budget.max_unavailable, expected, round_up=True),
            )
        else:
            desired = resolve_int_or_percent(budget.min_available, expected, round_up=True)
        if not cause and live and expected == 0:
            cause = "no controller"
            why = (
                f"its pods have no controller, so {format_requirement(budget)} is "
                "computed from a replica count of 0. Only an integer minAvailable works for pods "
                "without a controller."
            )
    elif live:
        cause = "no requirement"
        why = "it sets neither minAvailable nor maxUnavailable."
    best = 0 if cause or expected <= 0 else max(0, possible - desired)
    if live and best == 0 and not cause:
        cause = "all"
        why = (
            f"it requires {desired} of {possible} pods to be healthy "
            f"({format_requirement(budget)})."
        )
    if live and budget.sync_failed and not cause:
        best, cause = 0, "no scale"
        why = f"the disruption controller cannot compute its status: {budget.sync_failed}."
    return PdbAnalysis(
        budget=budget.key,
        max_allowed=best,
        now=0 if cause else max(0, healthy - desired),
        desired=desired,
        healthy=healthy,
        pods=len(live),
        workloads=tuple(owners),
        cause=cause,  # type: ignore[arg-type]
        why=why,
        always_allow=budget.always_allow,
        counts_pods=counts_pods,
    )


class PdbIndex(FrozenStruct, frozen=True, kw_only=True):
    """The analysis of every PDB, and the PDBs that select each pod."""

    analyses: dict[str, PdbAnalysis]
    by_pod: dict[str, tuple[str, ...]]
    """Pod key -> the keys of its PDBs. Pods without a PDB are omitted."""

    def selecting(self, pods: Iterable[Pod]) -> tuple[PdbAnalysis, ...]:
        """Return the analyses of the PDBs that select any of these pods."""
        keys = {b for p in pods for b in self.by_pod.get(p.key, ())}
        return tuple(self.analyses[k] for k in sorted(keys))


def analyze_pdbs(
    budgets: Iterable[Budget], pods: Iterable[Pod], controllers: Mapping[str, Controller]
) -> PdbIndex:
    """Match all PDBs to their pods and analyze each PDB."""
    by_namespace: dict[str, list[Pod]] = defaultdict(list)
    for p in pods:
        by_namespace[p.namespace].append(p)
    found: dict[str, PdbAnalysis] = {}
    of_pod: dict[str, list[str]] = defaultdict(list)
    for b in budgets:
        selected: list[Pod] = []
        if b.selector is not None:
            verdicts: dict[int, bool] = {}  # pods of one template share their labels
            for p in by_namespace[b.namespace]:
                label = id(p.labels)
                if label not in verdicts:
                    verdicts[label] = b.selector.matches(p.labels)
                if verdicts[label]:
                    selected.append(p)
        found[b.key] = analyze_pdb(b, selected, controllers)
        for p in selected:
            of_pod[p.key].append(b.key)
    return PdbIndex(analyses=found, by_pod={k: tuple(v) for k, v in of_pod.items()})

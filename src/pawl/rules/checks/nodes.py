"""Risks of nodes: not Ready, cordoned by others, without room to drain to."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from pawl.measure.gates import due_after
from pawl.model.findings import Finding, finding
from pawl.model.plural import counted, some
from pawl.model.version import minor_of
from pawl.moves.forecast import nodes_to_drain
from pawl.rules import interrupted, skew
from pawl.rules.checks.facts import Facts, check
from pawl.rules.checks.workloads import never_allows

_PRESSURE = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")


@check(N001="a node is not Ready", N003="a node was left by an interrupted step")
def ready(facts: Facts) -> Iterator[Finding]:
    for n in facts.state.nodes:
        if interrupted.node(n, facts.state):
            yield finding(
                "N003",
                f"node {n.name}",
                "is in the middle of an upgrade (cordoned by pawl, or new and not Ready).",
                "Nothing to do: the plan finishes it first.",
                warn=True,
            )
        elif not n.ready:
            yield finding(
                "N001",
                f"node {n.name}",
                "is not Ready.",
                "Bring it back or remove it first: a drain needs the room.",
                warn=not facts.touches_nodes,
            )


@check(N002="a node is cordoned by somebody else")
def cordoned(facts: Facts) -> Iterator[Finding]:
    for n in facts.state.nodes:
        if n.unschedulable and not interrupted.node(n, facts.state):
            yield finding(
                "N002",
                f"node {n.name}",
                f"is cordoned{f' by {n.cordoned_by}' if n.cordoned_by else ''}, not by pawl.",
                "pawl upgrades it and leaves the cordon as it is.",
                warn=True,
            )


@check(N004="a node is under pressure")
def pressure(facts: Facts) -> Iterator[Finding]:
    for n in facts.state.nodes:
        bad = [c for c in n.conditions if c in _PRESSURE]
        if bad:
            yield finding(
                "N004",
                f"node {n.name}",
                f"reports {', '.join(bad)}.",
                "Relieve it before pods are moved onto it.",
                warn=True,
            )


@check(N005="a node's version is not known")
def versions(facts: Facts) -> Iterator[Finding]:
    if not facts.touches_nodes:
        return
    for n in facts.state.nodes:
        if not n.kubelet and not interrupted.node(n, facts.state):
            yield finding(
                "N005",
                f"node {n.name}",
                "does not tell its kubelet's version.",
                "Check that its kubelet reports to the API server.",
            )


@check(N006="nodes cannot be replaced")
def replaceable(facts: Facts) -> Iterator[Finding]:
    if (
        facts.touches_nodes
        and facts.target.node_strategy == "replace"
        and not facts.config.machines.adds
    ):
        yield finding(
            "N006",
            "nodes",
            "shall be replaced, but pawl.yaml names no provider that adds and removes machines.",
            "Set machines.provider, or use --strategy nodes=in-place.",
        )


@check(N007="drained pods have nowhere to go")
def room(facts: Facts) -> Iterator[Finding]:
    """Find clusters without a second schedulable node for the pods of a drained one."""
    if not facts.touches_nodes or facts.target.node_strategy != "in-place":
        return
    open_nodes = [
        n
        for n in facts.state.nodes
        if n.ready and not n.unschedulable and all(t.effect == "PreferNoSchedule" for t in n.taints)
    ]
    if len(facts.state.nodes) > 0 and len(open_nodes) < 2:
        keeping = [
            f"{b.namespace}/{b.name}"
            for b in facts.state.budgets
            if b.selected and (b.desired_healthy or never_allows(b))
        ]
        held, let = (
            (
                f", and a budget that keeps one of them holds up the drain: {some(keeping, 5)}",
                " and let these budgets go to minAvailable: 0 meanwhile",
            )
            if keeping
            else ("", "")
        )
        yield finding(
            "N007",
            "nodes",
            f"{counted(len(open_nodes), 'node', 'take')} pods: those of a drained node have "
            f"nowhere to go until it is back{held}.",
            f"Announce the outage{let}, add a node, or use --strategy nodes=replace.",
            warn=True,
        )


@check(N009="a node is on no known host")
def known_hosts(facts: Facts) -> Iterator[Finding]:
    """Find nodes to upgrade whose machine pawl does not know: the run would stop there, half way.

    What has joined since a plan was made is no matter of its run."""
    for name in nodes_to_drain(facts.state, facts.target) if facts.evidence else ():
        node = facts.state.node(name)
        if facts.state.host((node.host if node else "") or name) is None:
            yield finding(
                "N009",
                f"node {name}",
                "is the name of no host in pawl.yaml, so its kubelet cannot be upgraded.",
                "Add its machine under `hosts`, with `node` where it has another name; or delete a "
                "node that is gone.",
            )


@check(N010="a node is no Linux machine")
def apart(facts: Facts) -> Iterator[Finding]:
    """Name the nodes that the plan leaves alone. A Windows kubelet that would be too old beside the
    target's API servers refuses it; the version of a virtual node says nothing."""
    target = minor_of(facts.target.kubernetes or "") if facts.touches_control_plane else None
    found: dict[tuple[str, bool], list[str]] = defaultdict(list)
    for n in facts.state.left_alone:
        minor = minor_of(n.kubelet or "") if n.apart == "Windows" else None
        old = bool(minor and target and target - minor > skew.node_may_lag(minor))
        found[n.apart, old].append(n.name)
    for (what, old), names in sorted(found.items()):
        yield finding(
            "N010",
            f"{what} nodes",
            f"are left as they are: {some(names, 5)}."
            + (f" Their kubelets are too old for API servers of {target}." if old else ""),
            "Upgrade them first, by their own means."
            if old
            else "Upgrade them afterwards, by their own means.",
            warn=not old,
        )


@check(N008="a soak is over before the pods of new nodes are measured")
def judged(facts: Facts) -> Iterator[Finding]:
    """Find soak times that end before the gates can measure the pods on new nodes.

    A last soak of 0 is accepted, because it is switched off on purpose.
    """
    metrics, policy = facts.config.metrics, facts.config.policy
    if metrics is None or policy.gates.mode in ("off", "watch") or not facts.touches_nodes:
        return
    needs = due_after(metrics)
    soaks = {
        "node": ("the canary", policy.soak.node),
        "final": ("the last nodes", policy.soak.final),
    }
    for name, (where, seconds) in soaks.items():
        if seconds < needs and (seconds or name == "node"):
            yield finding(
                "N008",
                f"policy.soak.{name}",
                f"lasts {seconds:g} s, and pods on {where} are measured {needs:g} s after their "
                f"start: warm-up {metrics.warm_up:g} s, rates over {metrics.rate_window:g} s, "
                f"a look each {metrics.step:g} s.",
                f"Set policy.soak.{name} to {needs:g} or more, or lower metrics.warm_up.",
                warn=True,
            )

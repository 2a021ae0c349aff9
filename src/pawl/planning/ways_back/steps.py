"""The plan that takes a way back.

A rollback is no special mode. It is a plan with its own digest, made by the planners of each part
with what ran before as their target, run by the same runner under the same invariants. So it
survives crashes, pauses and approvals like any other. The newest part goes back first.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from pawl.model.actions import (
    AddControlPlane,
    AddNode,
    AnyAction,
    CloseNodes,
    EnableEtcdDowngrade,
    InstallAddOn,
    Landed,
    OpenNodes,
    ReplaceEtcdMachine,
    RetireControlPlane,
    RetireNode,
    StageBinaries,
    SwapApiServer,
    SwapController,
    SwapControlPlaneNode,
    SwapKubeProxy,
    SwapNode,
    UpgradeAddOns,
)
from pawl.model.actions.etcd_member import SwapMember
from pawl.model.errors import Refused
from pawl.model.facts.cluster import ClusterState
from pawl.model.findings import Finding, Severity
from pawl.model.plan import Origin, Plan, Step, Target
from pawl.model.settings.config import Config
from pawl.model.version import Version
from pawl.planning import add_ons as plan_add_ons
from pawl.planning import control_plane as plan_control_plane
from pawl.planning import etcd as plan_etcd
from pawl.planning import nodes as plan_nodes
from pawl.planning.api_stops import API_SERVER
from pawl.planning.draft import Draft
from pawl.planning.planner import source_of
from pawl.planning.ways_back.undo import Undo, pair
from pawl.planning.ways_back.ways import NOTHING, steps_to_undo
from pawl.rules import canary
from pawl.rules.run_view import RunView

PREFIX = "back/"

Restored = Mapping[tuple[str, str], str]
"""(component, host) -> the version that runs there once a snapshot is put back."""


def plan_back(
    plan: Plan, view: RunView, state: ClusterState, config: Config, kept: str = ""
) -> Plan:
    """Return the plan that takes back what `plan` did after the step `kept` ("" for all of it).

    Raises `Refused` with every reason when a step on the way cannot go back without a loss, or when
    there is nothing to take back."""
    changed = _changed_after(plan, view, state, kept)
    if closed := [back.exit.how for _, back in changed if back.closed]:
        raise Refused(
            [
                f"PAWL-P008 {reason.rstrip('.')}. Run `pawl rollback` to list the remaining "
                "rollback paths."
                for reason in dict.fromkeys(closed)
            ]
        )
    actions = [a for step, _ in changed for a in _apart(step.action)]
    warnings = tuple(_best_effort_warning(step, back) for step, back in changed if back.best_effort)
    found = _plan(plan, Origin(run=view.run, kept=kept), actions, state, config, warnings=warnings)
    if found is None:
        raise Refused(
            [
                f"PAWL-P008 There is nothing to roll back: nothing was changed after "
                f"{kept or 'the start'}. Run `pawl abort` to end the run and revert its temporary "
                "changes."
            ]
        )
    return found


def _best_effort_warning(step: Step, back: Undo) -> Finding:
    backup = f"{step.id.partition('/swap/')[0]}/{canary.BACKUP}"
    return Finding(
        code="PAWL-C029",
        severity=Severity.WARNING,
        subject="control plane",
        message=back.exit.how,
        remedy=f"If the old binary fails, restore the etcd snapshot of step {backup}.",
    )


def plan_before_restore(
    plan: Plan, view: RunView, state: ClusterState, config: Config, kept: str, restored: Restored
) -> Plan | None:
    """Return what is to be done before the snapshot of the step `kept` is put back: what came after
    it goes back as far as it can without a loss, and the `restored` binaries are staged. None where
    nothing is left to do. Members of etcd are left as they are: their data is put back anyway."""
    changed = _changed_after(plan, view, state, kept)
    actions: list[AnyAction] = [
        action
        for step, back in changed
        if not (back.closed or back.best_effort) and step.phase != "etcd"
        for action in _apart(step.action)
        if not isinstance(action, SwapMember)
    ]
    return _plan(plan, Origin(run=view.run, kept=kept), actions, state, config, restored)


def _apart(action: AnyAction) -> tuple[AnyAction, ...]:
    """Return what goes back of a step, as steps of their own."""
    return action.apart if isinstance(action, SwapControlPlaneNode) else (action,)


def _changed_after(
    plan: Plan, view: RunView, state: ClusterState, kept: str
) -> list[tuple[Step, Undo]]:
    ids = [s.id for s in plan.steps]
    if kept and kept not in ids:
        raise Refused(
            [
                f"PAWL-P008 The plan has no step {kept}. Run `pawl rollback` to list the "
                "rollback paths."
            ]
        )
    after = plan.steps[ids.index(kept) + 1 :] if kept else plan.steps
    return list(steps_to_undo(after, view, state))


def _plan(
    plan: Plan,
    origin: Origin,
    actions: list[AnyAction],
    state: ClusterState,
    config: Config,
    ready: Restored | None = None,
    warnings: tuple[Finding, ...] = (),
) -> Plan | None:
    """Return the plan that takes back these actions, given with the newest first, and lays binaries
    `ready`; None where that leaves nothing to do."""
    draft = Draft(
        state=state,
        target=_target(plan, actions, state),
        config=config,
        releases={},
        binaries=plan.binaries,
    )
    _add_ons(draft, actions, "after")
    _kube_proxies(draft, actions)
    _nodes(draft, actions)
    _control_plane(draft, actions, best_effort=bool(warnings))
    _etcd(draft, actions)
    _add_ons(draft, actions, "before")
    for (component, host), version in (ready or {}).items():
        there = draft.state.host(host)
        if there is None or there.of(component).chosen == version:
            continue  # it goes, as its predecessor still stands; or that runs already
        draft.add(
            f"restore/stage/{component}/{host}",
            StageBinaries(host=host, component=component, version=version),
            phase="etcd" if component == "etcd" else "control-plane",
            why="It runs once the snapshot is put back.",
        )
    if draft.problems:
        raise Refused(draft.problems)
    if not draft.steps:
        return None
    draft.add("landed", Landed(), why="Checks that each component runs its old release again.")
    return Plan(
        cluster=plan.cluster,
        target=draft.target,
        source=source_of(state),
        origin=origin,
        findings=warnings,
        pace=config.policy.pace,
        binaries=plan.binaries,
        graceful_stops=draft.graceful_stops,
        steps=tuple(_named(s) for s in draft.steps),
    ).sealed()


def _named(step: Step) -> Step:
    """Return the step under a name that tells it from one on the way there."""
    again = replace(NOTHING, how="It goes back already; to go forward again, make a new plan.")
    return replace(
        step, id=PREFIX + step.id, after=tuple(PREFIX + a for a in step.after), exit=again
    )


def _target(plan: Plan, actions: list[AnyAction], state: ClusterState) -> Target:
    """Return what ran before, as a target. The oldest steps come last, and decide. Members whose
    machines were made anew get the old image, but a downgrade wants them as they are."""
    etcd = kubernetes = ""
    for action in actions:
        if isinstance(action, SwapMember):
            etcd = action.source
        elif isinstance(action, EnableEtcdDowngrade):
            etcd = max(plan.source.versions["etcd"], key=Version.parse)
        elif source := action.source:
            kubernetes = source
    same = bool(etcd) and not plan_etcd.needs_downgrade(state, Version.parse(etcd))
    rebuilt = same and any(isinstance(a, ReplaceEtcdMachine) for a in actions)
    return replace(
        plan.target,
        kubernetes=kubernetes,
        etcd=etcd,
        etcd_strategy="replace" if rebuilt else "in-place",
        only=(),
    )


def _add_ons(draft: Draft, actions: list[AnyAction], when: str) -> None:
    """Take back the add-ons that were changed `before` the control plane, or `after` it."""
    for action in actions:
        if isinstance(action, InstallAddOn) and action.when == when:
            plan_add_ons.own_back(draft, action)
        elif isinstance(action, UpgradeAddOns) and when == "after":
            plan_add_ons.kubeadms_back(draft, action)


def _kube_proxies(draft: Draft, actions: list[AnyAction]) -> None:
    sources = {a.host: a.source for a in actions if isinstance(a, SwapKubeProxy)}
    for node in draft.state.nodes:
        if source := sources.get(node.host or node.name):
            plan_nodes.swap_proxy(draft, node, Version.parse(source))


def _nodes(draft: Draft, actions: list[AnyAction]) -> None:
    in_place = {a.node: a.source for a in actions if isinstance(a, SwapNode)}
    replaced = {}
    for action in actions:
        if isinstance(action, AddNode | RetireNode):
            old, new = pair(action)
            replaced[new] = action.source
            for name in (old, new):
                if draft.state.node(name) is None and draft.state.machine(name) is not None:
                    plan_nodes.remove(draft, name, Version.parse(action.source))
    closed = [n for a in actions if isinstance(a, CloseNodes) for n in a.nodes]
    if closed:
        draft.add(
            "nodes/open",
            OpenNodes(nodes=tuple(n for n in closed if draft.state.node(n) is not None)),
            why="The old nodes that still stand are needed again.",
        )
    for sources, replace_them in ((replaced, True), (in_place, False)):
        for source in dict.fromkeys(sources.values()):
            nodes = [n for n in draft.state.nodes if sources.get(n.name) == source]
            plan_nodes.go_back(draft, nodes, Version.parse(source), replace=replace_them)


def _control_plane(draft: Draft, actions: list[AnyAction], *, best_effort: bool) -> None:
    to: dict[tuple[str, str], Version] = {}
    for action in actions:
        match action:
            case SwapApiServer():
                to[API_SERVER, action.host] = Version.parse(action.source)
            case SwapController():
                to[action.component, action.host] = Version.parse(action.source)
            case AddControlPlane() | RetireControlPlane():
                _, new = pair(action)
                for c in draft.state.controllers:
                    if c.host == new:
                        to[c.component, new] = Version.parse(action.source)
                to[API_SERVER, new] = Version.parse(action.source)
    if to:
        plan_control_plane.go_back(draft, to, best_effort=best_effort)


def _etcd(draft: Draft, actions: list[AnyAction]) -> None:
    swaps = [a for a in actions if isinstance(a, SwapMember)]
    lowered = any(Version.parse(a.source) > Version.parse(a.target) for a in swaps)
    if lowered or any(isinstance(a, EnableEtcdDowngrade) for a in actions):
        plan_etcd.undo_downgrade(draft)
    elif swaps:
        plan_etcd.plan_etcd(draft)

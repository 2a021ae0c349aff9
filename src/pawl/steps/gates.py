"""Steps that change nothing: preflight, soak, the point of no return, the landed check."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from pawl.drain import releasing, temporary_changes
from pawl.engine import own_marks
from pawl.engine.context import Context
from pawl.model import accept
from pawl.model.actions import (
    Landed,
    PointOfNoReturn,
    Preflight,
    RetireControlPlane,
    Soak,
)
from pawl.model.actions.controllers import CONTROLLERS
from pawl.model.actions.gates import LAST, Gate
from pawl.model.dates import iso_date
from pawl.model.errors import StepFailed, Temporary, Unreachable
from pawl.model.facts import marks
from pawl.model.facts.cluster import ClusterState, Installed
from pawl.model.findings import Finding, Severity
from pawl.model.plan import Plan, Step
from pawl.model.plural import counted, some
from pawl.model.settings.config import Config
from pawl.model.similar_findings import why_unread
from pawl.model.version import Version
from pawl.moves.forecast import DrainForecast, forecast_drains, nodes_to_drain, unplanned_changes
from pawl.ports.observer import Part
from pawl.rules import checks, gate_condition, interrupted, invariants, skew
from pawl.rules.checks import hosts
from pawl.rules.drift import names
from pawl.rules.pool_sizes import shrinkage_blocker, shrunken_pools
from pawl.rules.root_causes import root_causes
from pawl.rules.run_view import UNHEALTHY, RunView
from pawl.steps import etcd_health, programs, startup
from pawl.steps.backup import renewed
from pawl.steps.executors import performs

LOOK_EVERY = 5.0
GUARDED: frozenset[Part] = frozenset({"etcd", "api", "nodes"})
"""What a look at the versions that a gate guards reads."""
HASH_EVERY = 60.0
"""Seconds between two comparisons of the members' data while soaking."""
RETURNS = 120.0
"""Seconds after the start of an API server in which a controller that ended without it runs again:
a kubelet starts it anew after 10, 20 and 40 s."""
LASTS = 15.0
"""Seconds for which something must be worse to be a regression, or be wrong to forbid a run or its
end: an election, a disk that stalls, a probe that timed out are over by then. Leases of controllers
last as long."""
_HEALTH = "C001 C002 C007 E001 E002 E005 E006 N001 N012 W001 W003 W004 W103 W104 W109"
MENDS = frozenset(f"PAWL-{code}" for code in _HEALTH.split())
"""Findings about health, and about what can be moved meanwhile. What was well when the plan was
made is mostly well again soon: somebody rolls out a Deployment, a node boots."""


@performs(Preflight)
async def preflight(action: Preflight, ctx: Context) -> str:
    """Run all checks again on fresh facts, right before the first change."""
    if not ctx.plan.binaries and any(s.action.installs(ctx.state) for s in ctx.plan.steps):
        raise StepFailed(
            "the plan was made from a saved state and holds no SHA-256 of what it installs: it is "
            "for a review. Make one of the live cluster: pawl plan."
        )
    began = standing = ctx.now()
    recovers = max(LASTS, ctx.policy.recovery_timeout)
    while True:
        ctx.safe_point()
        reasons, mends, note = await _forbidding(ctx)
        if not reasons:
            break
        standing = ctx.now() if mends else standing
        if ctx.now() - standing >= LASTS or ctx.now() - began >= recovers:
            told = "\n".join(f"  - {reason}" for reason in reasons)
            raise StepFailed(f"preflight found what forbids the run:\n{told}")
        ctx.waiting(reasons[0])
        await ctx.sleep(LOOK_EVERY)
    if len(ctx.state.members) > 1:
        await etcd_health.equal_hashes(ctx)
    ctx.evidence("before", ctx.state)
    return note


def clocks(plan: Plan, view: RunView, state: ClusterState, config: Config) -> list[str]:
    """Return which hosts' clocks would fail the preflight, if that is still to come.

    This is asked before the run takes the cluster, so that it does not take it from another
    pawl process in vain.
    """
    coming = (isinstance(s.action, Preflight) and not view.step(s.id).done for s in plan.steps)
    if view.aborted or not any(coming):
        return []
    facts = checks.Facts(state=state, target=plan.target, config=config)
    return [f.sentence() for f in _forbids(plan, hosts.clocks(facts))]


def _forbids(plan: Plan, findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings that refuse the run and that the plan does not waive."""
    return [
        f
        for f in findings
        if f.severity is Severity.BLOCKER and not plan.accepts(f.code, f.subject, f.uid)
    ]


async def _forbidding(ctx: Context) -> tuple[list[str], bool, str]:
    """Return what forbids the run now, whether all of that may be well again soon, and a note for
    the case that nothing does."""
    state = await ctx.look_everywhere()
    silent = [u for u in state.unread if not interrupted.explained(u, state, ctx.plan.target)]
    if silent:
        lost = why_unread(silent)
        raise Temporary(f"not everything could be read, so nothing is begun: {lost}", 5.0)
    moves = await _forecast(ctx, state)
    findings = checks.run(
        checks.Facts(state=state, target=ctx.plan.target, config=ctx.tools.config, moves=moves)
    )
    forbid = _forbids(ctx.plan, findings)
    ended = accept.ended(ctx.plan.waivers, iso_date(ctx.tools.clock.now()))
    mends = not ended and {f.code for f in forbid} <= MENDS
    reasons = [f.sentence() for f in root_causes(forbid, state)]
    reasons += [
        f"{x.workload} needs more temporary changes now ({x.what}) than the plan asks for: "
        "make a new plan."
        for x in (unplanned_changes(ctx.plan.temporary_changes, moves) if moves else ())
    ]
    reasons += ended
    unhealthy = {f"{w.namespace}/{w.kind}/{w.name}" for w in state.workloads if w.ready < w.desired}
    unhealthy.update(moves.unhealthy if moves else ())
    if unhealthy and not reasons:
        ctx.evidence(UNHEALTHY, sorted(unhealthy))
    warnings = sum(f.severity is Severity.WARNING for f in findings)
    note = f"nothing forbids the run; {counted(warnings, 'warning')}."
    return reasons, mends, note


async def _forecast(ctx: Context, state: ClusterState) -> DrainForecast | None:
    """Return what draining the nodes will need now; None if unknown or no node is drained."""
    if not nodes_to_drain(state, ctx.plan.target):
        return None
    try:
        facts = await ctx.workloads()
    except (Unreachable, Temporary):
        return None
    patience = ctx.timeouts.eviction
    return forecast_drains(facts, state, ctx.plan.target, pace=ctx.plan.pace, patience=patience)


@performs(PointOfNoReturn)
async def point_of_no_return(action: PointOfNoReturn, ctx: Context) -> str:
    """Put on record that the approval was given, and see to a fresh snapshot: it may have come long
    after the one that the plan has made. What the gate guards is asserted before and after that."""
    await _assert_guarded(action, ctx)
    await startup.require_restartable(ctx, *(server.host for server in ctx.state.api_servers))
    made = await renewed(ctx)
    so = await _assert_guarded(action, ctx)
    return f"passed with the approval {action.approval}{so}. {action.loses} {made}".rstrip()


async def _assert_guarded(action: Gate, ctx: Context) -> str:
    """Fail unless the gate's condition holds on fresh facts; return it for the step's note."""
    if action.guards is None:
        return ""
    here = tuple(name for name in action.guards.new if name not in ctx.quarantined)
    guards = msgspec.structs.replace(action.guards, new=here)
    if not here and not guards.held_back:
        return ""
    state = await ctx.look(parts=GUARDED)
    if silent := gate_condition.silent(guards, state):
        raise Temporary(f"{silent} This step needs it.", LOOK_EVERY)
    if other := gate_condition.unmet(guards, state):
        raise StepFailed(
            f"{other} This step requires: {gate_condition.sentence(guards)}. Somebody has "
            "changed that: make a new plan."
        )
    return f", while {gate_condition.sentence(guards)}"


@performs(Soak)
async def soak(action: Soak, ctx: Context) -> str:
    """Watch; what the gate guards is asserted at both ends. The time counts from the start of this
    attempt: what nobody watched is no soak. Where measurements are judged, it lasts until a look
    that began after its time passes; what they cannot tell, a person must. The last one, with
    nothing behind it to hold, takes twice its time at most and then says what could not be told."""
    await _assert_guarded(action, ctx)
    hosts = tuple(h.name for h in ctx.state.hosts)
    state = await ctx.look(*hosts)
    before = _regressions(state, state)
    if before:
        raise Temporary(f"the soak cannot begin: {before[0]}", LOOK_EVERY)
    baseline, began, found = state, ctx.now(), before
    over = began + action.seconds
    hashed = well = standing = began
    recovers = max(LASTS, ctx.policy.recovery_timeout)
    last, patience = action.gate == LAST, ctx.policy.gates.soak_extension
    while True:
        left = over - ctx.now()
        held = ctx.gates(over) if left <= 0 else ""
        told = last and left <= -min(patience, action.seconds)
        if left <= 0 and not found and (told or not held):
            so = await _assert_guarded(action, ctx)
            untold = f", but {held}" if held else "."
            return f"{action.seconds:.0f} s without a regression{so}{untold}"
        if held and not last and left <= -patience:
            ctx.pause(
                f"The soak is over, but {held} Look with `pawl verify`; if all is well, go on "
                "with: pawl resume.",
                by="gates",
            )
        ctx.safe_point()
        passed = f"soaked, but {held}" if held else _progress(action, ctx.now() - began)
        ctx.waiting(found[0] if found else passed)
        await ctx.sleep(1.0 if found else min(LOOK_EVERY, left if left > 0 else LOOK_EVERY))
        state = await ctx.look(*hosts)
        found = _regressions(state, baseline)
        lasting = _regressions(_without_rebooted(state, baseline), baseline)
        well = well if found else ctx.now()
        standing = standing if lasting else ctx.now()
        if ctx.now() - standing >= LASTS or ctx.now() - well >= recovers:
            raise StepFailed(
                f"{(lasting or found)[0]} It was seen {ctx.now() - began:.0f} s into the soak. "
                f"{ctx.way_back()}"
            )
        if not found and ctx.now() - hashed >= HASH_EVERY:
            await etcd_health.equal_hashes(ctx, only_ready=True)
            hashed = ctx.now()


def _progress(action: Soak, passed: float) -> str:
    """Return how far the soak is, in steps of 10 % so that the journal stays short."""
    tenth = int(10 * passed / action.seconds) * 10 if action.seconds else 100
    return f"soaking: {tenth} % of {action.seconds:.0f} s."


def _regressions(state: ClusterState, baseline: ClusterState) -> list[str]:
    """Return what is worse than when the soak began, unread sources included."""
    found = [f"etcd raises {a}." for a in sorted({a for m in state.members for a in m.alarms})]
    found += [f"etcd member {m.name} is not healthy." for m in state.members if not m.healthy]
    found += [f"API server {a.host} is not ready." for a in state.api_servers if not a.ready]
    found += [
        f"the balancer does not send traffic to {b.host or b.name}."
        for b in state.balancer
        if b.admin == "ready" and b.check == "down"
    ]
    for node in state.nodes:
        was = baseline.node(node.name)
        if was is not None and was.ready and not node.ready:
            found.append(f"node {node.name} is no longer Ready.")
    for host in state.hosts:
        before = baseline.host(host.name)
        if before is not None and before.reachable and not host.reachable:
            found.append(f"host {host.name} does not answer over SSH.")
        for it in host.installed:
            old = before.of(it.component) if before else it
            crashed = old.state and host.reachable and it.restarts > old.restarts
            if crashed and not _missed_the_api(host.name, it, state):
                found.append(f"{it.component} on {host.name} has crashed and was started again.")
    known = {u.source for u in baseline.unread}
    found += [
        f"{u.source} could not be read ({u.why})." for u in state.unread if u.source not in known
    ]
    return found


def _without_rebooted(state: ClusterState, baseline: ClusterState) -> ClusterState:
    """Return the state without the hosts that are down or were booted since the soak began, and
    without what runs there: somebody reboots them, and they come back by themselves."""
    booted = {h.name: h.boot_id for h in baseline.hosts}
    gone = [h.name for h in state.hosts if not h.reachable or h.boot_id != booted.get(h.name)]
    return msgspec.structs.replace(
        state,
        members=tuple(m for m in state.members if m.host not in gone),
        api_servers=tuple(a for a in state.api_servers if a.host not in gone),
        balancer=tuple(b for b in state.balancer if b.host not in gone),
        nodes=tuple(n for n in state.nodes if n.host not in gone),
        hosts=tuple(h for h in state.hosts if h.name not in gone),
        unread=tuple(u for u in state.unread if not any(names(u, h) for h in gone)),
    )


def _missed_the_api(host: str, it: Installed, state: ClusterState) -> bool:
    """Return whether a controller has ended because the one API server that it asks was away, the
    only one or the one beside it: it loses its Lease, and ends again for as long as nobody
    answers."""
    if it.component not in CONTROLLERS:
        return False
    if len(state.voters) == 2:  # every API server was down while either member restarted
        members = (state.installed(m.host, "etcd").since for m in state.voters)
        if it.since < max(members) + RETURNS:
            return True
    if len(state.api_servers) == 1:
        host = state.api_servers[0].host
    elif not skew.asks_beside(host, it.component, state):
        return False
    return it.since < state.installed(host, "kube-apiserver").since + RETURNS


@performs(Landed)
async def check_landed(action: Landed, ctx: Context) -> str:
    """Check each object on one full reading; return the step's note.

    A plan that goes back first reverts what the original run changed on workloads.
    """
    if ctx.plan.goes_back:
        await releasing.take_back(ctx)
        await temporary_changes.revert_changes(ctx, all_of_it=True)

    async def why() -> str:
        ctx.safe_point()
        return await _not_landed(action, ctx)

    if reason := await ctx.asked(why, LASTS, LOOK_EVERY):
        raise StepFailed(reason)
    await etcd_health.equal_hashes(ctx, only_ready=True)
    ctx.evidence("after", ctx.state)
    return (
        "every object runs the planned version, and what pawl had changed was given back."
        f"{_joined(ctx)}{''.join(f' {it}' for it in shrunken_pools(ctx.plan, ctx.state))}"
    )


def _joined(ctx: Context) -> str:
    """Return which nodes an autoscaler, or a group of machines, has made meanwhile from an older
    release, as a sentence with the remedy."""
    target, state = ctx.plan.target, ctx.state
    other = () if ctx.plan.goes_back else nodes_to_drain(state, target)
    old = [
        n.name
        for n in state.nodes
        if n.name in {*other} - ctx.quarantined
        and n.kubelet
        and Version.parse(n.kubelet) < Version.parse(target.kubernetes)
    ]
    told = f" An older kubelet runs on {some(old)}, which joined meanwhile: make a new plan."
    return told if old else ""


def _meant_to_last(plan: Plan) -> list[Step]:
    """Return the steps whose result must hold at the end of the run.

    Steps on a control-plane machine that a later hop replaced are left out.
    """
    lasting = [s for s in plan.steps if s.action.LASTS]
    retired = {s.action.host for s in lasting if isinstance(s.action, RetireControlPlane)}
    return [
        s
        for s in lasting
        if isinstance(s.action, RetireControlPlane) or s.action.place not in retired
    ]


async def _not_landed(action: Landed, ctx: Context) -> str:
    state = await ctx.look_everywhere()
    if not state.complete:
        lost = why_unread(state.unread)
        raise Temporary(f"what landed cannot be told, not everything could be read: {lost}", 5.0)
    behind = ctx.quarantined
    short = [
        s.id
        for s in _meant_to_last(ctx.plan)
        if s.action.node not in behind and s.action.reached(state) is False
    ]
    if short:
        return f"not landed: {', '.join(short)}. Look at it, then: pawl resume."
    if shrunken := shrinkage_blocker(ctx.plan, state):
        return shrunken
    kept = [
        n.name
        for n in state.nodes
        if n.name not in behind and (n.cordoned_by == ctx.owner or marks.marked(n))
    ]
    if kept:
        return f"node {', '.join(kept)} still carries a mark of pawl."
    # The object of a pod that has ended stays until it is collected, long after its node went.
    loose = [p for p in await own_marks.released(ctx) if not (p.terminating or p.finished)]
    if loose:
        pods = ", ".join(f"{p.namespace}/{p.name}" for p in loose)
        return f"pod {pods} was released by pawl and is still there."
    if lent := await own_marks.temporary_changes(ctx):
        changed = ", ".join(x.name for x in lent)
        return f"{changed} is still loosened by pawl: pawl resume gives it back."
    if others := await programs.all_others(ctx, behind):
        return " ".join(others)
    out = [b.name for b in state.balancer if b.admin != "ready"]
    if out:
        return f"API server {', '.join(out)} is not back in the balancer."
    if broken := invariants.violations(state):
        return f"the cluster is not as it must be: {' '.join(broken)}"
    return ""

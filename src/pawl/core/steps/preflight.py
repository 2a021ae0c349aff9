"""Repeat the checks of a plan against the live cluster, before its first change and before a
rollback returns to the old API server."""

from collections.abc import Iterable

from pawl.core.decision import dead_workers
from pawl.core.drain.planning.forecast import (
    DrainForecast,
    unplanned_changes,
)
from pawl.core.engine.context import Context
from pawl.core.model import waivers
from pawl.core.model.actions import (
    CheckRollbackReadiness,
    Preflight,
)
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.events import StateObserved
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding, Severity, Trait
from pawl.core.model.plan import Plan
from pawl.core.model.plural import counted
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.waivers import format_blockers
from pawl.core.preflight import checks
from pawl.core.preflight.checks import hosts
from pawl.core.rules import interrupted
from pawl.core.rules.root_causes import root_causes
from pawl.core.steps import etcd_health
from pawl.core.steps.applications import (
    wait_for_applications,
)
from pawl.core.steps.evictions import tested_forecast
from pawl.core.steps.executors import performs
from pawl.core.steps.groups.replacement import settle_replacements
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS, TRANSIENT_SECONDS
from pawl.core.steps.pod_network import take_baseline


@performs(Preflight)
async def preflight(action: Preflight, ctx: Context) -> str:
    """Repeat all preflight checks against the live cluster, immediately before the first change."""
    if not ctx.plan.binaries and any(s.action.installs(ctx.state) for s in ctx.plan.steps):
        raise StepFailed(
            "the plan was created from a saved state and has no checksums, so it is only for "
            "review. Create a plan from the live cluster with `pawl plan`."
        )
    for settled in await settle_replacements(ctx):
        ctx.waiting(settled)
    began = blocked_since = ctx.now()
    recovery_timeout = max(TRANSIENT_SECONDS, ctx.policy.recovery_timeout)
    while True:
        ctx.safe_point()
        reasons, is_recoverable, note = await _run_preflight_checks(ctx)
        if not reasons:
            break
        blocked_since = ctx.now() if is_recoverable else blocked_since
        if ctx.now() - blocked_since >= TRANSIENT_SECONDS or ctx.now() - began >= recovery_timeout:
            details = "\n".join(f"  - {reason}" for reason in reasons)
            raise StepFailed(f"preflight checks failed:\n{details}")
        ctx.waiting(reasons[0])
        await ctx.sleep(CHECK_INTERVAL_SECONDS)
    if len(ctx.state.members) > 1:
        await etcd_health.compare_hashes(ctx)
    ctx.applications.take_baseline()
    await wait_for_applications(ctx)
    ctx.record(StateObserved(when="before", state=ctx.state, **ctx.stamp()))
    return note + await take_baseline(ctx)


async def _cordon_down_workers(ctx: Context) -> None:
    """Cordon the workers that a rollback skips because they are down. Otherwise, they would get
    pods when they return with a kubelet that is too new. The next rollback uncordons them."""
    for worker in ctx.exclusion().unavailable:
        node = ctx.state.node(worker.node)
        if (
            worker.is_down
            and worker.is_ahead_of(ctx.plan.target)
            and node
            and not node.unschedulable
        ):
            # The report must not list this cordon as a temporary change to revert.
            async with ctx.effect("cordon-skipped", node.name, on_host=False):
                await ctx.ports.kube.cordon(node.name, ctx.owner)


@performs(CheckRollbackReadiness)
async def check_rollback_readiness(action: CheckRollbackReadiness, ctx: Context) -> str:
    """Check the objects again, because the rollback of the nodes can take hours. The API servers
    change next, so this step also cordons the workers that are left behind."""
    if action.rehearse:
        ctx.waiting("rehearsing the old API server on an etcd snapshot, which takes a few minutes.")
    state = ctx.exclusion().apply(await ctx.observe())
    found, gap = await ctx.ports.rollback_findings(state, ctx.plan, rehearse=action.rehearse)
    if blockers := [each for each in found if each.is_blocking and not ctx.accepts(each)]:
        details = "\n".join(f"  - {message}" for message in format_blockers(blockers))
        raise StepFailed(f"the cluster is no longer ready for the rollback:\n{details}")
    await _cordon_down_workers(ctx)
    notes = [each.sentence() for each in found if not each.is_blocking]
    notes += [f"Not checked: rehearsal of the rollback ({gap})"] if gap else []
    return " ".join(notes) or "no new findings"


def clock_blockers(plan: Plan, view: RunState, state: ClusterState, config: Config) -> list[str]:
    """Return the errors about the hosts' clocks that would fail the preflight checks, or [] if the
    run has no pending preflight step.

    This runs before the Lease is acquired, so that a run that cannot start does not take over from
    another pawl process.
    """
    pending = (isinstance(s.action, Preflight) and not view.step(s.id).done for s in plan.steps)
    if view.aborted or not any(pending):
        return []
    state = dead_workers.exclusion(plan, view, state, config.policy).apply(state)
    facts = checks.Facts(state=state, target=plan.target, config=config)
    return [f.sentence() for f in _unwaived_blockers(plan, hosts.clocks(facts))]


def _unwaived_blockers(plan: Plan, findings: Iterable[Finding]) -> list[Finding]:
    """Return the preflight findings that block the upgrade and for which the plan has no waiver."""
    return [
        f
        for f in findings
        if f.severity is Severity.BLOCKER and not plan.accepts(f.code, f.subject, f.uid)
    ]


async def _run_preflight_checks(ctx: Context) -> tuple[list[str], bool, str]:
    """Observe the cluster and run the preflight checks once, without retrying.

    Returns:
        The reasons that block the run, whether all of them may resolve on their own, and the step's
            note for the case that there are none.
    """
    await ctx.observe_all()
    excluded, config = ctx.exclusion(), ctx.ports.config
    state = excluded.apply(ctx.state)
    unread = [u for u in state.unread if not interrupted.explained(u, state, ctx.plan.target)]
    if unread:
        details = describe_unread(unread)
        raise Temporary(f"cannot start, because some sources could not be read: {details}", 5.0)
    moves = await _forecast(ctx, state)
    findings = checks.run(
        checks.Facts(
            state=state, target=ctx.plan.target, config=config, moves=moves, excluded=excluded
        )
    )
    blockers = _unwaived_blockers(ctx.plan, findings)
    expired = waivers.expiry_errors(ctx.plan.waivers, iso_date(ctx.ports.clock.now()))
    is_recoverable = not expired and all(f.has(Trait.RECOVERABLE) for f in blockers)
    reasons = [f.sentence() for f in root_causes(blockers, state)]
    reasons += [
        f"{x.workload} now needs a temporary change ({x.kind}) that the plan does not include. "
        "Create a new plan."
        for x in (unplanned_changes(ctx.plan.temporary_changes, moves) if moves else ())
    ]
    reasons += expired
    warnings = sum(f.severity is Severity.WARNING for f in findings)
    note = f"preflight checks passed; {counted(warnings, 'warning')}."
    return reasons, is_recoverable, note


async def _forecast(ctx: Context, state: ClusterState) -> DrainForecast | None:
    """Predict how the planned node drains will affect the current workloads. Returns None if the
    workloads cannot be read."""
    try:
        facts = await ctx.workloads()
    except Unreachable, Temporary:
        return None
    return await tested_forecast(ctx, facts, state)

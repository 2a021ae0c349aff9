"""The last step of a run, which verifies that the cluster has reached the plan's target."""

import msgspec

from pawl.core.drain.execution import temporary_changes
from pawl.core.drain.planning.forecast import (
    nodes_to_upgrade,
)
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.engine.upgrade_records import record_restored_templates, record_rollback
from pawl.core.model.actions import (
    SyncKubeadmConfig,
    UpgradeApiServer,
    UpgradeController,
    UpgradeEtcdMember,
    VerifyUpgrade,
)
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Refused, StepFailed, Temporary
from pawl.core.model.events import NodesLeftOut, StateObserved
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.version import Version
from pawl.core.planning.omissions import describe_omissions
from pawl.core.planning.planner import remaining_steps
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.rules import health, interrupted, invariants, skew
from pawl.core.rules.drift import is_about_host
from pawl.core.rules.excluded_workers import Exclusion, workers_of
from pawl.core.rules.pool_sizes import missing_machines_blocker, shrunken_pools
from pawl.core.steps import binaries, cleanup, cordons, etcd_health
from pawl.core.steps.applications import (
    wait_for_applications,
    wait_for_recovery,
)
from pawl.core.steps.executors import performs
from pawl.core.steps.groups.template import terraform_note
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS, TRANSIENT_SECONDS
from pawl.core.steps.pod_network import verify_reverted_network
from pawl.core.steps.static_pods import pending_mirror_pods_note


@performs(VerifyUpgrade)
async def verify_upgrade(action: VerifyUpgrade, ctx: Context) -> str:
    """Read the full cluster state, verify that every component has reached its planned version, and
    return a summary for the journal.

    A rollback plan first reverts the original run's temporary changes to workloads.
    """
    if ctx.plan.is_rollback:
        await temporary_changes.revert_changes(ctx, include_in_use=True)
        await record_rollback(ctx.ports, ctx.plan, ctx.state)
        await record_restored_templates(ctx.ports, ctx.plan, ctx.state)
    await cordons.restore_scale_down(ctx)

    async def blocker() -> str | None:
        ctx.safe_point()
        return await _verification_blocker(action, ctx)

    if reason := await ctx.poll(blocker, TRANSIENT_SECONDS, CHECK_INTERVAL_SECONDS):
        raise StepFailed(reason)
    await _require_machines(ctx)
    await _require_controllers(ctx)
    if await wait_for_applications(ctx) or await wait_for_recovery(ctx):
        await ctx.observe_all()
    await etcd_health.compare_hashes(ctx, only_ready=True)
    network_note = await verify_reverted_network(ctx)
    ctx.record(StateObserved(when="after", state=ctx.state, **ctx.stamp()))
    omissions = "; ".join(describe_omissions(ctx.state, ctx.plan.target, ctx.ports.config))
    subject = f"excluded or skipped: {omissions}. Every other" if omissions else "every"
    return (
        f"{subject} component runs the planned version, and all temporary changes are reverted."
        f"{_late_nodes_note(ctx)}{''.join(f' {it}' for it in shrunken_pools(ctx.plan, ctx.state))}"
        f"{await pending_mirror_pods_note(ctx) if ctx.plan.is_rollback else ''}"
        f"{network_note}{await terraform_note(ctx)}"
    ) + await cleanup.remove_unneeded(ctx)


async def _require_machines(ctx: Context) -> None:
    """Wait until the groups have replaced the machines that they lost during the run."""

    async def blocker() -> str | None:
        ctx.safe_point()
        return missing_machines_blocker(ctx.plan, await ctx.observe())

    if missing_machines_blocker(ctx.plan, ctx.state) and (
        reason := await ctx.poll(blocker, ctx.timeouts.machine_ready, CHECK_INTERVAL_SECONDS)
    ):
        raise StepFailed(
            f"{reason} Check its size and its failed launches, then run `pawl run`. If the "
            "smaller size is intended, run `pawl runs abort`, which keeps the upgrade."
        )


async def _require_controllers(ctx: Context) -> None:
    """Wait until the controllers are healthy, if the run has changed the control plane. The planner
    does not notice a crashing controller that has the target version."""

    async def blocker() -> str | None:
        ctx.safe_point()
        state = await ctx.observe(*(c.host for c in ctx.state.controllers))
        return _controller_blocker(state)

    is_changed = any(step.phase == "control-plane" for step in ctx.plan.steps)
    if not (is_changed and _controller_blocker(ctx.state)):
        return
    if reason := await ctx.poll(blocker, ctx.policy.recovery_timeout, CHECK_INTERVAL_SECONDS):
        raise StepFailed(f"{reason} {ctx.rollback_advice()}")


def _controller_blocker(state: ClusterState) -> str | None:
    found = (health.assess(state, c.host, c.component) for c in state.controllers)
    return next((f"{each}." for each in found if not each.works), None)


def _late_nodes_note(ctx: Context) -> str:
    """Record the nodes with an older kubelet that the plan did not include, and return a message
    about them, or "" if there are none."""
    target, state = ctx.plan.target, ctx.state
    pending = {*(() if ctx.plan.is_rollback else nodes_to_upgrade(state, target))} - ctx.quarantined
    old = [
        n.name
        for n in state.nodes
        if n.name in pending
        and n.kubelet
        and Version.parse(n.kubelet) < Version.parse(target.kubernetes)
    ]
    if not old:
        return ""
    ctx.record(NodesLeftOut(nodes=tuple(old), **ctx.stamp()))
    return suggestion(t" To upgrade {abbreviate(old)}, run `pawl plan {target.options:raw}`.")


async def _verification_blocker(action: VerifyUpgrade, ctx: Context) -> str | None:
    await ctx.observe_all()
    state = ctx.exclusion().apply(ctx.state)
    ignored = interrupted.hosts_out_of_scope(state, ctx.plan.target)
    if unread := [u for u in state.unread if not any(is_about_host(u, h) for h in ignored)]:
        details = describe_unread(unread)
        raise Temporary(
            f"cannot verify the upgrade; some sources could not be read: {details}", 5.0
        )
    quarantined = ctx.quarantined
    if unavailable := ctx.unavailable_worker_blocker():
        return unavailable
    marked = [
        n.name
        for n in state.nodes
        if n.name not in quarantined and (n.cordoned_by == ctx.owner or markers.has_pawl_taint(n))
    ]
    if marked:
        return f"node {', '.join(marked)} is still cordoned or tainted by pawl."
    if difference := _target_blocker(ctx, state):
        return difference
    changed_nodes = {step.action.node for step in ctx.plan.steps} - quarantined
    if unready := [n.name for n in state.nodes if n.name in changed_nodes and not n.ready]:
        return f"node {abbreviate(unready)} is not Ready. Repair it, then run `pawl run`."
    if changes := await ownership.temporary_changes(ctx):
        changed = ", ".join(x.name for x in changes)
        return f"{changed} still has a temporary change. Run `pawl run` to revert it."
    if mismatches := await binaries.all_mismatches(ctx, state):
        return " ".join(mismatches)
    drained = [b.name for b in state.balancer if b.admin != "ready"]
    if drained:
        return f"API server {', '.join(drained)} is not back in the load balancer."
    early = set(skew.nodes_ahead_of_emulation(state))  # The operator has chosen `--emulate`.
    others = tuple(node for node in state.nodes if node.name not in early)
    if broken := invariants.violations(msgspec.structs.replace(state, nodes=others)):
        return f"the cluster violates an invariant: {' '.join(broken)}"
    return None


def _target_blocker(ctx: Context, state: ClusterState) -> str | None:
    """Plan the run's target again, and return an error message if any change is left."""
    skipped = tuple(w for w in workers_of(state) if w.node in ctx.quarantined)
    state = Exclusion(workers=skipped).apply(state)
    plan_again = f"Run `pawl runs abort`, then `{_planning_command(ctx.plan)}`."
    try:
        steps = remaining_steps(ctx.plan, state, ctx.ports.config)
    except Refused as refusal:
        cause = refusal.blockers[0].message
        return f"the cluster has not reached the target: {cause} {plan_again}"
    steps = [step for step in steps if not ctx.skips(step.action)]
    for action in (step.action for step in steps):
        if isinstance(action, SyncKubeadmConfig) and state.kubeadm is None:
            raise Temporary("cannot read the ConfigMap kube-system/kubeadm-config.", 5.0)
        # A new plan would be refused until the component is healthy.
        if (
            isinstance(action, UpgradeApiServer | UpgradeController | UpgradeEtcdMember)
            and action.source == action.target
        ):
            return (
                f"{action.component} on {action.location} has the planned version, but is not "
                "in service. Check it with `pawl status`, repair it, then run `pawl run`."
            )
    if not steps:
        return None
    needed = abbreviate([step.id for step in steps])
    return f"the cluster has not reached the target. These steps remain: {needed}. {plan_again}"


def _planning_command(plan: Plan) -> str:
    """Return the command that creates a new plan for the same target."""
    target = plan.target
    if not plan.origin:
        return target.command
    return RollbackRequest.for_target(target, plan.origin.run).command

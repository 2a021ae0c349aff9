"""The upgrade steps that check the cluster without changing it: the preflight checks, the soak
period, the approval of the point of no return, and the final verification."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from pawl.core.decision import dead_workers, gate_condition
from pawl.core.drain.execution import temporary_changes
from pawl.core.drain.planning.forecast import (
    DrainForecast,
    forecast_drains,
    nodes_to_upgrade,
    unplanned_changes,
)
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.engine.host_sampling import SAMPLED_WORKERS, HostSampler
from pawl.core.engine.upgrade_records import record_restored_templates, record_rollback
from pawl.core.model import waivers
from pawl.core.model.actions import (
    CheckRollbackReadiness,
    PointOfNoReturn,
    Preflight,
    Soak,
    SyncKubeadmConfig,
    UpgradeApiServer,
    UpgradeController,
    UpgradeEtcdMember,
    VerifyUpgrade,
)
from pawl.core.model.actions.checkpoints import FINAL_SOAK, Gate
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Refused, StepFailed, Temporary, Unreachable
from pawl.core.model.events import NodesLeftOut, StateObserved
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState, Installed
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.version import Version
from pawl.core.model.waivers import format_blockers
from pawl.core.planning.omissions import describe_omissions
from pawl.core.planning.planner import remaining_steps
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.ports.observer import StatePart
from pawl.core.preflight import checks, interrupted, invariants, skew
from pawl.core.preflight.checks import hosts
from pawl.core.preflight.drift import is_about_host
from pawl.core.preflight.excluded_workers import Exclusion, workers_of
from pawl.core.preflight.pool_sizes import missing_machines_blocker, shrunken_pools
from pawl.core.preflight.root_causes import root_causes
from pawl.core.steps import binaries, cleanup, cordons, etcd_health, startup
from pawl.core.steps.applications import (
    regression_blocker,
    wait_for_applications,
    wait_for_recovery,
)
from pawl.core.steps.backup import refresh_snapshot
from pawl.core.steps.executors import performs
from pawl.core.steps.groups.replacement import settle_replacements
from pawl.core.steps.groups.template import terraform_note
from pawl.core.steps.pod_network import require_pod_network, take_baseline, verify_reverted_network
from pawl.core.steps.static_pods import pending_mirror_pods_note

CHECK_INTERVAL_SECONDS = 5.0
VERSION_PARTS: frozenset[StatePart] = frozenset({"etcd", "api", "nodes"})
"""The parts of the cluster state that pawl reads to confirm that components run the expected
versions at a soak or approval step."""
HASH_INTERVAL_SECONDS = 60.0
"""The interval between comparisons of the etcd members' data during a soak."""
CONTROLLER_RECOVERY_SECONDS = 120.0
"""For this many seconds after an API server starts, a controller restart is attributed to that
server's downtime. The kubelet restarts the controller after 10, 20 and 40 seconds."""
TRANSIENT_SECONDS = 15.0
"""The seconds that a problem must last before it fails a preflight, soak or verification. Leader
elections, disk stalls and probe timeouts end sooner, and controller Leases last this long."""
_HEALTH = "C001 C002 C007 E001 E002 E005 E006 N001 N012 W101 W103 W104 W109 W117"
RECOVERABLE_CODES = frozenset(f"PAWL-{code}" for code in _HEALTH.split())
"""The codes of the preflight findings about cluster health and whether nodes can be drained. If
these checks passed at planning time, they usually pass again soon, for example after a Deployment
rollout or a node reboot."""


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


@performs(CheckRollbackReadiness)
async def check_rollback_readiness(action: CheckRollbackReadiness, ctx: Context) -> str:
    """Check the objects again, because the rollback of the nodes can take hours."""
    if action.rehearse:
        ctx.waiting("rehearsing the old API server on an etcd snapshot, which takes a few minutes.")
    state = ctx.exclusion().apply(await ctx.observe())
    found, gap = await ctx.ports.rollback_findings(state, ctx.plan, rehearse=action.rehearse)
    if blockers := [each for each in found if each.is_blocking and not ctx.accepts(each)]:
        details = "\n".join(f"  - {message}" for message in format_blockers(blockers))
        raise StepFailed(f"the cluster is no longer ready for the rollback:\n{details}")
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
    is_recoverable = not expired and {f.code for f in blockers} <= RECOVERABLE_CODES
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
    except (Unreachable, Temporary):
        return None
    patience = ctx.timeouts.eviction
    return forecast_drains(
        facts, state, ctx.plan.target, pace=ctx.plan.pace, eviction_timeout=patience
    )


@performs(PointOfNoReturn)
async def point_of_no_return(action: PointOfNoReturn, ctx: Context) -> str:
    """Record the approval to pass a point of no return. Take a new etcd snapshot if the approval
    came long after the last one.

    The checkpoint's condition is verified both before and after the snapshot.
    """
    ctx.progress("checking the hosts, the applications and the links between etcd members.")
    await _require_condition(action, ctx)
    await startup.require_restartable(ctx, *(server.host for server in ctx.state.api_servers))
    await wait_for_applications(ctx)
    await etcd_health.wait_for_links(ctx)
    snapshot_note = await refresh_snapshot(ctx)
    if snapshot_note:  # A snapshot can take minutes.
        await etcd_health.wait_for_links(ctx)
    await wait_for_applications(ctx, outages_only=True)
    condition = await _require_condition(action, ctx)
    note = f"passed with the approval {action.approval}{condition}. {action.consequence}"
    return f"{note} {snapshot_note}".rstrip()


async def _require_condition(action: Gate, ctx: Context) -> str:
    """Check that the components run the versions that the plan expects at a soak or approval step,
    and raise an error if they do not. Return a description of the expected state for the
    journal."""
    if action.condition is None:
        return ""
    hosts = tuple(name for name in action.condition.new if name not in ctx.quarantined)
    guards = msgspec.structs.replace(action.condition, new=hosts)
    if not hosts and not guards.held_back:
        return ""
    state = await ctx.observe(parts=VERSION_PARTS)
    if unknown := gate_condition.unknown_version_message(guards, state):
        raise Temporary(f"{unknown} This step cannot continue without it.", CHECK_INTERVAL_SECONDS)
    if violation := gate_condition.unmet_reason(guards, state):
        raise StepFailed(
            f"{violation} The cluster was changed outside pawl: at this step, the plan expects "
            f"that {gate_condition.describe_condition(guards)}. Create a new plan."
        )
    return f", while {gate_condition.describe_condition(guards)}"


@performs(Soak)
async def soak(action: Soak, ctx: Context) -> str:
    """Monitor the cluster's health for the soak period, and check at its start and end that the
    components run the expected versions.

    The time restarts with each attempt, because unmonitored time does not count. With metric health
    checks, the soak continues until an evaluation that started after the soak time passes. If the
    results stay inconclusive, the run pauses for the operator. The final soak pauses only if data
    is missing. Otherwise, it runs for at most twice its duration and reports inconclusive checks.
    """
    await _require_condition(action, ctx)
    hosts = tuple(h.name for h in ctx.state.hosts)
    # The rollback advice needs the add-on versions, which only a full observation reads.
    state = await (ctx.observe_all() if action.scope == "add-on" else ctx.observe(*hosts))
    initial = _regressions(state, state)
    if initial:
        raise Temporary(f"the soak cannot begin: {initial[0]}", CHECK_INTERVAL_SECONDS)
    baseline, began, regressions = state, ctx.now(), initial
    ends_at = began + action.seconds
    hashed_at = healthy_at = stable_at = began
    recovery_timeout = max(TRANSIENT_SECONDS, ctx.policy.recovery_timeout)
    is_final, extension = action.scope == FINAL_SOAK, ctx.policy.metric_checks.soak_extension
    sampler, is_sample = HostSampler(), False
    canaries = action.condition.new[:SAMPLED_WORKERS] if action.condition else ()
    while True:
        remaining = ends_at - ctx.now()
        blocker = ctx.gates(ends_at) if remaining <= 0 else ""
        metrics = ctx.view().metric_checks
        may_give_up = is_final and not (metrics and metrics.lacks_data)
        gives_up = may_give_up and remaining <= -min(extension, action.seconds)
        degraded = regression_blocker(ctx, since=ends_at)
        may_end = remaining <= 0 and not (regressions or degraded) and (gives_up or not blocker)
        if may_end and not is_sample:
            if action.scope == "add-on":
                await require_pod_network(ctx)
            condition = await _require_condition(action, ctx)
            blocker = blocker or ctx.applications.prober_gap()
            suffix = f", but {blocker}" if blocker else "."
            return f"{action.seconds:.0f} s without a regression{condition}{suffix}"
        if blocker and not may_give_up and remaining <= -extension:
            ctx.pause(
                f"The soak is over, but {blocker} Check with `pawl verify`, and if the cluster is "
                "healthy, run `pawl run`.",
                by="metric-checks",
            )
        ctx.safe_point()
        status = f"soaked, but {blocker}" if blocker else _progress(action, ctx.now() - began)
        ctx.waiting(regressions[0] if regressions else degraded or status)
        await ctx.sleep(
            1.0
            if regressions or may_end
            else min(CHECK_INTERVAL_SECONDS, remaining if remaining > 0 else CHECK_INTERVAL_SECONDS)
        )
        # Restart counts accumulate, so the last poll finds a crash that the samples have missed.
        is_sample = not (regressions or may_end or (remaining > 0 and ctx.now() >= ends_at))
        if is_sample:
            await ctx.observe(*sorted(sampler.next_hosts(ctx.state).union(canaries)), nodes=())
        else:
            await ctx.observe(*hosts)
        state = ctx.exclusion().apply(ctx.state)
        regressions = _regressions(state, baseline)
        lasting = _regressions(_without_rebooted(state, baseline), baseline)
        healthy_at = healthy_at if regressions else ctx.now()
        stable_at = stable_at if lasting else ctx.now()
        if ctx.now() - stable_at >= TRANSIENT_SECONDS or ctx.now() - healthy_at >= recovery_timeout:
            raise StepFailed(
                f"{(lasting or regressions)[0]} It was seen {ctx.now() - began:.0f} s into the "
                "soak. "
                f"{ctx.rollback_advice()}"
            )
        if not regressions and ctx.now() - hashed_at >= HASH_INTERVAL_SECONDS:
            await etcd_health.compare_hashes(ctx, only_ready=True)
            hashed_at = ctx.now()


def _progress(action: Soak, elapsed: float) -> str:
    """Describe the soak's progress in steps of 10%, to limit the number of journal entries."""
    percent = int(10 * elapsed / action.seconds) * 10 if elapsed < action.seconds else 100
    return f"soaking: {percent} % of {action.seconds:.0f} s."


def _regressions(state: ClusterState, baseline: ClusterState) -> list[str]:
    """Return the cluster health problems that have appeared since the earlier observation
    `baseline`, including data sources that cannot be read."""
    problems = [
        f"etcd alarm {a} is active." for a in sorted({a for m in state.members for a in m.alarms})
    ]
    problems += [f"etcd member {m.name} is not healthy." for m in state.members if not m.healthy]
    problems += [f"API server {a.host} is not ready." for a in state.api_servers if not a.ready]
    problems += [
        f"the load balancer does not send traffic to {b.host or b.name}."
        for b in state.balancer
        if b.admin == "ready" and b.check == "down"
    ]
    for node in state.nodes:
        previous = baseline.node(node.name)
        if previous is not None and previous.ready and not node.ready:
            problems.append(f"node {node.name} is no longer Ready.")
    for host in state.hosts:
        before = baseline.host(host.name)
        if before is not None and before.reachable and not host.reachable:
            problems.append(f"host {host.name} is unreachable over SSH.")
        for installed in host.installed:
            old = before.component(installed.component) if before else installed
            # A mirror pod can report the restarts during a machine's boot late.
            is_comparable = old.state and host.reachable if host.ssh else old.state == "up"
            crashed = is_comparable and installed.restarts > old.restarts
            if crashed and not _restarted_by_api_outage(host.name, installed, state):
                problems.append(f"{installed.component} on {host.name} has crashed and restarted.")
    known = {u.source for u in baseline.unread}
    problems += [
        f"{u.source} could not be read ({u.why})." for u in state.unread if u.source not in known
    ]
    return problems


def _without_rebooted(state: ClusterState, baseline: ClusterState) -> ClusterState:
    """Return the cluster state without the hosts that are down or have rebooted since the soak
    period began.

    Their components are omitted too, because a rebooted host recovers automatically.
    """
    boot_ids = {h.name: h.boot_id for h in baseline.hosts}
    lost = {n.host for n in state.nodes if n.is_lost}
    rebooted = [
        h.name
        for h in state.hosts
        if (h.ssh_failed if h.ssh else h.name in lost) or h.boot_id != boot_ids.get(h.name)
    ]
    return msgspec.structs.replace(
        state,
        members=tuple(m for m in state.members if m.host not in rebooted),
        api_servers=tuple(a for a in state.api_servers if a.host not in rebooted),
        balancer=tuple(b for b in state.balancer if b.host not in rebooted),
        nodes=tuple(n for n in state.nodes if n.host not in rebooted),
        hosts=tuple(h for h in state.hosts if h.name not in rebooted),
        unread=tuple(u for u in state.unread if not any(is_about_host(u, h) for h in rebooted)),
    )


def _restarted_by_api_outage(host: str, installed: Installed, state: ClusterState) -> bool:
    """Return whether a controller exited because its only API server was unavailable.

    A controller that uses the local or only API server loses its Lease during that server's
    restart, and keeps exiting until the server is back.
    """
    facts = state.host(host)
    if installed.component not in CONTROLLERS or (facts and not facts.ssh):
        return False
    if len(state.voters) == 2:  # With two members, all API servers are down while either restarts.
        members = (state.installed(m.host, "etcd").since for m in state.voters)
        if installed.since < max(members) + CONTROLLER_RECOVERY_SECONDS:
            return True
    if len(state.api_servers) == 1:
        host = state.api_servers[0].host
    elif not skew.uses_local_api_server(host, installed.component, state):
        return False
    return (
        installed.since
        < state.installed(host, "kube-apiserver").since + CONTROLLER_RECOVERY_SECONDS
    )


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
        down = [f"{c.component} on {c.host}" for c in state.controllers if not c.healthy]
        return f"{abbreviate(down)} is not healthy." if down else None

    is_changed = any(step.phase == "control-plane" for step in ctx.plan.steps)
    if not is_changed or all(controller.healthy for controller in ctx.state.controllers):
        return
    if reason := await ctx.poll(blocker, ctx.policy.recovery_timeout, CHECK_INTERVAL_SECONDS):
        raise StepFailed(f"{reason} {ctx.rollback_advice()}")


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
    return f" To upgrade {abbreviate(old)}, run `pawl plan {target.options}`."


async def _verification_blocker(action: VerifyUpgrade, ctx: Context) -> str | None:
    await ctx.observe_all()
    state = ctx.exclusion().apply(ctx.state)
    if not state.complete:
        details = describe_unread(state.unread)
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

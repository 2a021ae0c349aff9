"""Monitor the cluster for a fixed time after a change, and fail if its health regresses."""

import msgspec

from pawl.core.engine.context import Context
from pawl.core.engine.host_sampling import SAMPLED_WORKERS, HostSampler
from pawl.core.model.actions import (
    Soak,
)
from pawl.core.model.actions.checkpoints import FINAL_SOAK
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.rules import health
from pawl.core.rules.drift import is_about_host
from pawl.core.steps import etcd_health
from pawl.core.steps.applications import (
    regression_blocker,
)
from pawl.core.steps.executors import performs
from pawl.core.steps.expected_versions import require_condition
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS, TRANSIENT_SECONDS
from pawl.core.steps.pod_network import require_pod_network

HASH_INTERVAL_SECONDS = 60.0
"""The interval between comparisons of the etcd members' data during a soak."""


@performs(Soak)
async def soak(action: Soak, ctx: Context) -> str:
    """Monitor the cluster's health for the soak period, and check at its start and end that the
    components run the expected versions.

    The time restarts with each attempt, because unmonitored time does not count. With metric health
    checks, the soak continues until an evaluation that started after the soak time passes. If the
    results stay inconclusive, the run pauses for the operator. The final soak pauses only if data
    is missing. Otherwise, it runs for at most twice its duration and reports inconclusive checks.
    """
    await require_condition(action, ctx)
    hosts = tuple(h.name for h in ctx.state.hosts)
    # The rollback advice needs the add-on versions, which only a full observation reads.
    state = await (ctx.observe_all() if action.scope == "add-on" else ctx.observe(*hosts))
    if initial := _regressions(state, state, only_lasting=True):
        raise Temporary(f"the soak cannot begin: {initial[0]}", CHECK_INTERVAL_SECONDS)
    baseline, began, regressions = state, ctx.now(), _regressions(state, state)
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
            condition = await require_condition(action, ctx)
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
        lasting = _regressions(_without_rebooted(state, baseline), baseline, only_lasting=True)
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


def _regressions(
    state: ClusterState, baseline: ClusterState, *, only_lasting: bool = False
) -> list[str]:
    """Return the cluster health problems that have appeared since the earlier observation
    `baseline`, including data sources that cannot be read. `only_lasting` omits those that are
    expected to end by themselves."""
    problems = [
        f"etcd alarm {a} is active." for a in sorted({a for m in state.members for a in m.alarms})
    ]
    for each in health.problems(state):
        if each.is_reliable:
            continue  # Its further restarts are counted below.
        is_recovering = each.works or _follows_restart(
            state, each.host, each.component, state.taken_at
        )
        if not (only_lasting and is_recovering):
            problems.append(f"{each}.")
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
            if crashed and not _follows_restart(
                state, host.name, installed.component, installed.since
            ):
                problems.append(f"{installed.component} on {host.name} has crashed and restarted.")
    known = {u.source for u in baseline.unread}
    problems += [
        f"{u.source} could not be read ({u.why})." for u in state.unread if u.source not in known
    ]
    return problems


def _follows_restart(state: ClusterState, host: str, component: str, at: float) -> bool:
    """Return whether a controller's exit at the time `at` is the result of an earlier step. The
    other components were healthy when their steps ended, and must stay so."""
    return component in CONTROLLERS and health.follows_restart(state, host, component, at)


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
        controllers=tuple(c for c in state.controllers if c.host not in rebooted),
        balancer=tuple(b for b in state.balancer if b.host not in rebooted),
        nodes=tuple(n for n in state.nodes if n.host not in rebooted),
        hosts=tuple(h for h in state.hosts if h.name not in rebooted),
        unread=tuple(u for u in state.unread if not any(is_about_host(u, h) for h in rebooted)),
    )

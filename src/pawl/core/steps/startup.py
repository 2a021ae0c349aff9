"""Verify that the components on a host could start again, before any of them is stopped."""

from collections.abc import Collection

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Target
from pawl.core.model.waivers import format_blockers
from pawl.core.preflight.checks.boot import boot_blockers
from pawl.core.preflight.checks.hosts import automatic_reboots, disk_blockers
from pawl.core.preflight.checks.startup import restart_blockers
from pawl.core.steps.reachability import wait_for_host


async def require_restartable(
    ctx: Context, *names: str, restarted: Collection[str] = (), reboots: bool = False
) -> None:
    """Read the hosts again, and fail if a component there would not start after a stop.

    The plan may be days old. Waived findings do not count, and a rollback checks only disk space.

    Args:
        restarted: The components that are about to restart.
        reboots: Whether the hosts are about to reboot.

    Raises:
        StepFailed: With every blocker.
        Interrupted: Another control plane host may reboot automatically, and the run was paused.
    """
    gate.enforce(ctx, await _peers_stay_up(ctx, names))
    state = ctx.state
    if not all(ctx.recent_reads.is_current(state.host(n), needs_startup=True) for n in names):
        state = await ctx.observe(*names, parts=frozenset({"startup"}))
    plan, config = ctx.plan, ctx.ports.config
    found: list[Finding] = []
    for host in (h for h in map(state.host, names) if h and h.ssh):
        current = host if host.reachable else await wait_for_host(ctx, host.name)
        found += disk_blockers(current, ctx.state, plan.target, config)
        if not plan.is_rollback:
            found += boot_blockers(current, ctx.state, restarted, reboots=reboots)
            found += restart_blockers(current, ctx.state, plan.target, config)
    waived = {(f.code, f.subject) for f in plan.findings if f.waived}
    if blockers := [f.sentence() for f in found if (f.code, f.subject) not in waived]:
        raise StepFailed(
            f"{' '.join(blockers)} This prevents a restart on {', '.join(names)}. After the fix, "
            "run `pawl run`."
        )


async def _peers_stay_up(ctx: Context, names: Collection[str]) -> Verdict:
    """Check that no other etcd or control plane host has a pending reboot that another program can
    start. The gate sees only a reboot that has begun, and a poll does not look for one."""
    state, plan = ctx.state, ctx.plan
    if plan.is_rollback or plan.is_repair or ctx.view().aborted:
        return HOLDS
    control_plane = [h.name for h in state.hosts if h.ssh and h.roles != ("worker",)]
    if set(control_plane).isdisjoint(names):
        return HOLDS
    blockers = automatic_reboots(state)
    peers = [name for name in control_plane if name in blockers and name not in names]
    if not peers:
        return HOLDS
    state = await ctx.observe(*peers, parts=frozenset({"startup"}))
    pending = [blockers[h.name] for h in state.hosts if h.name in peers and h.awaits_reboot]
    if found := [each for each in pending if not ctx.accepts(each, is_late=True)]:
        return Violated("\n".join([*format_blockers(found), "Then run `pawl run`."]), "pause")
    return HOLDS


async def kubelet_restart_blocker(ctx: Context, name: str) -> str | None:
    """Return why a working kubelet would not start again. Unlike `require_restartable`, this also
    applies to a rollback, because it protects a restart that the plan does not require."""
    state = await ctx.observe(name, parts=frozenset({"startup"}))
    host = await wait_for_host(ctx, name)
    found = restart_blockers(host, state, Target(reboot="always"), ctx.ports.config)
    return " ".join(each.sentence() for each in found) or None

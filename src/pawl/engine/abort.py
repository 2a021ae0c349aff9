"""Give back everything that a run has taken, when it is aborted.

Cordons and taints carry pawl's mark, so the cluster tells what to give back. A balancer has no room
for a mark, so the journal tells what the run itself drained: what a person took out stays out. A
step that was cut off half way is finished first.
"""

from __future__ import annotations

from msgspec.structs import replace

from pawl.drain import releasing, temporary_changes
from pawl.engine.context import Context
from pawl.model.actions.api_server import RollApiServer
from pawl.model.binaries import checksums_for
from pawl.model.errors import StepFailed, Temporary, Unreachable
from pawl.model.facts import marks
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan, Step
from pawl.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.rules.run_view import RunView
from pawl.steps import api_server, component, nodes, perform

HELD = ("nodes", "load balancer")
"""Sources that show what pawl holds."""


async def revert_all(ctx: Context, plan: Plan, view: RunView, told: list[str]) -> str:
    """Give back cordons, taints and places in the balancer; a sentence on what was given back.
    `told` gets its parts, also those before an error: who begins again finds the rest.

    What cannot be finished keeps nothing else from being given back; it is raised at the end."""
    finished: set[str] = set()
    failed: StepFailed | None = None
    state = await ctx.look_everywhere()
    for step_id in view.interrupted:
        step = next((s for s in plan.steps if s.id == step_id), None)
        if step is not None and step.action.half_done(state):
            try:
                told.append(await _finish(ctx, step))
                finished.add(step.action.host)
            except StepFailed as error:
                failed = failed or error
    state = await _seen(ctx)
    for node in state.nodes:
        if node.cordoned_by == ctx.owner or marks.leaving(node):
            await nodes.give_back(ctx, node.name)
            told.append(f"{node.name} is in use again.")
        if await nodes.reopen(ctx, node):
            told.append(f"Re-opened {node.name}.")
    told += await machines(ctx)
    told += await releasing.take_back(ctx)
    told += await temporary_changes.revert_changes(ctx, all_of_it=True)
    for host in _out_of_balancer(state):
        if host in {*view.drained, *finished}:
            await api_server.enter_balancer(ctx, host)
            told.append(f"{host} serves behind the balancer again.")
        elif host in _hosts_of(plan):
            told.append(f"{host} stays out of the balancer: it was not this run that took it out.")
    if failed is not None:
        raise failed
    return " ".join(told) or "There was nothing to give back."


async def machines(ctx: Context, *, over: bool = True) -> list[str]:
    """Let the provider of machines go on with what was suspended for this run, or for one that was
    killed, and make what runs now; a sentence on each. `over`: whether the run is."""
    provider = ctx.tools.machines
    runs = {
        m.name: release
        for m in ctx.state.machines
        for part in ["kubelet" if "worker" in m.roles else "kube-apiserver"]
        if (release := ctx.state.installed(m.name, part).runs)
    }
    held = await provider.held(runs, over=over) if provider is not None else ()
    if provider is None or not held:
        return []
    checksums = {
        m.name: checksums_for(
            ctx.plan.binaries,
            m.name,
            runs[m.name],
            WORKER if "worker" in m.roles else CONTROL_PLANE,
        )
        for m in ctx.state.machines
        if m.name in runs
    }
    async with ctx.effect("give-back-machines", " ".join(held), on_host=False):
        await provider.give_back(runs, over=over, checksums=checksums)
    return [*held]


async def _seen(ctx: Context) -> ClusterState:
    """Read the cluster; raise `Unreachable` if nodes or balancer could not be read.

    An unread list shows no cordon, and an abort that left one behind could not be repeated.
    """
    state = await ctx.look_everywhere()
    for unread in state.unread:
        if unread.source in HELD:
            raise Unreachable(f"{unread.source} could not be read: {unread.why}")
    return state


def _out_of_balancer(state: ClusterState) -> list[str]:
    """Return the hosts whose ready API server gets no new connections from the balancer."""
    return [
        b.host
        for b in state.balancer
        if b.admin != "ready" and (server := state.api_server(b.host)) is not None and server.ready
    ]


def _hosts_of(plan: Plan) -> set[str]:
    """Return the hosts whose API server the plan takes out for a while."""
    return {s.action.host for s in plan.steps if isinstance(s.action, RollApiServer)}


async def _finish(ctx: Context, step: Step) -> str:
    """Bring the half-done step to its safe end, or back to its safe beginning."""
    ctx.step = replace(ctx.step, id=step.id)
    for last in (False, False, True):
        try:
            await perform(step.action, ctx)
            return f"{step.id} was half done and is finished."
        except component.WentBack as error:
            return f"{step.id} was half done: {error}"
        except (StepFailed, Unreachable) as error:
            if last or not isinstance(error, Temporary | Unreachable):
                why = f"{step.id} is half done and cannot be finished now: {error}"
                raise StepFailed(why) from error
            await ctx.sleep(2.0)
    raise AssertionError("unreachable")

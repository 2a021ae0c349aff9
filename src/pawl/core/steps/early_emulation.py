"""Check that the nodes work with API servers that emulate an older version."""

from pawl.core.engine.context import Context
from pawl.core.model.actions import CheckNodeHealth
from pawl.core.model.actions.action import is_unread
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.plural import abbreviate, counted
from pawl.core.planning.early_emulation import next_steps
from pawl.core.steps.executors import performs

RECOVERY_SECONDS = 30.0
"""The time that a kubelet has to reconnect after the restart of its API server."""


@performs(CheckNodeHealth)
async def check_node_health(action: CheckNodeHealth, ctx: Context) -> str:
    """Fail if a node or a pod of kube-proxy has become unhealthy since the plan was made."""

    async def problem() -> str | None:
        ctx.safe_point()
        state = await ctx.observe()
        if is_unread(state, "nodes"):
            return "the nodes could not be read."
        if failed := [n.name for n in map(state.node, action.nodes) if n and not n.ready]:
            return f"node {abbreviate(failed)} is no longer Ready."
        if action.unready_proxies is not None:
            proxy = await ctx.ports.add_ons.read(KUBE_PROXY)
            if proxy and proxy.unready > action.unready_proxies:
                return f"{counted(proxy.unready, 'kube-proxy pod', 'are')} not Ready."
        return None

    if reason := await ctx.poll(problem, RECOVERY_SECONDS, 2.0):
        raise StepFailed(
            f"{reason} The emulation may be the cause. {next_steps(ctx.state)} Before an upgrade, "
            "end this run with `pawl runs abort`."
        )
    return "the nodes and kube-proxy are healthy."

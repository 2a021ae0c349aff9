"""Wait for the DaemonSet pods on a new node before any workload is moved to it.

The response to a pod that is not Ready depends on the DaemonSet's state on the other nodes:

- Ready on all of them: the run pauses if the pod is not Ready within the timeout.
- Ready on some, or unknown: pawl waits for the timeout, and then only reports the pod.
- Ready on none: pawl only reports it, because the DaemonSet was already broken.
"""

from __future__ import annotations

from collections.abc import Sequence

from pawl.core.drain.inventory.daemonset_gaps import DaemonSetGap, daemonset_gaps
from pawl.core.engine.context import Context, Interrupted


async def wait_for_daemonsets(ctx: Context, node: str) -> str:
    """Wait for a node's DaemonSet pods to become Ready, and return a message about those that are
    not.

    Pauses the run and raises `Interrupted` if a pod that is Ready on all other nodes times out.
    """
    seconds = ctx.timeouts.daemonsets_ready
    if not seconds:
        return ""
    poller = _DaemonSetPoller(ctx, node)
    timed_out = await poller.until_ready(seconds)
    only_here = [x for x in poller.awaited if x.fails_only_here] if timed_out else []
    if only_here:
        reason = (
            f"{only_here[0]}. This did not change for {seconds:.0f} s, so pawl does not move pods "
            f"to {node}. Fix it, then run `pawl run`."
        )
        ctx.pause(reason, by="pawl")
        raise Interrupted(reason)
    return "".join(f"; {x}" for x in poller.missing) + poller.unread


class _DaemonSetPoller:
    """Tracks the DaemonSet pods that a node is missing.

    The workloads are read again once the missing pods are Ready. When the node's network comes up,
    its startup taints are removed and more DaemonSets are scheduled on it.
    """

    def __init__(self, ctx: Context, node: str) -> None:
        self.ctx, self.node = ctx, node
        self.missing: Sequence[DaemonSetGap] = ()
        self.unread = ""

    @property
    def awaited(self) -> list[DaemonSetGap]:
        """Return the DaemonSet pods that a new node still has to wait for. DaemonSets that fail on
        all other nodes too are excluded."""
        return [x for x in self.missing if not x.fails_everywhere]

    async def until_ready(self, seconds: float) -> str | None:
        # The first new machine starts the phase in which pods are moved.
        await self.ctx.drains.begin()
        await self._read()
        return await self.ctx.poll(self._blocker, seconds)

    async def _blocker(self) -> str | None:
        self.ctx.safe_point()
        if not self.awaited:
            return None
        pods = await self.ctx.ports.kube.pods_on(self.node)
        ready = {f"{p.namespace}/{p.owner}" for p in pods if p.ready and not p.terminating}
        if unready := [x for x in self.awaited if _workload_name(x.daemon) not in ready]:
            return f"{unready[0]}."
        await self._read()
        return f"{self.awaited[0]}." if self.awaited else None

    async def _read(self) -> None:
        facts = await self.ctx.workloads()
        if not facts.complete:
            self.unread = f"; its DaemonSets could not be determined ({facts.unread[0].source})"
        new_nodes = [n.name for n in facts.nodes if n.name not in self.ctx.plan.source.cordoned]
        self.missing = daemonset_gaps(facts, self.node, new_nodes)


def _workload_name(daemon: str) -> str:
    """Convert a DaemonSet's name from the form "kube-system/cni" to the form
    "kube-system/DaemonSet/cni", which includes the kind."""
    namespace, _, name = daemon.partition("/")
    return f"{namespace}/DaemonSet/{name}"

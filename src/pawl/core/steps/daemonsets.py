"""Wait for the DaemonSet pods on a new node before any workload is moved to it.

The response to a pod that is not Ready depends on the DaemonSet's state on the other nodes:

- Ready on all of them: the run pauses if the pod is not Ready within the timeout.
- Ready on some, or unknown: pawl waits for the timeout, and then only reports the pod.
- Ready on none: pawl only reports it, because the DaemonSet was already broken.
"""

from collections.abc import Sequence

from pawl.core.drain.execution.move_checks import unread_workloads
from pawl.core.drain.inventory.daemonset_gaps import DaemonSetGap, daemonset_gaps
from pawl.core.drain.inventory.node_filters import DAEMON_TOLERATIONS, node_mismatch
from pawl.core.drain.planning.lost_daemonsets import lost_daemonsets
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import Temporary
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.outages import Regression
from pawl.core.model.waivers import format_blocker
from pawl.core.steps.applications import pause_for

DAEMONSETS = "daemonsets"
"""The milestone that lists the DaemonSets of the node that a step replaces."""
LABEL_POLL_SECONDS = 5.0


async def keeps_daemonsets(ctx: Context, old: str) -> Verdict:
    """Repeat PAWL-W128 for a node that is deleted before its successor exists."""
    if not ctx.view().aborted:
        for found in lost_daemonsets(await _read_workloads(ctx), [old], surge=False):
            if not ctx.accepts(found):
                why = format_blocker(found)
                return Violated(
                    f"{why} Then run `pawl runs abort`, and create a new plan.", "pause"
                )
    return HOLDS


async def record_daemonsets(ctx: Context, old: str) -> None:
    """Record the DaemonSets that have a Ready pod on a node that will be replaced."""
    pods = await ctx.ports.kube.pods_on(old)
    names = {
        f"{p.namespace}/{p.owner}" for p in pods if p.ready and p.owner.startswith("DaemonSet/")
    }
    if names or ctx.has_reached(DAEMONSETS):
        ctx.reach(DAEMONSETS, " ".join(sorted(names)))


async def require_same_daemonsets(ctx: Context, old: str, new: str, *, taints: bool) -> None:
    """Wait until the recorded DaemonSets of the node `old` also select its successor `new`.

    Controllers can take minutes to label a new node and to remove its startup taints. If `taints`
    is false, only labels are compared.

    Raises:
        Interrupted: A DaemonSet would lose a pod, and the run was paused.
    """
    accepted = {name for name, pods in ctx.view().accepted_regressions.items() if not pods}
    expected = set((ctx.milestone(DAEMONSETS) or "").split()) - accepted
    lost: list[Regression] = []

    async def blocker() -> str | None:
        ctx.safe_point()
        facts = await _read_workloads(ctx)
        lost[:] = [
            Regression(
                subject=c.key,
                problem=f"{c.key} loses its pod on {old}, because it excludes nodes that {why}, "
                f"such as the successor {new}. Fix that node and the group's template.",
            )
            for node in facts.nodes
            if node.name == new
            for c in facts.controllers
            if c.key in expected
            if (why := node_mismatch(node, c.shape, DAEMON_TOLERATIONS, taints=taints))
        ]
        return lost[0].problem if lost else None

    if (
        expected
        and not ctx.view().aborted
        and await ctx.poll(blocker, ctx.timeouts.daemonsets_ready, LABEL_POLL_SECONDS)
    ):
        pause_for(ctx, lost)


async def _read_workloads(ctx: Context) -> Workloads:
    """Read the workloads. Raises `Temporary` if a required list was readable only at planning."""
    facts = await ctx.workloads()
    known = {f.subject for f in ctx.plan.findings if f.code == Code.WORKLOADS_UNREAD}
    for gap in (g for g in facts.gaps if g.source in ("DaemonSet", "Node", "Pod")):
        unread = unread_workloads(gap.source, gap.why)
        if not (ctx.view().aborted or unread.subject in known or ctx.accepts(unread)):
            raise Temporary(f"the {gap.source} list can no longer be read: {gap.why}.", 5.0)
    return facts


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
        facts = await _read_workloads(self.ctx)
        if not facts.complete:
            self.unread = f"; its DaemonSets could not be determined ({facts.unread[0].source})"
        new_nodes = [n.name for n in facts.nodes if n.name not in self.ctx.plan.source.cordoned]
        self.missing = daemonset_gaps(facts, self.node, new_nodes)


def _workload_name(daemon: str) -> str:
    """Convert a DaemonSet's name from the form "kube-system/cni" to the form
    "kube-system/DaemonSet/cni", which includes the kind."""
    namespace, _, name = daemon.partition("/")
    return f"{namespace}/DaemonSet/{name}"

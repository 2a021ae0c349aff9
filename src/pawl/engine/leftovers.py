"""What another pawl process has taken out of service is put back, whatever becomes of this run.

A process that dies, or is fenced, between a stop and a start leaves an etcd member or an API
server down; one more fault, and the cluster stops. Each host keeps on record what a process has
stopped there for a while, with the version and the flags that ran, and which API servers it has
drained, and tells it when the next one claims it. That one puts it back as it was before anything
else is done, unless its own plan is to finish it; and before it ends it looks once more, so that a
run which is refused or fails leaves nothing down either.

That includes what the run itself has stopped: it may fail between a stop and a start, be stopped
where one step ends several static pods, or lose its journal.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from pawl.engine.context import Context
from pawl.engine.guard import Guard
from pawl.model.actions.action import Swap
from pawl.model.errors import Fenced, StepFailed, Unreachable
from pawl.model.facts import stacked
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan
from pawl.model.settings.layout import COMPONENTS
from pawl.model.settings.load_balancer import LoadBalancerConfig
from pawl.rules.run_view import RunView
from pawl.steps import api_server, etcd_health, startup_failure


class Out(NamedTuple):
    """A component that is out of service on a host: stopped, when `version` says what ran there
    before; an API server that is only drained, when it is "". `by`: who left it so."""

    host: str
    component: str
    version: str
    by: str = "another pawl"

    def __str__(self) -> str:
        return f"{self.component} on {self.host}"


class Leftovers:
    """What other processes have left, as the hosts have told `guard`, for a run of `plan`."""

    def __init__(self, guard: Guard, plan: Plan, balancer: LoadBalancerConfig | None) -> None:
        self._guard = guard
        self._balancer_host = balancer.host if balancer else ""
        self._plan = plan
        self._tried: set[Out] = set()

    @property
    def hosts(self) -> tuple[str, ...]:
        """Return the hosts where another process left something out of service."""
        left, own = self._guard.left, self._guard.own
        return tuple(host for host in left if any(not own(it) for it in left[host]))

    def due(self, view: RunView, state: ClusterState) -> list[Out]:
        """Return what must be put back now and is not this plan's to finish."""
        return [
            it
            for it in self._found(state)
            if it not in self._tried
            and _still_out(it, state)
            and not _planned(it, self._plan, view, state)
        ]

    async def put_back(self, ctx: Context, out: Sequence[Out]) -> None:
        """Put each of them back once; a failure is tried again at the end of the run."""
        self._tried.update(out)
        for told in await _put_back(ctx, out):
            ctx.waiting(told)

    async def leave_none(self, ctx: Context) -> list[str]:
        """Put everything back when the run ends early; return a sentence on each.

        That includes what this run was to finish, what it has stopped itself, and what a process
        without a Lease stopped meanwhile.
        """
        try:
            await self._guard.claim(list(self._guard.left))
        except Fenced:  # one host may say so falsely; each of the others decides for itself
            await _put_back(ctx, self._found(ctx.state, own=True))
            raise
        return await _put_back(ctx, self._found(ctx.state, own=True))

    def _found(self, state: ClusterState, *, own: bool = False) -> list[Out]:
        """Return what was left, in the order of repair: a kubelet that starts static pods first,
        then etcd, then API servers. `own`: also what this run has left."""

        def order(it: Out) -> tuple[bool, int, str]:
            first = it.component == "kubelet" and bool(stacked.pods_of(it.host, state))
            return (not first, COMPONENTS.index(it.component), it.host)

        servers = {b.name: b.host for b in state.balancer}
        told: dict[tuple[str, str], Out] = {}
        for host, several in self._guard.left.items():
            for it in several:
                ours = self._guard.own(it)
                if ours and not own:
                    continue
                by = "this run" if ours else "another pawl"
                if it.what == "stopped" and it.name in COMPONENTS:
                    told[host, it.name] = Out(host, it.name, it.version, by)
                at = servers.get(it.name) if it.what == "drained" else None
                if at and host in (at, self._balancer_host):  # no other host may say so
                    drained = Out(at, api_server.COMPONENT, "", by)
                    told.setdefault((at, api_server.COMPONENT), drained)
        return sorted(told.values(), key=order)


def _still_out(it: Out, state: ClusterState) -> bool:
    """Return whether it is out of service by these facts."""
    if not it.version:
        entry = state.balancer_member(it.host)
        return entry is not None and entry.admin != "ready"
    host = state.host(it.host)
    return host is not None and host.reachable and not host.of(it.component).up


def _planned(it: Out, plan: Plan, view: RunView, state: ClusterState) -> bool:
    """Return whether this run will finish it.

    It will if it has begun a step on that host, or if its next swap starts from what was chosen
    there. A swap that comes later would never have its turn: those before it wait while anything
    else is down. A run that is aborted finishes only what is half done.
    """
    if len(plan.source.members) == 2 and state.installed(it.host, "etcd").state == "down":
        return False  # two members have no quorum now: end the downtime first
    names = {it.host, *(n.name for n in state.nodes if n.host == it.host)}
    left = [s for s in plan.steps if not view.step(s.id).done]
    begun = [s.action for s in left if s.action.place in names and view.step(s.id).attempts]
    if view.aborted and it.version:
        return any(action.half_done(state) for action in begun)
    if begun:
        return True
    first = next((s.action for s in left if isinstance(s.action, Swap)), None)
    if first is None or first.component != it.component or first.place not in names:
        return False
    return bool(it.version) and first.source != it.version


async def _put_back(ctx: Context, out: Sequence[Out]) -> list[str]:
    """Start and un-drain them as they were before; returns a sentence on each. What cannot be put
    back keeps nothing else down."""
    told: dict[Out, str] = {}
    same_cause: dict[tuple[str, str], list[Out]] = {}
    for it in out:
        ctx.waiting(f"{it} was left out of service by {it.by}, and is put back.")
        try:
            if it.component == "etcd" and it.version:
                found = (await ctx.look(it.host)).host(it.host)
                if what := etcd_health.other_disk(ctx, found):
                    raise StepFailed(f"the host has {what}, and a voter without its log does harm.")
            if it.version:
                async with ctx.effect("revive", f"{it.host}/{it.component}") as epoch:
                    revive = partial(ctx.tools.runtime.revive, it.host, it.component, epoch)
                    await startup_failure.unless_crashing(ctx, it.host, it.component, revive)
        except (StepFailed, Unreachable) as error:
            # A kubelet that is down keeps all its static pods down. Report that once.
            failed = same_cause.setdefault((it.host, str(error).replace(it.component, "")), [])
            failed.append(it)
            names = ", ".join(each.component for each in failed)
            subject = f"{names} on {it.host} {'was' if len(failed) == 1 else 'were'}"
            told |= dict.fromkeys(failed, "")
            told[it] = f"{subject} left stopped by {it.by}, and cannot be started: {error}"
    for it in out:
        if it in told:
            continue
        runs = f"runs {it.version} again" if it.version else "is in use again"
        told[it] = f"{it} was left out of service by {it.by}, and {runs}."
        try:
            await _serves(ctx, it)
        except (StepFailed, Unreachable) as error:
            told[it] = f"{it} was left out of service by {it.by}, and is not well yet: {error}"
    return [sentence for sentence in told.values() if sentence]


async def _serves(ctx: Context, it: Out) -> None:
    if it.component == "etcd":
        seconds = ctx.timeouts.member_healthy
        why = partial(etcd_health.not_healthy, it.host)
        await ctx.until(why, it.host, seconds=seconds, parts=etcd_health.ETCD)
    elif it.component == api_server.COMPONENT:
        await api_server.enter_balancer(ctx, it.host)

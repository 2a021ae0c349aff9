"""Restore components that a pawl process took out of service, regardless of how this run ends.

A process that crashes or is fenced between a stop and a start leaves an etcd member or API server
down, and one more failure would then take down the cluster. Each host therefore records which
components pawl has temporarily stopped, with their version and flags, and which API servers pawl
has drained. The host returns these records to the next process that claims it.

That process restores the components before doing anything else, unless its own plan is about to
complete their upgrade. It checks again before it exits, so that a refused or failed run leaves
nothing down. This also covers components that the run itself stopped, because a run can fail
between a stop and a start, be interrupted while stopping static pods, or lose its journal.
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
    """A component that is stopped, or an API server that is drained.

    `version` is the version that ran before the stop, or "" for a drained API server. `by`
    describes the responsible process.
    """

    host: str
    component: str
    version: str
    by: str = "another pawl"

    def __str__(self) -> str:
        return f"{self.component} on {self.host}"


class Leftovers:
    """Restores the components that the hosts have reported as out of service."""

    def __init__(self, guard: Guard, plan: Plan, balancer: LoadBalancerConfig | None) -> None:
        self._guard = guard
        self._balancer_host = balancer.host if balancer else ""
        self._plan = plan
        self._tried: set[Out] = set()

    @property
    def hosts(self) -> tuple[str, ...]:
        """Return the hosts on which another process left a component out of service."""
        records, is_own = self._guard.left, self._guard.own
        return tuple(
            host for host in records if any(not is_own(record) for record in records[host])
        )

    def due(self, view: RunView, state: ClusterState) -> list[Out]:
        """Return the components to restore now, except those whose upgrade this run will
        complete."""
        return [
            outage
            for outage in self._found(state)
            if outage not in self._tried
            and _still_out(outage, state)
            and not _planned(outage, self._plan, view, state)
        ]

    async def put_back(self, ctx: Context, out: Sequence[Out]) -> None:
        """Try once to restore each component. Failures are retried when the run ends."""
        self._tried.update(out)
        for note in await _put_back(ctx, out):
            ctx.waiting(note)

    async def leave_none(self, ctx: Context) -> list[str]:
        """Restore all components when the run ends early, and return one sentence for each.

        This includes components whose upgrade this run was going to complete, those that it stopped
        itself, and those that a process without the Lease has stopped since the run began.
        """
        try:
            await self._guard.claim(list(self._guard.left))
        # One host may be wrong about the epoch. The other hosts check it independently.
        except Fenced:
            await _put_back(ctx, self._found(ctx.state, own=True))
            raise
        return await _put_back(ctx, self._found(ctx.state, own=True))

    def _found(self, state: ClusterState, *, own: bool = False) -> list[Out]:
        """Return the components that are out of service, in the order in which to restore them.

        A kubelet that runs static pods comes first, then etcd, then API servers. If `own` is true,
        the components that this run took out of service are included.
        """

        def order(outage: Out) -> tuple[bool, int, str]:
            first = outage.component == "kubelet" and bool(stacked.pods_of(outage.host, state))
            return (not first, COMPONENTS.index(outage.component), outage.host)

        servers = {b.name: b.host for b in state.balancer}
        outages: dict[tuple[str, str], Out] = {}
        for host, records in self._guard.left.items():
            for record in records:
                is_own = self._guard.own(record)
                if is_own and not own:
                    continue
                by = "this run" if is_own else "another pawl"
                if record.what == "stopped" and record.name in COMPONENTS:
                    outages[host, record.name] = Out(host, record.name, record.version, by)
                server_host = servers.get(record.name) if record.what == "drained" else None
                # Other hosts are not trusted to report a drain.
                if server_host and host in (server_host, self._balancer_host):
                    drained = Out(server_host, api_server.COMPONENT, "", by)
                    outages.setdefault((server_host, api_server.COMPONENT), drained)
        return sorted(outages.values(), key=order)


def _still_out(it: Out, state: ClusterState) -> bool:
    """Return whether the cluster state confirms that the component is out of service."""
    if not it.version:
        entry = state.balancer_member(it.host)
        return entry is not None and entry.admin != "ready"
    host = state.host(it.host)
    return host is not None and host.reachable and not host.of(it.component).up


def _planned(it: Out, plan: Plan, view: RunView, state: ClusterState) -> bool:
    """Return whether this run will bring the component back as part of a step.

    This is the case if the run has started a step on that host, or if its next upgrade step starts
    from the version that is selected there. A later step would never start, because the steps
    before it wait while any component is down. An aborted run only completes half-completed steps.
    """
    if len(plan.source.members) == 2 and state.installed(it.host, "etcd").state == "down":
        return False  # A two-member cluster has lost quorum, so end the downtime first.
    names = {it.host, *(n.name for n in state.nodes if n.host == it.host)}
    remaining = [s for s in plan.steps if not view.step(s.id).done]
    started = [s.action for s in remaining if s.action.place in names and view.step(s.id).attempts]
    if view.aborted and it.version:
        return any(action.half_done(state) for action in started)
    if started:
        return True
    first = next((s.action for s in remaining if isinstance(s.action, Swap)), None)
    if first is None or first.component != it.component or first.place not in names:
        return False
    return bool(it.version) and first.source != it.version


async def _put_back(ctx: Context, out: Sequence[Out]) -> list[str]:
    """Restart the stopped components and re-enable the drained ones; return one sentence for each.

    A failure for one component does not prevent the others from being restored.
    """
    notes: dict[Out, str] = {}
    same_cause: dict[tuple[str, str], list[Out]] = {}
    for outage in out:
        ctx.waiting(f"Restoring {outage}, which was left out of service by {outage.by}.")
        try:
            if outage.component == "etcd" and outage.version:
                found = (await ctx.look(outage.host)).host(outage.host)
                if mismatch := etcd_health.other_disk(ctx, found):
                    raise StepFailed(
                        f"the host has {mismatch}, and starting a voting member without its Raft "
                        "log is unsafe."
                    )
            if outage.version:
                async with ctx.effect("revive", f"{outage.host}/{outage.component}") as epoch:
                    revive = partial(ctx.tools.runtime.revive, outage.host, outage.component, epoch)
                    await startup_failure.unless_crashing(
                        ctx, outage.host, outage.component, revive
                    )
        except (StepFailed, Unreachable) as error:
            # A kubelet that is down keeps all its static pods down. Report that once.
            failed = same_cause.setdefault(
                (outage.host, str(error).replace(outage.component, "")), []
            )
            failed.append(outage)
            names = ", ".join(each.component for each in failed)
            subject = f"{names} on {outage.host} {'was' if len(failed) == 1 else 'were'}"
            notes |= dict.fromkeys(failed, "")
            notes[outage] = f"{subject} left stopped by {outage.by}, and cannot be started: {error}"
    for outage in out:
        if outage in notes:
            continue
        outcome = f"runs {outage.version} again" if outage.version else "is in use again"
        notes[outage] = f"{outage} was left out of service by {outage.by}, and {outcome}."
        try:
            await _serves(ctx, outage)
        except (StepFailed, Unreachable) as error:
            notes[outage] = (
                f"{outage} was left out of service by {outage.by}, and is still unhealthy: {error}"
            )
    return [sentence for sentence in notes.values() if sentence]


async def _serves(ctx: Context, it: Out) -> None:
    if it.component == "etcd":
        seconds = ctx.timeouts.member_healthy
        condition = partial(etcd_health.not_healthy, it.host)
        await ctx.until(condition, it.host, seconds=seconds, parts=etcd_health.ETCD)
    elif it.component == api_server.COMPONENT:
        await api_server.enter_balancer(ctx, it.host)

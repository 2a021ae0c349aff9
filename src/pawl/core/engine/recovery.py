"""Restore components that a pawl process took out of service, regardless of how this run ends.

A process that crashes or is fenced between a stop and a start leaves an etcd member or API server
down, and one more failure would then take down the cluster. Each host therefore records which
components pawl has temporarily stopped, with their version and flags, and which API servers pawl
has drained. The host returns these records to the next process that claims it.

That process restores the components before doing anything else, unless its own plan is about to
complete their upgrade. It checks again if that step has to wait, and before it exits, so that a
refused or failed run leaves nothing down. This also covers components that the run itself stopped,
because a run can fail between a stop and a start, be interrupted while stopping static pods, or
lose its journal.
"""

from collections.abc import Sequence

from pawl.core.engine.context import Context
from pawl.core.engine.executor import OutOfService, StepExecutor
from pawl.core.engine.fence import Fence
from pawl.core.model.actions import RepairComponent
from pawl.core.model.actions.action import ComponentAction, is_unread
from pawl.core.model.errors import Fenced
from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.layout import CONTAINERD, MANAGED_COMPONENTS
from pawl.core.model.settings.load_balancer import LoadBalancerConfig

API_SERVER = "kube-apiserver"
STALLED_SECONDS = 5.0
"""The seconds for which an unfinished step can wait to resume before its components are restored.
This outlasts a leader election."""


def is_lasting_wait(view: RunState, now: float) -> bool:
    """Return whether the run has waited for the cluster for at least `STALLED_SECONDS`."""
    return view.waiting_since is not None and now - view.waiting_since >= STALLED_SECONDS


class Recovery:
    """Restores the components that, according to their hosts, a pawl process stopped or drained
    from the load balancer."""

    def __init__(
        self, guard: Fence, plan: Plan, balancer: LoadBalancerConfig | None, executor: StepExecutor
    ) -> None:
        self._executor = executor
        self._guard = guard
        self._balancer_host = balancer.host if balancer else ""
        self._plan = plan
        self._tried: set[OutOfService] = set()
        self._restored_wait: float | None = None

    @property
    def hosts(self) -> tuple[str, ...]:
        """Return the hosts on which another process left a component out of service."""
        records, is_own = self._guard.out_of_service, self._guard.is_own
        return tuple(
            host for host in records if any(not is_own(record) for record in records[host])
        )

    def pending(self, view: RunState, state: ClusterState) -> list[OutOfService]:
        """Return the out-of-service components to bring back now, except those whose upgrade this
        run will complete."""
        return [
            outage
            for outage in self._outages(state)
            if outage not in self._tried
            and _is_out_of_service(outage, state)
            and not _is_completed_by_plan(outage, self._plan, view, state)
        ]

    async def restore(self, ctx: Context, outages: Sequence[OutOfService]) -> None:
        """Try once to bring each out-of-service component back into service. Failures are retried
        when the run ends."""
        self._tried.update(outages)
        for note in await self._executor.restore_components(ctx, outages):
            ctx.waiting(note)

    def is_stalled(self, view: RunState, state: ClusterState, now: float) -> bool:
        """Return whether the run waits for the cluster with a component out of service, and
        `restore_stalled` has not run during this wait."""
        if not is_lasting_wait(view, now) or view.waiting_since == self._restored_wait:
            return False
        is_stopped = any(it.stopped_by_pawl for host in state.hosts for it in host.installed)
        return is_stopped or any(entry.admin != "ready" for entry in state.balancer)

    async def restore_stalled(self, ctx: Context) -> None:
        """Bring back the components of a step that cannot resume. It stops them again later."""
        self._restored_wait = ctx.view().waiting_since
        for note in await self.restore_all(ctx):
            ctx.waiting(note)

    async def restore_all(self, ctx: Context) -> list[str]:
        """Bring all out-of-service components back into service, and return a message about each.

        This includes components whose upgrade this run was going to complete, those that it stopped
        itself, and those that a process without the Lease has stopped since the run began.
        """
        try:
            await self._guard.claim(list(self._guard.out_of_service))
        # One host may be wrong about the epoch. The other hosts check it independently.
        except Fenced:
            await self._executor.restore_components(ctx, self._outages(ctx.state, include_own=True))
            raise
        return await self._executor.restore_components(
            ctx, self._outages(ctx.state, include_own=True)
        )

    def _outages(self, state: ClusterState, *, include_own: bool = False) -> list[OutOfService]:
        """Return the components that are out of service, in the order in which to bring them back.

        containerd comes first, then a kubelet that runs static pods, then etcd, then API servers.
        If `include_own` is true, the components that this run took out of service are included.
        """

        def order(outage: OutOfService) -> tuple[bool, int, str]:
            first = outage.component == CONTAINERD or (
                outage.component == "kubelet" and bool(stacked.static_pods_of(outage.host, state))
            )
            return (not first, MANAGED_COMPONENTS.index(outage.component), outage.host)

        # The backend of a deleted machine stays drained until its step removes it.
        is_partial = is_unread(state, "machines")
        servers = {b.name: b.host for b in state.balancer if is_partial or state.host(b.host)}
        outages: dict[tuple[str, str], OutOfService] = {}
        for host, records in self._guard.out_of_service.items():
            for record in records:
                is_own = self._guard.is_own(record)
                if is_own and not include_own:
                    continue
                by = "this run" if is_own else "another pawl"
                if record.what == "stopped" and record.name in MANAGED_COMPONENTS:
                    outages[host, record.name] = OutOfService(host, record.name, record.version, by)
                server_host = servers.get(record.name) if record.what == "drained" else None
                # Other hosts are not trusted to report a drain.
                if server_host and host in (server_host, self._balancer_host):
                    drained = OutOfService(server_host, API_SERVER, "", by)
                    outages.setdefault((server_host, API_SERVER), drained)
        return sorted(outages.values(), key=order)


def _is_out_of_service(outage: OutOfService, state: ClusterState) -> bool:
    """Return whether the cluster state confirms that the component is out of service."""
    if not outage.version:
        entry = state.balancer_member(outage.host)
        return entry is not None and entry.admin != "ready"
    host = state.host(outage.host)
    return host is not None and host.reachable and not host.component(outage.component).up


def _is_completed_by_plan(
    outage: OutOfService, plan: Plan, view: RunState, state: ClusterState
) -> bool:
    """Return whether this run will bring the component back as part of a step.

    This is the case if the run has started a step on that host, or if its next upgrade step starts
    from the version that is selected there. A later step would never start, because the steps
    before it wait while any component is down. An aborted run only completes interrupted steps.
    """
    for step in plan.steps if plan.is_repair and not view.aborted else ():
        is_pending = isinstance(step.action, RepairComponent) and not view.step(step.id).done
        if is_pending and step.action.host == outage.host:
            return True  # The previous version would only crash again.
    if len(plan.source.members) == 2 and state.installed(outage.host, "etcd").state == "down":
        return False  # A two-member cluster has lost quorum, so end the downtime first.
    names = {outage.host, *(n.name for n in state.nodes if n.host == outage.host)}
    remaining = [s for s in plan.steps if not view.step(s.id).done]
    started = [s for s in remaining if s.action.location in names and view.step(s.id).attempts]
    if view.aborted and outage.version:
        return any(s.id in view.interrupted and s.action.is_half_complete(state) for s in started)
    if started:
        return True
    first = next((s.action for s in remaining if isinstance(s.action, ComponentAction)), None)
    if first is None or first.component != outage.component or first.location not in names:
        return False
    return bool(outage.version) and first.source != outage.version

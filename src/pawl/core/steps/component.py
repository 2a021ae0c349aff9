"""The operations for changing the version or flags of one component on a host.

An executor calls the methods of `Upgrade` in order, and adds its own operations between them:

    while await upgrade.needs_stop():
        await upgrade.prepare()
        await upgrade.stop()
    await upgrade.install()
    await upgrade.start()
    await upgrade.wait_until(healthy)

`needs_stop` observes the host on every call. The loop therefore confirms the stop, and repeats it
if something else has restarted the component.

Each method acts on the observed state of the host and skips work that is already done. The whole
sequence can therefore be repeated after a crash, a reboot, a lost response or a manual change. If
the new version does not become healthy, `Upgrade.rollback` restores the old one on the same data
and fails the step.
"""

from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import HOSTS_ONLY, Condition, Context, WaitTimeout
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.binaries import HostComponent
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.events import Rollback
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.ports.hosts import HostRelease
from pawl.core.ports.observer import StatePart
from pawl.core.rules.health import CRASHES, works
from pawl.core.steps import binaries, certificates, staging, startup, startup_failure
from pawl.core.steps.control_plane_checks import stop_conditions
from pawl.core.steps.reachability import unreachable_reason, wait_for_host

HOST_POLL_SECONDS = 2.0
"""The interval in seconds for polling a host while a component with its own health endpoint starts.
Each poll uses about 0.1 s of the host's CPU time (measured), which slows down the start."""
MAX_OBSERVATIONS = 12
"""The maximum number of times that one component upgrade reads its host before the step fails. An
upgrade needs four reads, so many more mean that another process is undoing its changes."""
KUBELET_POLLS = 6
"""The number of polls, one second apart, in which a kubelet must be up after a rollback."""

FlagEditor = Callable[[tuple[str, ...]], tuple[str, ...]]
"""The type of an idempotent function that takes a component's current flags and returns the flags
for its next start."""


class RolledBack(StepFailed):
    """An upgrade step failed and was rolled back, so the component is healthy again at its previous
    version."""


def _unchanged(current: tuple[str, ...]) -> tuple[str, ...]:
    return current


class Upgrade:
    """One attempt to change the version or flags of one component on a host, as the plan's `action`
    specifies.

    Args:
        parts: The parts of the cluster state that the conditions read, other than the host.
        nodes: The individual nodes that the conditions read.
        timeout: The time in seconds for the component to become healthy.
        flags: Computes the flags for the new version.
        previous_flags: Computes the flags for a rollback.
    """

    def __init__(
        self,
        ctx: Context,
        action: ComponentAction,
        *,
        parts: frozenset[StatePart],
        timeout: float,
        nodes: Collection[str] | None = None,
        flags: FlagEditor = _unchanged,
        previous_flags: FlagEditor = _unchanged,
    ) -> None:
        self._ctx, self._action, self._nodes = ctx, action, nodes
        # Reading the load balancer takes an SSH command, and no component's health depends on it.
        self._parts, self._timeout = parts - {"balancer"}, timeout
        self._flags, self._previous_flags = flags, previous_flags
        self._name, self._host_name = action.component, action.on(ctx.state)
        self._host = Host(name=self._host_name, address="")
        self._observations = 0

    @property
    def installed(self) -> Installed:
        """Return the component as it was last observed on the host."""
        return self._host.component(self._name)

    async def needs_stop(self) -> bool:
        """Return whether the component is running with the wrong version, flags or binary."""
        await self._observe()
        if not self.installed.up:
            return False
        target = self._action.target
        if not (
            self.installed.selected_version == self.installed.version == target
            and self._has_flags()
        ):
            return True
        state = await self._ctx.observe(self._host_name, parts=self._parts, nodes=self._nodes)
        return self._action.reports_other_version(state) or bool(
            await binaries.checksum_mismatch(self._ctx, self._host_component(target))
        )

    async def prepare(self, *, can_roll_back: bool = True, others: Collection[str] = ()) -> None:
        """Upload the new binaries and the old ones for a rollback to the host, and verify that the
        component and the `others` that restart with it could start again.

        Raises:
            StepFailed: Stopping the component would leave it down.
        """
        ctx, action = self._ctx, self._action
        await staging.ensure_staged(ctx, self._host_component(action.target))
        if can_roll_back and self._changes_binary():
            await staging.ensure_staged(ctx, self._host_component(action.source))
        await startup.require_restartable(ctx, self._host_name, restarted=(self._name, *others))
        if ctx.ports.runtime.delivery(self._name) == "packages":
            await wait_for_package_manager(ctx, self._host_name)

    async def stop(
        self, affected: Collection[str] = (), conditions: Sequence[gate.Check] = ()
    ) -> None:
        """Stop the component. The arguments are those of the function `stop`."""
        version = self.installed.running_version or self._action.source
        await stop(self._ctx, self._host_name, self._name, version, affected, conditions)

    async def install(self) -> None:
        """Set the component's new version and flags for its next start. Does nothing if the
        component is already running."""
        ctx, target = self._ctx, self._action.target
        while not self.installed.up:
            is_selected = self.installed.selected_version == target
            if not (is_selected and await binaries.is_staged(ctx, self._host_component(target))):
                await select_version(ctx, self._host_name, self._name, target)
            elif not self._has_flags():
                await set_flags(ctx, self._host, self._name, self._flags)
            else:
                return
            if await self.needs_stop():
                raise Temporary(f"{self._label} was started before it was configured.", delay=1.0)

    async def start(self) -> None:
        """Start the component if it is stopped. Raises `WaitTimeout` if it does not start."""
        if not self.installed.up:
            await start(self._ctx, self._host_name, self._name)

    async def wait_until(self, healthy: Condition) -> None:
        """Wait until the component passes the health check `healthy` in three consecutive polls.

        Raises:
            WaitTimeout: The timeout passed, or the component exited or is in a crash loop.
        """
        await self._ctx.until(
            healthy,
            self._host_name,
            seconds=self._timeout,
            times=3,
            abort_if=start_failure_check(self._host, self._name),
            parts=self._parts,
            nodes=self._nodes,
            hosts_every=HOST_POLL_SECONDS if self._parts or self._nodes else 0.0,
        )

    async def verify_checksum(self) -> None:
        """Raise `StepFailed` unless the checksum of the component's running binary matches the one
        that the upgrade plan approves."""
        await binaries.require_approved(self._ctx, self._host_component(self._action.target))

    @asynccontextmanager
    async def rollback(
        self, cause: WaitTimeout, blocker: Condition | None = None
    ) -> AsyncIterator[str]:
        """Diagnose why a component failed to start, and record its rollback in the journal. The
        caller performs the rollback inside the `async with` block.

        Args:
            cause: The error from `start` or `wait_until`.
            blocker: Returns why the previous version can no longer run, or None.

        Yields:
            The version to roll back to.

        Raises:
            RolledBack: The block succeeded. The step always fails after a rollback.
            StepFailed: A rollback is not possible, or it failed too.
        """
        ctx, host, name = self._ctx, self._host_name, self._name
        state = await ctx.observe(host, parts=self._parts, nodes=self._nodes)
        summary = f"{name} {self._action.target} on {host} did not become healthy: {cause}"
        failure = await startup_failure.explain(ctx, host, name, summary, cause)
        current = state.installed(host, name).flags
        if not self._changes_binary() and flags.are_equivalent(
            current, self._previous_flags(current)
        ):
            raise StepFailed(failure.message("There is no older binary to roll back to."))
        if blocker and (reason := blocker(state)):
            raise StepFailed(failure.message(f"A rollback is not possible: {reason}"))

        version = self._previous_version
        ctx.waiting(f"{failure.report}\nRolling back to {name} {version}.")
        started = ctx.ports.clock.now()
        event = partial(
            Rollback, step=ctx.step.id, host=host, component=name, version=version, started=started
        )
        try:
            yield version
            if name == "kubelet":
                await wait_for_stable_kubelet(ctx, self._host, self._timeout)
        except Temporary:
            raise
        except (StepFailed, Unreachable) as error:
            ctx.record(event(error=str(error), **ctx.stamp()))
            detail = " in the same way." if str(error) == str(cause) else f": {error}"
            outcome = f"The rollback to {version} failed{detail}"
            raise StepFailed(failure.message(outcome)) from error
        ctx.record(event(**ctx.stamp()))
        outcome = (
            f"Rolled back: {name} {version} is running again with the same data and is healthy."
        )
        raise RolledBack(failure.message(outcome))

    async def restart_previous(self) -> None:
        """Stop the component, and start it with its previous version and flags."""
        ctx, host, name = self._ctx, self._host_name, self._name
        await stop(ctx, host, name, self._previous_version, has_failed=True)
        await select_version(ctx, host, name, self._previous_version)
        self._host = await wait_for_host(ctx, host)
        await set_flags(ctx, self._host, name, self._previous_flags)
        await start(ctx, host, name)

    async def _observe(self) -> None:
        """Read the host's state again. If the component is in the process of stopping, wait until
        it has stopped."""
        while self._observations < MAX_OBSERVATIONS:
            self._observations += 1
            self._host = await wait_for_host(self._ctx, self._host_name)
            if self.installed.state != "stopping":
                return
            await _wait_until_stopped(self._ctx, self._host_name, self._name)
        raise StepFailed(
            f"{self._label} keeps being changed outside pawl. Find out what changes it, then run "
            "`pawl run`."
        )

    @property
    def _label(self) -> str:
        return f"{self._name} on {self._host_name}"

    @property
    def _previous_version(self) -> str:
        return self._action.source or self._action.target

    def _changes_binary(self) -> bool:
        return self._previous_version != self._action.target

    def _has_flags(self) -> bool:
        return flags.are_equivalent(self.installed.flags, self._flags(self.installed.flags))

    def _host_component(self, version: str) -> HostComponent:
        return HostComponent(host=self._host_name, component=self._name, version=version)


def start_failure_check(before_start: Host, component: str) -> Condition:
    """Return a check that detects that the component has exited or is in a crash loop.

    `before_start` is the host as observed before the start. A reboot invalidates that comparison,
    so the check then raises `Temporary` and the step is retried.
    """
    host, before = before_start.name, before_start.component(component)
    # A fault may have restarted a pod that an earlier attempt started.
    earlier = before.restarts if before.pod and before.up else 0

    def check(state: ClusterState) -> str | None:
        found = state.host(host)
        if found is None or not found.reachable:
            return None
        if found.boot_id != before_start.boot_id:
            raise Temporary(f"{host} was rebooted while {component} started.", delay=2.0)
        it = found.component(component)
        if it.restarts - earlier >= CRASHES:
            return f"{component} on {host} crashed {it.restarts} times after its start."
        if it.state in ("failed", "down", ""):
            return f"{component} on {host} exited right after its start ({it.state or 'gone'})."
        return None

    return check


async def wait_for_stable_kubelet(ctx: Context, host: Host, timeout: float) -> None:
    """Wait until the kubelet has stayed up for several polls after a rollback. `host` is the host's
    state from before the kubelet was started.

    The Node object cannot prove this. It keeps the old version and the Ready condition for about 50
    seconds after the last heartbeat, even if no kubelet has run since.
    """

    def is_up(state: ClusterState) -> str | None:
        up = state.installed(host.name, "kubelet").state == "up"
        return None if up else f"kubelet on {host.name} is not running yet."

    await ctx.until(
        is_up,
        host.name,
        seconds=timeout,
        times=KUBELET_POLLS,
        every=1.0,
        abort_if=start_failure_check(host, "kubelet"),
        parts=HOSTS_ONLY,
    )


async def wait_for_package_manager(ctx: Context, host: str) -> None:
    """Wait until no other process holds the package manager's lock.

    unattended-upgrades can hold it for minutes, during which a stopped component would stay down.
    """

    async def blocker() -> str | None:
        ctx.safe_point()
        other = await ctx.ports.hosts.active_package_manager(host)
        return f"{other} is installing packages on {host}." if other else None

    seconds = ctx.policy.recovery_timeout
    if reason := await ctx.poll(blocker, seconds, every=1.0):
        raise StepFailed(
            f"{reason} It did not finish within {seconds:.0f} s. This prevents a restart on "
            f"{host}. Find out why it is stuck, then run `pawl run`."
        )


async def _wait_until_stopped(ctx: Context, host: str, component: str) -> None:
    """Wait until a component that is already shutting down has stopped, even if pawl did not
    request the stop."""

    def has_stopped(state: ClusterState) -> str | None:
        stopping = state.installed(host, component).state == "stopping"
        return unreachable_reason(host, state) or (
            f"{component} on {host} is stopping." if stopping else None
        )

    try:
        await ctx.until(has_stopped, host, seconds=ctx.timeouts.stop, parts=HOSTS_ONLY)
    except WaitTimeout as timeout:
        it = ctx.state.installed(host, component)
        if not (it.pod and it.stopped_by_pawl):
            raise Temporary(str(timeout), delay=5.0) from timeout
        await stop_unchanged(ctx, host, it)  # The kubelet has ignored the earlier attempt.


async def stop(
    ctx: Context,
    host: str,
    component: str,
    restart: str | HostRelease,
    affected: Collection[str] = (),
    conditions: Sequence[gate.Check] = (),
    *,
    has_failed: bool = False,
) -> None:
    """Stop a component if the cluster can spare it.

    Args:
        restart: The version that another pawl process should restart if it takes over, or "".
        affected: The other components on the host that the stop takes out of service.
        conditions: Further conditions for the stop.
        has_failed: Whether the stop belongs to the rollback of a version that failed to start.
    """
    if isinstance(restart, str):
        release = approved_release(ctx, host, component, restart) if restart else None
    else:
        release = restart
    if "kube-apiserver" in (component, *affected) and not has_failed:
        await certificates.install_renewed(ctx, host)
    redundancy = stop_conditions(ctx, host, {component, *affected}, has_failed=has_failed)
    # A repair can also stop an unstable component, or restart static pods that still serve.
    is_serving = any(works(ctx.state, host, name) for name in (component, *affected))
    is_down = has_failed or (ctx.plan.is_repair and not is_serving)
    timed_by = host if redundancy and not is_down else ""

    async def check_and_stop() -> None:
        async with gate.destructive(
            ctx, "stop", f"{host}/{component}", [*conditions, *redundancy], timed_by=timed_by
        ) as permit:
            # Without another member or server, none can have failed since the check.
            is_alone = max(len(ctx.state.voters), len(ctx.state.api_servers)) == 1
            await ctx.ports.runtime.stop(
                host,
                component,
                ctx.timeouts.stop,
                permit.epoch,
                restart_release=release,
                checked_at_uptime=None if is_alone else permit.uptime,
            )

    await ctx.check_then_act(check_and_stop)


async def stop_unchanged(
    ctx: Context, host: str, installed: Installed, *conditions: gate.Check
) -> None:
    """Stop a component that will restart with the same binary, so the plan needs no checksums for
    it."""
    release = HostRelease(component=installed.component, version=installed.version, files={})
    await stop(ctx, host, installed.component, release, conditions=conditions)


def approved_release(ctx: Context, host: str, component: str, version: str) -> HostRelease:
    """Return a component version together with the file checksums that the upgrade plan approves
    for it. Raises `StepFailed` if the plan has none."""
    install = HostComponent(host=host, component=component, version=version)
    return HostRelease(
        component=component, version=version, files=binaries.require_checksums(ctx, install)
    )


async def select_version(
    ctx: Context, host: str, component: str, version: str, *, running_kubelet: str = ""
) -> None:
    """Set the version that a component runs at its next start. Upload its binaries first if they
    are not on the host. `running_kubelet` is the version for `Runtime.record_kubelet`, if any."""
    await staging.ensure_staged(ctx, HostComponent(host=host, component=component, version=version))
    selected = approved_release(ctx, host, component, version)
    async with ctx.effect("switch", f"{host}/{component} to {version}") as epoch:
        if running_kubelet:
            running = approved_release(ctx, host, "kubelet", running_kubelet)
            await ctx.ports.runtime.record_kubelet(host, running, epoch)
        for change in await ctx.ports.runtime.switch(host, selected, epoch):
            ctx.report_change(change)


async def set_flags(ctx: Context, host: Host, component: str, compute_flags: FlagEditor) -> None:
    """Write the flags that a component uses at its next start, unless they are already set."""
    in_use = host.component(component).flags
    after = compute_flags(in_use)
    if flags.are_equivalent(in_use, after):
        return
    target = f"{host.name}/{component} {flags.difference(in_use, after)}"
    async with ctx.effect("set-flags", target) as epoch:
        await ctx.ports.runtime.set_flags(host.name, component, after, epoch)


async def _add_graceful_stop(
    ctx: Context, host: str, component: str, settings: GracefulStop
) -> None:
    """Add the plan's graceful shutdown settings to the manifest of a stopped API server.

    The old binary supports these flags too, so a rollback keeps them.
    """
    installed = (await wait_for_host(ctx, host)).component(component)
    new_flags = flags.with_defaults(installed.flags, settings.flags)
    grace = settings.grace if installed.grace is None else 0
    if not installed.up and (new_flags != installed.flags or grace):
        async with ctx.effect("set-flags", f"{host}/{component} {settings}") as epoch:
            await ctx.ports.runtime.set_flags(host, component, new_flags, epoch, grace)


async def start(ctx: Context, host: str, component: str) -> None:
    """Start a component. Raises `WaitTimeout` if the start fails, so that the caller rolls back."""
    if component == "kube-apiserver" and (settings := ctx.plan.graceful_stops.get(host)):
        await _add_graceful_stop(ctx, host, component, settings)
    async with ctx.effect("start", f"{host}/{component}") as epoch:
        try:
            begin = partial(ctx.ports.runtime.start, host, component, epoch)
            await startup_failure.unless_crashing(ctx, host, component, begin)
        except Temporary, WaitTimeout:
            raise
        except StepFailed as error:
            # If a static pod does not start at all, the reason is in the log of the kubelet.
            culprit = "kubelet" if ctx.ports.config.layout.is_pod(component) else component
            raise startup_failure.StartFailed(str(error), culprit) from error

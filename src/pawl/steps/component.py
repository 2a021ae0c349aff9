"""Changing the version or the flags of one component on a host: the part that all swaps share.

    up, and as wanted      -> wait until healthy
    up, otherwise          -> leave (gates, drains) and stop
    down, another version  -> switch
    down, flags differ     -> set flags
    down, all as wanted    -> start, wait until healthy

Each turn looks first, so a crash between any two lines, a reboot or a person's hand is found as one
of these states. Stop, switch and start are idempotent, so a command whose answer was lost is safe
to be found done.

When the new binary does not become healthy, the old one is put back on the same data, if that exit
is open. The step then fails, and says why the new binary failed and whether the old one runs again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from pawl.engine.context import HOSTS, Context, Late, Why
from pawl.model.binaries import Place
from pawl.model.errors import ArtifactError, StepFailed, Temporary, Unreachable
from pawl.model.events import Rollback
from pawl.model.facts import flags
from pawl.model.facts.cluster import ClusterState, Host
from pawl.model.graceful_stop import GracefulStop
from pawl.ports.hosts import Release
from pawl.ports.observer import Part
from pawl.steps import programs, staging, startup, startup_failure
from pawl.steps.reachability import reachable, silent
from pawl.steps.startup_failure import CRASHES

HOST_EVERY = 1.0
"""Seconds between two readings of a host while a component starts there that tells its health
itself. A reading takes about 0.1 s of the host's processors, which the start needs (measured)."""
TURNS = 12
"""More than the five states need; a state that keeps coming back is somebody else's doing."""
KUBELET_POLLS = 6
"""Polls, one second apart, in which a kubelet must be up after a rollback."""


async def nothing() -> None:
    """Do nothing; for swaps that need no action before the stop or after it."""


def always(_: ClusterState) -> str:
    """Return "": the way back is open in every state."""
    return ""


Flags = Callable[[tuple[str, ...]], tuple[str, ...]]
"""Returns the flags that a start is to take, from those that are chosen now. Applied to its own
answer it returns the same."""


def kept(in_use: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags as they are."""
    return in_use


@dataclass(frozen=True, kw_only=True)
class Swap:
    """`flags` are changed while the component is down; `flags_before` the same for the way back.
    `runs` says whether the live process is the wanted one, None when it cannot be asked. `healthy`
    is the end state; `parts` is what those two and `closed` look at beside the host. `closed` says
    why the old binary is no way back, "" while it is one. `leave` comes before the stop, `ended`
    after it, `started` after each start, each again after a crash; `goes_back` before the old
    binary is put back. `must_run` is asked right before the stop. `seconds` is the deadline for
    healthy."""

    host: str
    component: str
    source: str
    target: str
    runs: Callable[[ClusterState], bool | None]
    healthy: Why
    parts: frozenset[Part]
    seconds: float
    flags: Flags = kept
    flags_before: Flags = kept
    leave: Callable[[], Awaitable[None]] = nothing
    ended: Callable[[], Awaitable[None]] = nothing
    started: Callable[[], Awaitable[None]] = nothing
    goes_back: Callable[[], Awaitable[None]] = nothing
    closed: Why = always
    must_run: Why | None = None
    healthy_before: Why | None = None
    """The end state of the way back; None: there is no way back."""

    def place(self, version: str) -> Place:
        return Place(host=self.host, component=self.component, version=version)


def fell(started: Host, component: str) -> Why:
    """Return a test that says why the component will never become healthy; "" while it may.

    It has ended, or it crashes in a loop. `started` is the host as it was before the start. After a
    reboot that comparison is worthless, so the step is looked at again (`Temporary`).
    """
    host = started.name

    def stop(state: ClusterState) -> str:
        found = state.host(host)
        if found is None or not found.reachable:
            return ""
        if found.boot_id != started.boot_id:
            raise Temporary(f"{host} was rebooted while {component} started.", delay=2.0)
        it = found.of(component)
        if it.restarts >= CRASHES:
            return f"{component} on {host} crashed {it.restarts} times after its start."
        if it.state in ("failed", "down", ""):
            return f"{component} on {host} ended right after its start ({it.state or 'gone'})."
        return ""

    return stop


async def perform(ctx: Context, swap: Swap) -> None:
    """Bring the component to the target and wait until it is healthy; else go back and raise."""
    host = await _bring(ctx, swap)
    try:
        await _until_healthy(ctx, swap, swap.healthy, host)
    except Late as late:
        await _go_back(ctx, swap, late)
    if other := await programs.other(ctx, swap.place(swap.target)):
        raise StepFailed(f"{other} Somebody changes files there: find out who, then: pawl resume.")


async def _until_healthy(ctx: Context, swap: Swap, healthy: Why, host: Host) -> None:
    """Wait until the component is healthy three times in a row; `host` is as before its start."""
    await swap.started()
    await ctx.until(
        healthy,
        swap.host,
        seconds=swap.seconds,
        times=3,
        stop=fell(host, swap.component),
        parts=swap.parts,
        hosts_every=HOST_EVERY if swap.parts else 0.0,
    )


async def _until_kubelet_stays_up(ctx: Context, swap: Swap, host: Host) -> None:
    """Wait until the kubelet of a rollback has stayed up; `host` is as before its start.

    The Node object cannot prove this. It keeps the old version and the Ready condition for about 50
    seconds after the last heartbeat, even if no kubelet has run since.
    """

    def why(state: ClusterState) -> str:
        up = state.installed(swap.host, "kubelet").state == "up"
        return "" if up else f"kubelet on {swap.host} is not running yet."

    await ctx.until(
        why,
        swap.host,
        seconds=swap.seconds,
        times=KUBELET_POLLS,
        every=1.0,
        stop=fell(host, "kubelet"),
        parts=HOSTS,
    )


async def _bring(ctx: Context, swap: Swap) -> Host:
    """Bring the component to the wanted version and flags; return the host as it was then.

    What fails before the component is stopped (a gate, a drain) fails the step as it is, because
    there is nothing to go back from.
    """
    for _ in range(TURNS):
        host = await reachable(ctx, swap.host)
        it = host.of(swap.component)
        chosen = it.chosen == swap.target
        flagged = flags.same(it.flags, swap.flags(it.flags))
        as_wanted = it.up and chosen and flagged and it.version == swap.target
        if it.state == "stopping":
            await _stopped(ctx, swap)
        elif as_wanted and await _is(ctx, swap):
            return host
        elif it.up:
            try:
                await _prepared(ctx, swap)
            except Temporary:
                raise
            except (ArtifactError, StepFailed) as error:
                raise Untouched(str(error)) from error
            await swap.leave()
            runs = it.runs or swap.source
            await stop(ctx, swap.host, swap.component, runs, swap.must_run, swap.parts)
        elif not (chosen and await programs.lie_there(ctx, swap.place(swap.target))):
            await swap.ended()
            await switch(ctx, swap.host, swap.component, swap.target)
        elif not flagged:
            await set_flags(ctx, host, swap.component, swap.flags)
        else:
            try:
                await start(ctx, swap.host, swap.component)
            except Late as late:
                await _go_back(ctx, swap, late)
            return host
    raise StepFailed(
        f"{swap.component} on {swap.host} does not stay as it was put: somebody or something "
        "else changes it. Find out who, then: pawl resume."
    )


async def _prepared(ctx: Context, swap: Swap) -> None:
    """Return when nothing would keep the component down once it is stopped."""
    await staging.lay_again(ctx, swap.place(swap.target))
    if _has_way_back(ctx, swap):
        await staging.lay_again(ctx, swap.place(swap.source))
    await startup.require_restartable(ctx, swap.host)
    if ctx.tools.runtime.comes_as(swap.component) == "packages":
        await _nobody_installs(ctx, swap.host)


async def _nobody_installs(ctx: Context, host: str) -> None:
    """Wait until no other program installs packages there, as unattended-upgrades does for minutes:
    the component would be down meanwhile."""

    async def why() -> str:
        ctx.safe_point()
        other = await ctx.tools.hosts.installing(host)
        return f"{other} installs packages on {host}." if other else ""

    seconds = ctx.policy.recovery_timeout
    if reason := await ctx.asked(why, seconds, every=1.0):
        raise StepFailed(
            f"{reason} It has not ended within {seconds:.0f} s. Nothing was stopped on {host}. "
            "Look what it waits for, then: pawl resume."
        )


async def _stopped(ctx: Context, swap: Swap) -> None:
    """Wait for the end of a stop that was ordered earlier, by us or by somebody else."""

    def why(state: ClusterState) -> str:
        found = state.host(swap.host)
        if found is None or not found.reachable:
            return silent(swap.host, state)
        stopping = found.of(swap.component).state == "stopping"
        return f"{swap.component} on {swap.host} is stopping." if stopping else ""

    try:
        await ctx.until(why, swap.host, seconds=ctx.timeouts.stop, parts=HOSTS)
    except Late as late:
        raise Temporary(str(late), delay=5.0) from late


async def _is(ctx: Context, swap: Swap) -> bool:
    """Return whether the running process is the wanted one, by its answer and its bytes."""
    state = await ctx.look(swap.host, parts=swap.parts)
    return swap.runs(state) is not False and not await programs.other(ctx, swap.place(swap.target))


def _has_way_back(ctx: Context, swap: Swap) -> bool:
    """Return whether the old binary could run again if the new one failed."""
    other = swap.healthy_before is not None and swap.source not in ("", swap.target)
    return other and not swap.closed(ctx.state)


async def _go_back(ctx: Context, swap: Swap, cause: Late) -> None:
    """Report a failed start, roll back to the old binary on the same data, and fail the step."""
    state = await ctx.look(swap.host, parts=swap.parts)
    summary = f"{swap.component} {swap.target} on {swap.host} did not become healthy: {cause}"
    failure = await startup_failure.diagnose(ctx, swap.host, swap.component, summary, cause)
    it = state.installed(swap.host, swap.component)
    same_binary = swap.healthy_before is None or swap.source in ("", swap.target)
    if same_binary and flags.same(it.flags, swap.flags_before(it.flags)):
        raise StepFailed(failure.message("There is no older binary to roll back to."))
    if closed := swap.closed(state):
        raise StepFailed(failure.message(f"A rollback is not possible: {closed}"))
    back, version = swap.healthy_before or swap.healthy, swap.source or swap.target
    ctx.waiting(f"{failure.report}\nRolling back to {swap.component} {version}.")
    rollback = Rollback(
        step=ctx.step.id,
        host=swap.host,
        component=swap.component,
        version=version,
        started=ctx.tools.clock.now(),
    )
    try:
        await swap.goes_back()
        await stop(ctx, swap.host, swap.component, version)
        await switch(ctx, swap.host, swap.component, version)
        host = await reachable(ctx, swap.host)
        await set_flags(ctx, host, swap.component, swap.flags_before)
        await start(ctx, swap.host, swap.component)
        await _until_healthy(ctx, swap, back, host)
        if swap.component == "kubelet":
            await _until_kubelet_stays_up(ctx, swap, host)
    except Temporary:
        raise
    except (StepFailed, Unreachable) as error:
        ctx.evidence(Rollback.EVIDENCE, replace(rollback, error=str(error)))
        reason = " in the same way." if str(error) == str(cause) else f": {error}"
        raise StepFailed(failure.message(f"The rollback to {version} failed{reason}")) from error
    ctx.evidence(Rollback.EVIDENCE, rollback)
    outcome = f"{swap.component} {version} runs there again, healthy, on the same data."
    raise WentBack(failure.message(f"Rolled back: {outcome}"))


class WentBack(StepFailed):
    """The step failed, but what it touched works again as before."""


class Untouched(StepFailed):
    """The step failed before it stopped anything: a node that was drained for it is given back."""


async def stop(
    ctx: Context,
    host: str,
    component: str,
    runs: str = "",
    must_run: Why | None = None,
    parts: frozenset[Part] = HOSTS,
) -> None:
    """Stop it. `runs` is the version that whoever takes over from us is to start again, "" when it
    is stopped for good. `must_run` says why it must not be stopped, and looks at `parts`: it is
    asked once more right before, and the host refuses an order that comes long after that."""
    back_to = release(ctx, host, component, runs) if runs else None

    async def order() -> None:
        since = None
        async with ctx.effect("stop", f"{host}/{component}") as epoch:
            if must_run is not None:
                since = await ctx.tools.hosts.uptime(host)
                state = await ctx.look(parts=parts)
                if why := must_run(state):
                    raise Temporary(f"{why} So {component} on {host} is not stopped.", delay=1.0)
                if max(len(state.voters), len(state.api_servers)) == 1:
                    since = None  # there are no others that may have failed since
            await ctx.tools.runtime.stop(
                host, component, ctx.timeouts.stop, epoch, back_to=back_to, since=since
            )

    await ctx.promptly(order)


def release(ctx: Context, host: str, component: str, version: str) -> Release:
    """Return a release as the plan has it on a host. Raises `StepFailed` where it has none."""
    place = Place(host=host, component=component, version=version)
    return Release(component=component, version=version, files=programs.files_of(ctx, place))


async def switch(ctx: Context, host: str, component: str, version: str) -> None:
    """Choose a version for the next start, and put it on the host first if it is missing."""
    await staging.lay_again(ctx, Place(host=host, component=component, version=version))
    wanted = release(ctx, host, component, version)
    async with ctx.effect("switch", f"{host}/{component} to {version}") as epoch:
        await ctx.tools.runtime.switch(host, wanted, epoch)


async def set_flags(ctx: Context, host: Host, component: str, wanted: Flags) -> None:
    """Write the flags that the next start takes; nothing where they are there."""
    in_use = host.of(component).flags
    after = wanted(in_use)
    if flags.same(in_use, after):
        return
    what = f"{host.name}/{component} {flags.difference(in_use, after)}"
    async with ctx.effect("set-flags", what) as epoch:
        await ctx.tools.runtime.set_flags(host.name, component, after, epoch)


async def _complete_manifest(ctx: Context, host: str, component: str, more: GracefulStop) -> None:
    """Write what the plan adds to the manifest of a pod that is down, where it has none of it.

    The old binary knows these flags too, so that they stay on the way back."""
    it = (await reachable(ctx, host)).of(component)
    wanted = flags.with_absent(it.flags, more.flags)
    grace = more.grace if it.grace is None else 0
    if not it.up and (wanted != it.flags or grace):
        async with ctx.effect("set-flags", f"{host}/{component} {more}") as epoch:
            await ctx.tools.runtime.set_flags(host, component, wanted, epoch, grace)


async def start(ctx: Context, host: str, component: str) -> None:
    """Start; one that the host could not start is `Late`, so that the way back is taken."""
    if component == "kube-apiserver" and (more := ctx.plan.graceful_stops.get(host)):
        await _complete_manifest(ctx, host, component, more)
    async with ctx.effect("start", f"{host}/{component}") as epoch:
        try:
            begin = partial(ctx.tools.runtime.start, host, component, epoch)
            await startup_failure.unless_crashing(ctx, host, component, begin)
        except (Temporary, Late):
            raise
        except StepFailed as error:
            # If a static pod does not start at all, the reason is in the log of the kubelet.
            culprit = "kubelet" if ctx.tools.config.layout.is_pod(component) else component
            raise startup_failure.StartFailed(str(error), culprit) from error

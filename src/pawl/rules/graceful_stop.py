"""Whether an API server serves for long enough after it was told to stop, and what it lacks for it.

It says at once that it is not ready, serves on for `--shutdown-delay-duration`, then ends watches
and connections. A load balancer that only asks /readyz sends it connections until its checks have
failed: the delay must last as long. The kubelet kills a static pod `terminationGracePeriodSeconds`
after it has told it to stop: that must last longer than all of it.
"""

from __future__ import annotations

from math import ceil

from msgspec.structs import replace

from pawl.model.durations import go_seconds
from pawl.model.facts import flags
from pawl.model.facts.cluster import Installed
from pawl.model.graceful_stop import GracefulStop
from pawl.model.settings.load_balancer import LoadBalancerConfig
from pawl.model.version import Minor, minor_of
from pawl.model.version_table import WATCH_TERMINATION_SINCE

DELAY = "--shutdown-delay-duration"
WATCHES = "--shutdown-watch-termination-grace-period"
DRAINED = 5
"""Seconds of delay behind a balancer that pawl drains before, and where there is none."""
BY_KUBELET = 30
"""The default of terminationGracePeriodSeconds."""
ENDING = 5
"""Seconds from the end of the delay until an API server has ended (docs/findings.md, C012)."""


def needed(balancer: LoadBalancerConfig | None) -> int:
    """Return the seconds for which an API server must serve on."""
    if balancer is None or not balancer.detects_shutdown:
        return DRAINED
    return ceil(balancer.detection_time)


def missed_shutdown_impact(balancer: LoadBalancerConfig) -> str:
    """Return the user impact of a restart behind a load balancer that does not check /readyz."""
    if balancer.health_check == "none":
        return "new connections to it may be refused until it is back"
    return (
        f"new connections to it may be refused for up to {balancer.detection_time:g} s after it "
        "exits, and it may get requests before it is ready again"
    )


def delay(server: Installed) -> float:
    """Return for how many seconds it means to serve on."""
    return go_seconds(flags.value_of(server.flags, DELAY) or "")


def killed(server: Installed) -> float:
    """Return after how many seconds the kubelet kills a static pod; infinity for a unit, whose time
    (TimeoutStopSec, 90 s if nothing is said) pawl does not read."""
    usual = float(BY_KUBELET) if server.pod else float("inf")
    return usual if server.grace is None else server.grace


def serves_on(server: Installed) -> float:
    """Return for how many seconds it serves once it is told to stop."""
    return min(delay(server), killed(server))


def grace_for(seconds: float) -> int:
    """Return the terminationGracePeriodSeconds for such a delay: 0 where the default suffices. All
    that comes after the delay then has as long as it has without one."""
    return ceil(seconds) + BY_KUBELET if seconds + ENDING > BY_KUBELET else 0


def complete(server: Installed, balancer: LoadBalancerConfig | None) -> GracefulStop:
    """Return the recommended shutdown settings, without flags that the running release rejects."""
    seconds = needed(balancer)
    grace = grace_for(seconds) if server.pod else 0
    minor = minor_of(server.version)
    watches = () if minor and minor < WATCH_TERMINATION_SINCE else (f"{WATCHES}=2s",)
    return GracefulStop(flags=(f"{DELAY}={seconds}s", *watches), grace=grace)


def lacking(
    server: Installed, balancer: LoadBalancerConfig | None, oldest: Minor
) -> GracefulStop | None:
    """Return what the manifest of a static pod lacks, None where that is nothing. What a person has
    set stays, and limits the rest. `oldest` is the release that may read it."""
    if not server.pod or not server.flags:
        return None
    seconds = needed(balancer)
    if server.grace is not None:
        seconds = min(seconds, int(server.grace) - ENDING)
    wanted = {DELAY: seconds, WATCHES: 2 if oldest >= WATCH_TERMINATION_SINCE else 0}
    added = tuple(
        f"{name}={value}s"
        for name, value in wanted.items()
        if value > 0 and flags.value_of(server.flags, name) is None
    )
    lasts = seconds if flags.value_of(server.flags, DELAY) is None else delay(server)
    grace = grace_for(lasts) if server.grace is None else 0
    return GracefulStop(flags=added, grace=grace) if added or grace else None


def by_plan(server: Installed, balancer: LoadBalancerConfig | None) -> tuple[str, ...]:
    """Return the flags that a plan writes, in these very words, wherever a manifest has none."""
    others = flags.without_flag(flags.without_flag(server.flags, DELAY), WATCHES)
    more = lacking(replace(server, flags=others), balancer, WATCH_TERMINATION_SINCE)
    return more.flags if more else ()

"""Computes the settings that an API server needs in order to shut down without errors.

On SIGTERM, an API server immediately reports that it is not ready, keeps serving for
`--shutdown-delay-duration`, and then closes watches and connections. A load balancer that only
polls /readyz sends it connections until its health checks fail, so the delay must be at least that
long. The kubelet kills a static pod `terminationGracePeriodSeconds` after SIGTERM, so the grace
period must cover the whole shutdown.
"""

from math import ceil

from msgspec.structs import replace

from pawl.core.model.durations import parse_go_duration
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.version_table import WATCH_TERMINATION_SINCE

DELAY = "--shutdown-delay-duration"
WATCHES = "--shutdown-watch-termination-grace-period"
DEFAULT_DELAY_SECONDS = 5
"""An API server's shutdown delay in seconds if pawl itself removes the server from the load
balancer, or if there is no load balancer."""
DEFAULT_GRACE_SECONDS = 30
"""The default of terminationGracePeriodSeconds."""
EXIT_SECONDS = 5
"""Seconds that an API server needs to exit after its shutdown delay (docs/reference/findings.md,
C012)."""


def required_delay_seconds(balancer: LoadBalancerConfig | None) -> int:
    """Return the shutdown delay in seconds that an API server needs behind this load balancer."""
    if balancer is None or not balancer.detects_shutdown:
        return DEFAULT_DELAY_SECONDS
    return ceil(balancer.detection_time)


def missed_shutdown_impact(balancer: LoadBalancerConfig) -> str:
    """Describe the user impact of restarting an API server behind a load balancer that does not
    check /readyz."""
    if balancer.health_check == "none":
        return "new connections to it may be refused until it has restarted"
    return (
        f"new connections to it may be refused for up to {balancer.detection_time:g} s after it "
        "exits, and it may get requests before it is ready again"
    )


def delay_seconds(server: Installed) -> float:
    """Return the API server's configured shutdown delay in seconds."""
    return parse_go_duration(flags.value_of(server.flags, DELAY) or "")


def grace_period_seconds(server: Installed) -> float:
    """Return the seconds from SIGTERM until the kubelet kills the API server's static pod.

    Return infinity for a systemd unit, because pawl does not read TimeoutStopSec (90 s by default).
    """
    default = float(DEFAULT_GRACE_SECONDS) if server.pod else float("inf")
    return default if server.grace is None else server.grace


def effective_delay_seconds(server: Installed) -> float:
    """Return how many seconds the API server actually keeps serving after SIGTERM."""
    return min(delay_seconds(server), grace_period_seconds(server))


def grace_for(seconds: float) -> int:
    """Return the terminationGracePeriodSeconds for a shutdown delay, or 0 if the default suffices.

    The result leaves the full default grace period for the shutdown that follows the delay.
    """
    return (
        ceil(seconds) + DEFAULT_GRACE_SECONDS
        if seconds + EXIT_SECONDS > DEFAULT_GRACE_SECONDS
        else 0
    )


def recommended_settings(server: Installed, balancer: LoadBalancerConfig | None) -> GracefulStop:
    """Return the recommended graceful shutdown settings for an API server, omitting flags that its
    running version rejects."""
    seconds = required_delay_seconds(balancer)
    grace = grace_for(seconds) if server.pod else 0
    minor = minor_of(server.version)
    watches = () if minor and minor < WATCH_TERMINATION_SINCE else (f"{WATCHES}=2s",)
    return GracefulStop(flags=(f"{DELAY}={seconds}s", *watches), grace=grace)


def missing_settings(
    server: Installed, balancer: LoadBalancerConfig | None, oldest: Minor
) -> GracefulStop | None:
    """Return the shutdown settings that an API server's static pod manifest lacks, or None.

    Existing settings are kept and limit the added ones. `oldest` is the oldest minor version that
    must be able to start with the manifest.
    """
    if not server.pod or not server.flags:
        return None
    seconds = required_delay_seconds(balancer)
    if server.grace is not None:
        seconds = min(seconds, int(server.grace) - EXIT_SECONDS)
    values = {DELAY: seconds, WATCHES: 2 if oldest >= WATCH_TERMINATION_SINCE else 0}
    added = tuple(
        f"{name}={value}s"
        for name, value in values.items()
        if value > 0 and flags.value_of(server.flags, name) is None
    )
    delay_after = seconds if flags.value_of(server.flags, DELAY) is None else delay_seconds(server)
    grace = grace_for(delay_after) if server.grace is None else 0
    return GracefulStop(flags=added, grace=grace) if added or grace else None


def managed_flags(server: Installed, balancer: LoadBalancerConfig | None) -> tuple[str, ...]:
    """Return the graceful shutdown flags that a plan adds to an API server manifest that has
    none."""
    others = flags.without_flag(flags.without_flag(server.flags, DELAY), WATCHES)
    settings = missing_settings(replace(server, flags=others), balancer, WATCH_TERMINATION_SINCE)
    return settings.flags if settings else ()

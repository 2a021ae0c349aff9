"""Wait for a host to become reachable."""

from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.model.actions.maintenance import BOOT_ID
from pawl.core.model.facts.cluster import ClusterState, Host

RECONNECT_SECONDS = 5.0
"""Seconds during which pawl treats an unreachable host as a dropped connection and retries. The
upgrade run cannot be interrupted during this time."""


def unreachable_reason(host: str, state: ClusterState) -> str | None:
    """Return why a host's state could not be read, or None if the host was reachable."""
    found = state.host(host)
    if found is None:
        return f"host {host} is not known."
    return None if found.reachable else f"host {host} is unreachable over SSH."


async def wait_for_host(ctx: Context, host: str) -> Host:
    """Wait until the host is reachable, and return its state, which may be from `RecentReads`.

    The run can be stopped during this wait, except in the first seconds: a dropped connection must
    not leave a component stopped.

    No other part of the cluster state is read, because restarting a stopped member may restore
    quorum and must not wait for other hosts. The timeout is `policy.recovery_timeout`, which allows
    for a reboot. A step that reboots the host waits for at least `policy.timeouts.reboot`.
    """
    if (recent := ctx.state.host(host)) and ctx.recent_reads.is_current(recent):
        return recent
    began = ctx.now()

    def blocker(state: ClusterState) -> str | None:
        reason = unreachable_reason(host, state)
        if reason and ctx.now() - began >= RECONNECT_SECONDS:
            ctx.safe_point()
        return reason

    timeout = ctx.policy.recovery_timeout
    if ctx.has_reached(BOOT_ID):
        timeout = max(timeout, ctx.timeouts.reboot)
    try:
        state = await ctx.until(blocker, host, seconds=timeout, every=1.0, parts=HOSTS_ONLY)
    except WaitTimeout as error:
        raise WaitTimeout(f"{error} Restore the host, then run `pawl run`.") from error
    found = state.host(host)
    assert found is not None
    return found

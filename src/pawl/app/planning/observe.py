"""Observe the cluster before planning an upgrade or rollback, with one retry."""

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.clock import Clock
from pawl.core.ports.observer import Observer
from pawl.core.rules import diagnosis, health, outages

RETRY_DELAY_SECONDS = 3.0
"""Seconds to wait before reading the cluster state again after a lost or slow response."""


async def observe_with_retry(observer: Observer, clock: Clock) -> ClusterState:
    """Return the current cluster state.

    If a source is unavailable or an etcd member is unhealthy, the cluster is observed once more,
    because a lost response or a leader election should not cause a plan to be refused.
    """
    state = await observer.observe()
    if state.complete and all(m.healthy for m in state.members):
        return state
    servers = (health.assess(state, a.host, health.API_SERVER) for a in state.api_servers)
    is_flapping = any(each.status == "unstable" for each in servers)
    if is_flapping or (outages.is_api_down(state) and diagnosis.crash_loop(state)):
        return state  # The hosts confirm the outage, and every second prolongs it.
    await clock.sleep(RETRY_DELAY_SECONDS)
    return await observer.observe(state)

"""Plans API server restarts: their order, their user impact and the graceful shutdown."""

from pawl.core.model.actions import AnyAction, MaintainNode
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.facts import edits, flags
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Installed
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.version import minor_of
from pawl.core.rules import graceful_stop

API_SERVER = "kube-apiserver"
QUORUM_LOST = (
    "the API is down during the restart, because two etcd members need each other for quorum"
)
HTTP1_IMPACT = "a request on a persistent HTTP/1.1 connection can fail when the API server exits"
"""HTTP/1.1 has no GOAWAY, and no API server flag prevents this (docs/project/benchmarks.md)."""
DRAINED_RESTART_IMPACT = f"the server is drained first and re-added when ready; {HTTP1_IMPACT}"
"""The smallest impact of an API server restart, behind a load balancer that pawl controls."""


def in_upgrade_order(state: ClusterState, last: str = "") -> list[ApiServer]:
    """Return the API servers in upgrade order. Servers that are not ready or whose upgrade was
    interrupted come first.

    The holder of the virtual IP comes last, so that the address fails over only once, to a server
    that is already upgraded. Otherwise, the server on the host `last` does.
    """
    return sorted(
        state.api_servers,
        key=lambda a: (
            a.ready and state.in_balancer(a.host),
            state.holds_address(a.host),
            a.host == last,
            a.host,
        ),
    )


def disruption(host: str, state: ClusterState, config: Config) -> str:
    """Describe the user impact of restarting the API server on `host`."""
    balancer = config.load_balancer
    if len(state.api_servers) == 1:
        return "the API is down during the restart"
    if balancer is None:
        return f"clients that connect directly to {host} wait until the restart is complete"
    if balancer.kind == "local":
        impact = (
            f"the proxy fails over, but {HTTP1_IMPACT}; while the server starts, "
            "some new connections stall or receive 403 Forbidden"
        )
        if state.installed(host, API_SERVER).pod:
            impact += ", unless pawl can make them fail over with a temporary iptables rule"
        is_endpoint = host == config.endpoint_host
        return f"api.endpoint is down during the restart; {impact}" if is_endpoint else impact
    failover = (  # measured with kube-vip: docs/project/benchmarks.md
        f"if this host holds the virtual IP {balancer.address}, the address fails over first: "
        "requests are delayed by a few seconds, and in-flight writes fail"
    )
    if balancer.kind == "virtual-ip":
        return failover
    if balancer.kind != "health":
        return DRAINED_RESTART_IMPACT
    impact = _health_check_impact(state.installed(host, API_SERVER), balancer)
    return f"{impact}; {failover}" if balancer.address else impact


def with_api_server_impact(impact: str, host: str, state: ClusterState, config: Config) -> str:
    """Append the user impact of an API server restart to the description `impact`.

    This applies to steps that restart the API server on `host` together with another component.
    """
    balancer = config.load_balancer
    if len(state.api_servers) > 1 and balancer and balancer.is_managed and not balancer.address:
        return f"{impact}, while the host is out of the load balancer; {HTTP1_IMPACT}"
    return f"{impact}: {disruption(host, state, config)}"


def _health_check_impact(server: Installed, balancer: LoadBalancerConfig) -> str:
    """Describe the user impact of restarting an API server that pawl cannot drain, and that the
    load balancer removes only when its health check fails."""
    if balancer.misses_shutdown:
        return graceful_stop.missed_shutdown_impact(balancer)
    delay = graceful_stop.effective_delay_seconds(server)
    if delay >= balancer.detection_time:
        return (
            f"the load balancer removes the server during its {delay:g} s shutdown delay; "
            f"{HTTP1_IMPACT}"
        )
    return (
        f"new connections may be refused for up to {balancer.detection_time - delay:g} s, until "
        "the load balancer's health check fails; existing connections are closed"
    )


def extra_shutdown_seconds(action: AnyAction, state: ClusterState) -> float:
    """Return the extra seconds that a step takes because of an API server's shutdown delay.

    The baseline (`ApiServerAction.SECONDS`) was measured with a delay of
    `graceful_stop.DEFAULT_DELAY_SECONDS`.
    """
    if not action.leaves_balancer(state):
        return 0.0
    host = action.on(state) if isinstance(action, ComponentAction) else action.host
    server = state.installed(host, API_SERVER)
    return max(
        0.0, graceful_stop.effective_delay_seconds(server) - graceful_stop.DEFAULT_DELAY_SECONDS
    )


def missing_shutdown_settings(
    action: AnyAction, state: ClusterState, config: Config
) -> GracefulStop | None:
    """Return the graceful shutdown settings to add to the manifest of an API server that stops.

    Return None if the step stops no API server pod or if no setting is missing. A cluster's only
    API server gets no shutdown delay, because the delay would extend every outage. Maintenance
    does not change manifests, because the settings would take effect only after its restart.
    """
    if isinstance(action, MaintainNode):
        return None
    server = state.installed(action.host, API_SERVER)
    stops = server.pod and not action.during(state).installed(action.host, API_SERVER).up
    if not stops or len(state.api_servers) == 1:
        return None
    versions = [server.version]
    if isinstance(action, ApiServerAction):
        versions += [action.source, action.target]
    minors = [minor for text in versions if (minor := minor_of(text))]
    return (
        graceful_stop.missing_settings(server, config.load_balancer, min(minors))
        if minors
        else None
    )


def with_shutdown_settings(state: ClusterState, host: str, settings: GracefulStop) -> ClusterState:
    """Return the cluster state after adding shutdown settings to the API server on `host`."""
    server = state.installed(host, API_SERVER)
    return edits.installed(
        state,
        host,
        API_SERVER,
        flags=flags.with_defaults(server.flags, settings.flags),
        grace=float(settings.grace) if settings.grace else server.grace,
    )

"""API servers that a plan stops: who notices, and what their manifests get meanwhile."""

from __future__ import annotations

from pawl.model.actions import AnyAction
from pawl.model.actions.action import Swap
from pawl.model.actions.api_server import RollApiServer
from pawl.model.facts import edits, flags
from pawl.model.facts.cluster import ClusterState, Installed
from pawl.model.graceful_stop import GracefulStop
from pawl.model.settings.config import Config
from pawl.model.settings.load_balancer import LoadBalancerConfig
from pawl.model.version import minor_of
from pawl.rules import graceful_stop

API_SERVER = "kube-apiserver"
QUORUM_LOST = (
    "the API is down during the restart, because two etcd members need each other for quorum"
)


def disruption(host: str, state: ClusterState, config: Config) -> str:
    """Return who notices that the API server of a host restarts."""
    balancer = config.load_balancer
    if len(state.api_servers) == 1:
        return "the API is down for the restart"
    if balancer is None:
        return f"whoever connects to {host} itself waits until it is back"
    if balancer.kind == "local":
        return "new connections go to another API server, kept ones end"
    moves = (  # measured with kube-vip: docs/kubeadm.md
        f"if {balancer.address} is on this machine it moves first: requests wait for some seconds, "
        "and writes that are under way fail"
    )
    if balancer.kind == "address":
        return moves
    if balancer.kind != "health":
        return "none through the load balancer: drained before the stop, back when ready"
    told = _leaves_by_itself(state.installed(host, API_SERVER), balancer)
    return f"{told}; {moves}" if balancer.address else told


def with_others(told: str, host: str, state: ClusterState, config: Config) -> str:
    """Return `told`, which says that the API server of a host restarts with something else, and who
    notices it."""
    balancer = config.load_balancer
    if len(state.api_servers) > 1 and balancer and balancer.driven and not balancer.address:
        return f"{told}, out of the load balancer meanwhile"
    return f"{told}: {disruption(host, state, config).removeprefix('none: ')}"


def _leaves_by_itself(server: Installed, balancer: LoadBalancerConfig) -> str:
    """Return who notices, where the load balancer finds out that a server is not ready."""
    if balancer.misses_shutdown:
        return graceful_stop.missed_shutdown_impact(balancer)
    serves = graceful_stop.serves_on(server)
    if serves >= balancer.detection_time:
        return f"none: it leaves the load balancer by its shutdown delay of {serves:g} s"
    return (
        f"new connections may be refused for up to {balancer.detection_time - serves:g} s, until "
        "the load balancer notices; kept ones end"
    )


def longer(action: AnyAction, state: ClusterState) -> float:
    """Return the seconds by which the API server that a step stops serves on for longer than those
    did by which steps were measured (`RollApiServer.SECONDS`)."""
    if not action.leaves_balancer(state):
        return 0.0
    host = action.on(state) if isinstance(action, Swap) else action.host
    server = state.installed(host, API_SERVER)
    return max(0.0, graceful_stop.serves_on(server) - graceful_stop.DRAINED)


def lacking(action: AnyAction, state: ClusterState, config: Config) -> GracefulStop | None:
    """Return what the manifest of an API server lacks that the step takes away; None where that is
    nothing. A single one gets no delay: each outage would last as much longer."""
    server = state.installed(action.host, API_SERVER)
    away = server.pod and not action.during(state).installed(action.host, API_SERVER).up
    if not away or len(state.api_servers) == 1:
        return None
    runs = [server.version]
    if isinstance(action, RollApiServer):
        runs += [action.source, action.target]
    known = [minor for text in runs if (minor := minor_of(text))]
    return graceful_stop.lacking(server, config.load_balancer, min(known)) if known else None


def written(state: ClusterState, host: str, more: GracefulStop) -> ClusterState:
    """Return the facts once an API server's manifest has that."""
    server = state.installed(host, API_SERVER)
    return edits.installed(
        state,
        host,
        API_SERVER,
        flags=flags.with_absent(server.flags, more.flags),
        grace=float(more.grace) if more.grace else server.grace,
    )

"""Predicts how often a plan restarts static pods and how often it causes API downtime."""

from collections import Counter
from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.model.actions import NodeAction, ReplaceMachine, UpgradeNode
from pawl.core.model.actions.control_plane_node import included_members
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import ApiClients, Plan, Step
from pawl.core.model.settings.config import Config
from pawl.core.rules import quorum, skew
from pawl.core.scheduling.predict import estimate_of

RESTART_SECONDS = 25.0
"""The predicted API downtime for one restart of the only API server or etcd member. With kubeadm,
restarts took 11 to 25 seconds on average, depending on the component and the cluster's load."""
STARTUP_SECONDS = 10.0
"""The assumed time in which a starting API server accepts connections but is not ready."""


def count_pod_restarts(steps: Iterable[Step], state: ClusterState) -> dict[str, int]:
    """Return the maximum number of restarts on any one host for each static pod component.

    `state` is the cluster before the first step. The result is empty if it has no static pods.
    """
    if not any(i.pod for h in state.hosts for i in h.installed):
        return {}
    stops: Counter[tuple[str, str]] = Counter()
    state = _without_workers(state)
    for step in steps:
        worst = step.action.during(state)
        for host in filter(None, map(state.host, set(step.action.affected_hosts))):
            if isinstance(action := step.action, NodeAction):
                pods = action.restarted_pods if isinstance(action, UpgradeNode) else ()
                stops.update((host.name, c) for c in (*action.maintenance.components, *pods))
                continue
            running = {i.component for i in host.installed if i.pod and i.up}
            stopped = {name for name in running if not worst.installed(host.name, name).up}
            if "kube-apiserver" in stopped:  # Any controller may be the leader at that time.
                stopped |= running.intersection(skew.dependent_controllers(host.name, state))
            stops.update((host.name, name) for name in stopped)
            stops.update((host.name, "etcd") for _ in included_members(action)[1:])
        state = step.action.after(state)
    most: dict[str, int] = {}
    for (_, component), times in sorted(stops.items(), key=lambda s: s[0][1]):
        most[component] = max(times, most.get(component, 0))
    return most


def with_api_downtime(plan: Plan, state: ClusterState, config: Config) -> Plan:
    """Return the plan with its API outages and their predicted durations.

    The API is unavailable while a step stops the only API server, breaks etcd's quorum, or reboots
    the load balancer's host. If `api.endpoint` is one of several API servers, its restart counts
    too, unless the nodes fail over. `state` is the cluster before the first step.
    """
    balancer = config.load_balancer.host if config.load_balancer else ""
    total, seconds, projected = 0, {}, _without_workers(state)
    clients: dict[ApiClients, dict[str, float]] = {}
    endpoint, fails_over = config.endpoint_host, bool(config.failover_addresses)
    for step in plan.steps:
        action, during = step.action, step.action.during(projected)
        serving = (a.host for a in projected.api_servers if projected.is_serving(a.host))
        stopped = {host for host in serving if not during.is_serving(host)}
        reboots = action.maintenance.reboot != "never"
        times = int(isinstance(action, NodeAction) and reboots and action.on(state) == balancer)
        stops_api = _is_api_available(projected) and not _is_api_available(during)
        if stops_api or (endpoint in stopped and not fails_over):
            upgrades_pods = isinstance(action, UpgradeNode) and action.restarts
            times += 2 if upgrades_pods and action.maintenance.components else 1
        if times:
            total += times
            # The verification of a plan compares this, so it must not depend on earlier runs.
            boot = estimate_of(step).default if isinstance(action, ReplaceMachine) else 0.0
            seconds[step.id] = max(times * RESTART_SECONDS, action.maintenance.seconds, boot)
        elif stopped and config.load_balancer and config.load_balancer.kind == "local":
            clients.setdefault("api new", {})[step.id] = STARTUP_SECONDS
            if endpoint in stopped:
                duration = max(RESTART_SECONDS, action.maintenance.seconds)
                clients.setdefault("api endpoint", {})[step.id] = duration
        projected = action.after(projected)
    # Preflight checks run before the steps are known, so they cannot rule out a restart.
    findings = tuple(
        f
        for f in plan.findings
        if total or f.code not in (Code.SINGLE_API_SERVER, Code.ETCD_TOO_SMALL)
    )
    return replace(
        plan,
        api_outages=total,
        api_downtime=seconds,
        client_downtime=clients or UNSET,
        findings=findings,
    )


def _without_workers(state: ClusterState) -> ClusterState:
    """Return the cluster state without the hosts and nodes that run no part of the control plane.
    Projecting a step on such a host then costs nothing."""
    kept = {
        h.name for h in state.hosts if h.roles != ("worker",) or any(i.pod for i in h.installed)
    }
    return replace(
        state,
        hosts=tuple(h for h in state.hosts if h.name in kept),
        nodes=tuple(n for n in state.nodes if (n.host or n.name) in kept),
    )


def _is_api_available(state: ClusterState) -> bool:
    return quorum.has_quorum(state) and any(state.is_serving(a.host) for a in state.api_servers)

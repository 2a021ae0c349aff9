"""Decides whether a control plane component or a kubelet is healthy, unstable, down or unknown.

    healthy    It passes its own health check.
    unstable   Its host reports recent crashes, even if it passes that check now.
    down       Its host, its peers, its load balancer or its own response shows that it does not
               work, and nothing contradicts that.
    unknown    It does not pass the check, and nothing confirms that it is down.

A failed request is only "unknown", because the fault can be in the workstation's connection.
"""

from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from pawl.core.model.actions.controllers import CONTROLLERS, CORE_CONTROLLERS
from pawl.core.model.facts.cluster import ClusterState, EtcdMember, Installed
from pawl.core.model.plural import abbreviate
from pawl.core.rules import drift, skew

API_SERVER = "kube-apiserver"
COMPONENTS = ("etcd", API_SERVER, *CORE_CONTROLLERS)
"""The control plane components, each after the one that it needs."""
CRASHES = 2
"""The number of automatic restarts from which a component counts as crashing."""
STARTUP_SECONDS = 60.0
"""The time after its start in which a component that has not crashed may still be starting."""
UNSTABLE_SECONDS = 300.0
"""The time for which a component stays unstable after its last crash. It equals the kubelet's
longest delay between two restarts."""
RECOVERY_SECONDS = 120.0
"""For this long after a component starts, those that need it may exit and restart. The kubelet
restarts a pod after 10, 20 and 40 seconds."""

Status = Literal["healthy", "unstable", "down", "unknown"]


@dataclass(frozen=True)
class Health:
    """The health of one component on one host.

    Attributes:
        evidence: The reason for the status, as the predicate of a sentence.
        works: Whether the component passes its own health check now.
        is_crashing: Whether it is down because it keeps exiting.
        is_planned: Whether it is down because pawl has stopped it.
    """

    host: str
    component: str
    status: Status
    evidence: str = ""
    works: bool = False
    is_crashing: bool = False
    is_planned: bool = False

    @property
    def has_failed(self) -> bool:
        """Return whether the component is down or between crashes, and pawl has not stopped it."""
        return self.status in ("down", "unstable") and not (self.works or self.is_planned)

    @property
    def is_reliable(self) -> bool:
        """Return whether pawl can count on the component. A controller may be unstable, because it
        exits whenever it loses its Lease, and a standby then takes over."""
        return self.status == "healthy" or (self.works and self.component in CONTROLLERS)

    @property
    def subject(self) -> str:
        names = {"etcd": "etcd member", API_SERVER: "API server"}
        return f"{names.get(self.component) or f'{self.component} on'} {self.host}"

    def __str__(self) -> str:
        return f"{self.subject} {self.evidence}"


def assess(state: ClusterState, host: str, component: str) -> Health:
    """Return the health of a component, from all the evidence in the cluster state."""
    it = state.installed(host, component)
    has_crashed = _has_crashed_recently(state, host, it)
    crashes = f"has crashed recently ({it.restarts} restarts)"
    if works(state, host, component):
        if has_crashed:
            return Health(host, component, "unstable", crashes, works=True)
        return Health(host, component, "healthy", "is healthy", works=True)
    if component == "etcd" and is_needed_for_quorum(state, host):
        # The quorum contradicts any report that this member is down.
        return Health(host, component, "unknown", _describe_response(state, host, component))
    if it.stopped_by_pawl:
        return Health(host, component, "down", "was stopped by pawl", is_planned=True)
    if _is_crashing(state, host, it):
        return Health(host, component, "down", "is in a crash loop", is_crashing=True)
    if evidence := _outage_evidence(state, host, it):
        return Health(host, component, "down", evidence)
    if has_crashed:
        return Health(host, component, "unstable", crashes)
    return Health(host, component, "unknown", _describe_response(state, host, component))


def problems(state: ClusterState) -> list[Health]:
    """Return the control plane components that are not healthy, each after those that it needs."""
    return [each for each in control_plane(state) if each.status != "healthy"]


def control_plane(state: ClusterState) -> list[Health]:
    """Return the health of each control plane component, each after those that it needs."""
    names = ("etcd", API_SERVER, *CONTROLLERS)
    return [assess(state, host, name) for name in names for host in hosts_of(state, name)]


def works(state: ClusterState, host: str, component: str) -> bool:
    """Return whether a component passes its own health check, which for etcd is a linearizable
    read."""
    if component == API_SERVER:
        return bool((server := state.api_server(host)) and server.ready)
    if component == "kubelet":
        return bool((node := state.node_on(host)) and node.ready)
    found = state.member(host) if component == "etcd" else state.controller(component, host)
    return found is not None and found.healthy


def unready_reason(host: str, component: str, version: str, state: ClusterState) -> str | None:
    """Return why a component that pawl has started does not work yet, or None if it does. Unless
    `version` is "", the component must also report that version."""
    found, reported = assess(state, host, component), _reported_version(state, host, component)
    if version and reported not in (None, version):
        return f"{found.subject} reports version {reported}, not {version}."
    if not found.works:
        return f"{found}."
    return f"{found.subject} does not report its version." if version and not reported else None


def has_proven_quorum(state: ClusterState) -> bool:
    """Return whether a linearizable read or a ready API server shows that etcd has quorum."""
    return state.has_api or any(m.healthy for m in with_unlisted_members(state).members)


def is_needed_for_quorum(state: ClusterState, host: str) -> bool:
    """Return whether etcd has a quorum that is impossible without the member on this host."""
    voters = with_unlisted_members(state).voters
    others = [m for m in voters if m.host != host and (m.healthy or not _is_gone(state, m))]
    is_voter = any(m.host == host for m in voters)
    return is_voter and 2 * len(others) <= len(voters) and has_proven_quorum(state)


def _is_gone(state: ClusterState, member: EtcdMember) -> bool:
    """Return whether a member's host or its peers report that it takes no part in Raft."""
    it = state.installed(member.host, "etcd")
    has_exited = it.state in ("down", "failed") or _is_crashing(state, member.host, it)
    return member.version is None and (has_exited or member.is_connected is False)


def uptime(state: ClusterState, host: str, component: str) -> float:
    """Return the seconds since a component entered its state, by the clock of its host."""
    found = state.host(host)
    offset = (found.clock_offset if found else None) or 0.0
    return state.taken_at + offset - state.installed(host, component).since


def is_stable(state: ClusterState, host: str, component: str) -> bool:
    """Return whether the host reports a process that has outlasted a failing start."""
    it = state.installed(host, component)
    return it.state == "up" and uptime(state, host, component) >= STARTUP_SECONDS


def _has_crashed_recently(state: ClusterState, host: str, it: Installed) -> bool:
    if it.restarts < CRASHES or uptime(state, host, it.component) >= UNSTABLE_SECONDS:
        return False
    return not follows_restart(state, host, it.component, it.since)


def follows_restart(state: ClusterState, host: str, component: str, at: float) -> bool:
    """Return whether something that a component needs had just started at the Unix time `at`, which
    explains a restart or an outage at that time."""
    needed: list[tuple[str, str]] = []
    if component == "kubelet":
        needed.append((host, "containerd"))
    elif state.installed(host, component).pod:
        needed.append((host, "kubelet"))  # A reboot and a new minor version restart static pods.
    members = hosts_of(state, "etcd")
    if component not in ("etcd", "kubelet"):  # With up to two members, each restart stops the API.
        needed += [(other, "etcd") for other in members if len(members) <= 2 or other == host]
    if component in CONTROLLERS:  # A controller exits when it cannot renew its Lease.
        servers = hosts_of(state, API_SERVER)
        if len(servers) == 1:
            needed.append((servers[0], API_SERVER))
        elif skew.has_only_local_api_server(host, component, state):
            needed.append((host, API_SERVER))
    starts = (state.installed(*each).since for each in needed)
    return any(start and at < start + RECOVERY_SECONDS for start in starts)


def _is_crashing(state: ClusterState, host: str, it: Installed) -> bool:
    """Return whether the host reports that a component has exited and fails to start again."""
    found = state.host(host)
    has_exited = it.state == "failed" or (it.state == "starting" and it.restarts >= CRASHES)
    return has_exited and found is not None and not found.ssh_failed


def _outage_evidence(state: ClusterState, host: str, it: Installed) -> str | None:
    """Return what confirms that a component is down, apart from a crash loop, or None."""
    found = state.host(host)
    if found and found.reachable and it.state:
        if it.state == "down":
            return "is not running"
        if uptime(state, host, it.component) < STARTUP_SECONDS:
            return None
        if it.state != "up":
            return f"is still {it.state}"
    if it.component == "etcd":
        member = with_unlisted_members(state).member(host)
        # A member that drops packets may have a quorum on the other side of a partition.
        if member and member.endpoint == "closed" and member.is_connected is False:
            response = _describe_response(state, host, "etcd")
            return f"{response}, and the other members have lost contact with it"
    elif it.component == API_SERVER:
        server, entry = state.api_server(host), state.balancer_member(host)
        response = _describe_response(state, host, API_SERVER)
        if server and any(not check.ok for check in server.checks):
            return response
        if entry and entry.check == "down":
            return f"{response}, and fails the load balancer's health check"
    return None


def _describe_response(state: ClusterState, host: str, component: str) -> str:
    """Describe how a component fails its own health check."""
    server = state.api_server(host) if component == API_SERVER else None
    if failing := [check.name for check in server.checks if not check.ok] if server else []:
        return f"is not ready ({abbreviate(failing, 3)})"
    if component in ("etcd", API_SERVER) and _reported_version(state, host, component) is None:
        return f"does not respond{drift.read_error_suffix(component, host, state)}"
    return "cannot serve a linearizable read" if component == "etcd" else "is not ready"


def _reported_version(state: ClusterState, host: str, component: str) -> str | None:
    if component == API_SERVER:
        return server.version if (server := state.api_server(host)) else None
    if component == "etcd":
        return member.version if (member := with_unlisted_members(state).member(host)) else None
    return controller.version if (controller := state.controller(component, host)) else None


def with_unlisted_members(state: ClusterState) -> ClusterState:
    """Add a member for each etcd host if there is no member list, which needs quorum."""
    if state.members or not state.etcd_access:
        return state
    for unread in state.unread:
        if unread.endpoints:
            return replace(state, members=unread.endpoints)
    hosts = (host.name for host in state.hosts if "etcd" in host.roles)
    members = (EtcdMember(name=name, host=name, member_id="", client_url="") for name in hosts)
    return replace(state, members=tuple(members))


def hosts_of(state: ClusterState, component: str) -> list[str]:
    """Return the hosts that run a control plane component."""
    if component == "etcd":
        return [member.host for member in with_unlisted_members(state).members]
    if component == API_SERVER:
        return [server.host for server in state.api_servers]
    return [c.host for c in state.controllers if c.component == component]

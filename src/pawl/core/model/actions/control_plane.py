"""Actions that replace control plane machines."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.actions.action import Action, AddMachine, all_of, host_components, is_unread
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ApiServer, BalancerMember, ClusterState, Controller, Host
from pawl.core.model.facts.flags import EMULATED_VERSION
from pawl.core.model.names import Name, OptionalName, OptionalVersion
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor, has_reached


class AddControlPlane(AddMachine, frozen=True, kw_only=True, tag="add-control-plane"):
    """Create a control plane machine, verify its API server, and add it to the load balancer."""

    SECONDS = 30.0
    ON_CONTROL_PLANE = True

    emulate: OptionalVersion = ""

    def is_complete(self, state: ClusterState) -> bool | None:
        server = state.api_server(self.machine)
        return server is not None and all_of(
            state.is_serving(self.machine), has_reached(server.version, "", self.target)
        )

    def enters_balancer(self, state: ClusterState) -> bool:
        return True

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        controllers = sorted({c.component for c in state.controllers})
        return host_components(self.machine, self.target, CONTROL_PLANE[0], *controllers)

    def with_machine(self, state: ClusterState, *, ready: bool) -> ClusterState:
        """Return a copy of the cluster state with the new control plane machine, which runs all
        components at the target version.

        The components emulate the planned minor version. The API server receives traffic only if
        `ready` is true.
        """
        name, version = self.machine, self.target if ready else None
        flags = (f"{EMULATED_VERSION}={self.emulate}",) if self.emulate else ()
        effective_minor = self.emulate or str(Minor.parse(self.target))
        server = ApiServer(
            host=name,
            url="",
            version=version,
            emulation_version=effective_minor if ready else None,
            ready=ready,
        )
        entry = BalancerMember(
            name=name,
            address="",
            host=name,
            admin="ready" if ready else "maint",
            check="up" if ready else "unknown",
        )
        balancer = (entry,) if state.balancer else ()
        roles = ("control-plane",)
        host = Host(name=name, address="", roles=roles, pool=self.pool, reachable=ready)
        state = edits.add_machine(
            state, host, self.target, CONTROL_PLANE, flags, self.predecessor_id(state)
        )
        return replace(
            state,
            api_servers=(*state.api_servers, server),
            controllers=(
                *state.controllers,
                *(
                    Controller(component=c, host=name, version=version, healthy=ready)
                    for c in CONTROL_PLANE[1:]
                ),
            ),
            balancer=(*state.balancer, *balancer),
        )


class RetireControlPlane(Action, frozen=True, kw_only=True, tag="retire-control-plane"):
    """Drain an old control plane machine from the load balancer, stop it and delete it.

    The machine runs version `source`, and `successor` is its replacement.
    """

    SECONDS = 14.0
    MUST_PERSIST = True
    REMOVES_MACHINE = True
    ON_CONTROL_PLANE = True

    host: Name
    successor: OptionalName = ""
    source: OptionalVersion = ""

    def is_complete(self, state: ClusterState) -> bool | None:
        if is_unread(state, "machines", "load balancer"):
            return None
        server = state.api_server(self.host)
        return (
            state.machine(self.host) is None
            and state.balancer_member(self.host) is None
            and (server is None or server.version is None)
        )

    def leaves_balancer(self, state: ClusterState) -> bool:
        return True

    def enters_balancer(self, state: ClusterState) -> bool:
        return False

    def during(self, state: ClusterState) -> ClusterState:
        return edits.api_server_down(state, self.host)

    def after(self, state: ClusterState) -> ClusterState:
        return edits.remove_machine(state, self.host)

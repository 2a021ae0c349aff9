"""Derives the state of kube-controller-manager, kube-scheduler and cloud-controller-manager.

The version is that of the running process, not of the binary that a restart would use. The leader
is the holder of the component's Lease. The holder identity is "<hostname>_<uuid>" (client-go leader
election), and the hostname is usually the node name.
"""

from collections.abc import Mapping, Sequence

from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.facts.cluster import Controller, Host, Node
from pawl.core.model.facts.lease_identity import belongs_to, names_of


def controllers_of(
    hosts: Sequence[Host], leases: Mapping[str, str], nodes: Sequence[Node] = ()
) -> tuple[Controller, ...]:
    """Return the controller managers and scheduler on each control plane host, with their version,
    their health and whether they are the leader."""
    found: list[Controller] = []
    for component in CONTROLLERS:
        leader = leases.get(component, "")
        for host in hosts:
            installed = host.component(component)
            if "control-plane" not in host.roles or not (
                installed.state or installed.selected_version
            ):
                continue
            found.append(
                Controller(
                    component=component,
                    host=host.name,
                    version=installed.running_version or None,
                    healthy=installed.state == "up",
                    leader=belongs_to(leader, *names_of(host.name, hosts, nodes)),
                )
            )
    return tuple(found)

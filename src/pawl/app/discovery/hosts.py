"""Which hosts a cluster has, and what each is for.

What a host says of itself tells how things run there, never what the host is: that say the API, and
the flags of API servers that it announces. So no worker can pass for a control plane.
"""

from __future__ import annotations

import msgspec

from pawl.model.endpoints import LOOPBACK, host_and_port
from pawl.model.errors import Unreachable
from pawl.model.facts.survey import HostSeen, ProgramSeen, Survey
from pawl.model.settings.config import CLUSTER_NAME
from pawl.model.settings.machines import Role

ORDER: tuple[Role, ...] = ("control-plane", "etcd", "worker")


class Machine(msgspec.Struct, frozen=True, kw_only=True):
    """A host of the cluster: its name in pawl.yaml, its roles, and what runs there. `stranger`:
    what it calls itself, where only a kubelet's word says that it is the node of this name."""

    name: str
    address: str
    roles: tuple[Role, ...]
    seen: HostSeen | None
    stranger: str = ""

    def runs(self, component: str) -> ProgramSeen | None:
        """Return the component as it runs there; None where it does not, or nobody could look."""
        return self.seen.of(component) if self.seen else None


def machines(survey: Survey) -> list[Machine]:
    """Return all hosts, control planes first: these at the address that their API server announces,
    which certificates and etcd have too; a node may tell another one of its machine. Raises
    `Unreachable` for a control plane or an etcd member that could not be looked at."""
    announced, asked = _announced(survey), _asked(survey)
    found: list[Machine] = []
    elsewhere = {a: survey.hosts.get(a) for a in others(survey)}
    for node in survey.api.nodes:
        aliases = {a for a, seen in elsewhere.items() if seen and node.address in seen.addresses}
        called = {node.address, node.name, *aliases}
        plane = node.control_plane or bool(called & announced)
        roles = _roles(plane, bool(called & asked)) or ("worker",)
        seen = survey.hosts.get(node.address)
        address = min(aliases & announced, default=node.address)
        other = seen.name if seen and not (node.control_plane or _is(seen, node.name)) else ""
        found.append(
            Machine(name=node.name, address=address, roles=roles, seen=seen, stranger=other)
        )
        elsewhere = {a: seen for a, seen in elsewhere.items() if a not in aliases}
    names = {m.name for m in found}
    for address, seen in elsewhere.items():
        name = seen.name if seen and CLUSTER_NAME.fullmatch(seen.name) else address
        name = address if name in names else name
        names.add(name)
        roles = _roles(address in announced, address in asked)
        found.append(Machine(name=name, address=address, roles=roles, seen=seen))
    for machine in found:
        if machine.seen is None and machine.roles != ("worker",):
            others_own = (
                ". If another team runs etcd and lets nobody in, upgrade with kubeadm: pawl "
                "watch-upgrade -- kubeadm upgrade apply VERSION reports what users notice"
            )
            raise Unreachable(
                f"{machine.name} ({' and '.join(machine.roles)}) could not be looked at: "
                f"{survey.silent.get(machine.address, 'nobody asked')}"
                f"{others_own if machine.roles == ('etcd',) else ''}"
            )
    return sorted(found, key=lambda m: ORDER.index(m.roles[0]))


def others(survey: Survey) -> tuple[str, ...]:
    """Return the addresses of API servers and etcd members by which no node is known."""
    known = {a for n in survey.api.nodes for a in (n.address, n.name)}
    return tuple(sorted((_announced(survey) | _asked(survey)) - known))


def _is(seen: HostSeen, node: str) -> bool:
    """Return whether a host, or its kubelet, calls itself as the node; clouds add a domain."""
    kubelet = seen.of("kubelet")
    names = (seen.name, kubelet.flag("--hostname-override") if kubelet else "")
    return any(
        name.lower() in (node, node.partition(".")[0]) or name.lower().partition(".")[0] == node
        for name in names
    )


def _roles(plane: bool, member: bool) -> tuple[Role, ...]:
    held: dict[Role, bool] = {"control-plane": plane, "etcd": member}
    return tuple(role for role, has in held.items() if has)


def _announced(survey: Survey) -> set[str]:
    """Return the addresses that API servers announce."""
    return {host_and_port(server)[0] for server in survey.api.servers} - {""}


def _asked(survey: Survey) -> set[str]:
    """Return the names and addresses at which control planes ask etcd."""
    announced = _announced(survey)
    planes = announced | {n.address for n in survey.api.nodes if n.control_plane}
    found: set[str] = set()
    for address in planes & set(survey.hosts):
        server = survey.hosts[address].of("kube-apiserver")
        for url in server.flag("--etcd-servers").split(",") if server else ():
            name, _ = host_and_port(url)
            found.add(address if name in LOOPBACK else name)
    return found - {""}

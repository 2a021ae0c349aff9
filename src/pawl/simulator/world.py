"""An in-memory cluster that models the behavior of real components during an upgrade.

Delayed changes are scheduled in virtual time and applied in order before each observation. The
simulator checks its own invariants after every change, so `violations == []` at the end of a test
means that they held at every instant.

The behavior is based on measurements. etcd raises its cluster version 4 seconds after the last
member is upgraded, and rejects the old binary from then on. An API server is ready 2.5 seconds
after it starts. A node becomes NotReady 40 seconds after its kubelet stops.
"""

from operator import attrgetter

from msgspec.structs import replace

from pawl.core.model.facts.cluster import Host
from pawl.core.model.version import Minor
from pawl.core.rules import skew
from pawl.simulator import kubeadm_join, watchdog
from pawl.simulator.observe import snapshot
from pawl.simulator.world_state import WorldState


class World(WorldState):
    """Adds the behavior that needs the whole cluster: booting a machine, and the invariants."""

    def boot(self, name: str) -> None:
        """Power on a machine, which starts all of its units. A static pod that pawl has stopped has
        no manifest and stays down."""
        host = self.hosts[name]
        host.up, host.rebooting, host.awaits_reboot = True, False, False
        host.boot_id = f"boot-{self.now:.3f}"
        host.booted = self.now
        host.stopped = {c: record for c, record in host.stopped.items() if c in host.pods}
        if kubeadm_join.must_join(self, host):
            kubeadm_join.join(self, host)
            return
        has_kubelet = not self._is_in(
            self.crashing, host, "kubelet", host.current.get("kubelet", "")
        )
        for component in [c for c in host.current if c not in host.stopped]:
            if has_kubelet or component not in host.pods:
                self.start(host, component)
            else:
                host.units[component].state, host.units[component].restarts = "starting", 0
        if not host.stopped:
            host.previous_kubelet = ""
        watchdog.renew(self, host)

    def _check(self) -> None:
        for found in (
            *self.etcd.violations(),
            *self._control_plane_broken(),
            *self._unapproved_versions(),
            *self.pods.violations,
        ):
            if found not in self.violations:
                self.violations.append(found)

    def _unapproved_versions(self) -> list[str]:
        if not self.unapproved:
            return []
        in_use = {self.etcd.cluster}
        if self.etcd.members and len(self.etcd.up()) == len(self.etcd.members):
            in_use.add(min(Minor.parse(self.etcd.version(h)) for h in self.etcd.members))
        for name, host in self.hosts.items():
            if self.runs(name, "kube-apiserver"):
                in_use.add(Minor.parse(self.emulates(name) or host.units["kube-apiserver"].version))
        return [f"{minor} is in use before its approval" for minor in in_use & self.unapproved]

    def _control_plane_broken(self) -> list[str]:
        broken = []
        servers = [n for n, h in self.hosts.items() if "kube-apiserver" in h.units]
        down = [n for n in servers if not self.runs(n, "kube-apiserver") and n not in self.excused]
        members = [n for n in down if n in self.balancer]
        if len(members) > 1:
            broken.append(f"API servers {members} are down at once")
        # Nodes with the same versions have the same skew.
        seen: set[object] = set(map(attrgetter("kubelet", "kube_proxy"), self.nodes.values()))
        for name in servers:
            for component, unit in self.hosts[name].units.items():
                seen.add((name, component, unit.version, unit.state, unit.flags))
        if seen != self._skew_seen:
            self._skew_seen = seen
            workers = (n for n, h in self.hosts.items() if h.roles == ("worker",))
            unneeded = {name: Host(name=name, address="") for name in workers}
            state = snapshot(self, reuse=unneeded)
            # The Node of a deleted machine has no kubelet.
            nodes = tuple(n for n in state.nodes if n.host in self.hosts)
            broken.extend(skew.skew_violations(replace(state, nodes=nodes)))
        return broken

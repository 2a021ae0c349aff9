"""Simulated leader election Leases of the controller manager and the scheduler.

As with client-go, a process that exits does not release its Lease. There is no leader for 15
seconds, unless another process releases the Lease.
"""

from dataclasses import dataclass

from pawl.simulator.surroundings import Surroundings

LEASE_SECONDS = 15.0


@dataclass
class LeaseHolder:
    identity: str = ""
    host: str = ""
    seen: float = 0.0


class Leases:
    def __init__(self, world: Surroundings) -> None:
        self._world = world
        self.writable = True
        """Whether pawl may write Leases in kube-system."""
        self.held: dict[str, LeaseHolder] = {}

    def holder(self, component: str) -> str:
        """Return the identity of the process that holds a component's leader election Lease. A free
        Lease is acquired immediately."""
        world, held = self._world, self.held.setdefault(component, LeaseHolder())
        if held.identity and self._identity(held.host, component) == held.identity:
            held.seen = world.now
        elif not held.identity or world.now >= held.seen + LEASE_SECONDS:
            first = next((h for h in sorted(world.hosts) if world.runs(h, component)), "")
            held.host, held.seen = first, world.now
            held.identity = self._identity(first, component)
        return held.identity

    def leader(self, component: str) -> str:
        """Return the host of the process that holds, or most recently held, a component's leader
        election Lease."""
        self.holder(component)
        return self.held[component].host

    def free(self, component: str, identity: str) -> bool:
        held = self.held.get(component)
        if not self.writable or held is None or not identity or held.identity != identity:
            return False
        held.identity = ""
        return True

    def _identity(self, host: str, component: str) -> str:
        """Return the identity of the component's process on the host, or "" if it is not
        running."""
        if not self._world.runs(host, component):
            return ""
        machine = self._world.hosts[host]
        return f"{machine.hostname or host}_{machine.units[component].since:.3f}"

"""The interface for the driver of one machine group, such as an Auto Scaling group.

The user's tool defines what a new machine runs, so a driver passes nothing to a machine. Drivers
store no progress: pawl can be killed during any call, and another process then repeats the call.

Every method raises `Unreachable` or `Temporary` for a failure that a retry can fix, and
`StepFailed` for any other failure.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

from pawl.core.model.facts.groups import Group, TargetState

LeaseCheck = Callable[[], Awaitable[object]]
"""Raises an error unless this pawl process still holds the Lease."""
Gate = Callable[[], Awaitable[object]]
"""Raises an error unless a destructive change is safe now.

A driver first prepares the change: it does all work that is slow or can refuse, and changes
nothing. It then calls the gate once, and commits the change immediately. Only `publish` can make
several changes, and calls the gate before each.
"""


class GroupDriver(Protocol):
    async def describe(self, *, fresh: bool = False) -> Group:
        """Return the group's state, without changing anything.

        pawl polls this about once a second, also during other calls. A driver may cache expensive
        results, such as a Terraform plan, until its next change or a call with `fresh`.
        """
        ...

    async def publish(self, version: str, gate: Gate) -> None:
        """Update the group's template to a version such as "1.31.2". pawl calls this only if the
        group has a `GroupConfig.publish_command`."""
        ...

    async def hold(self) -> None:
        """Suspend the automation that would add or delete machines during a replacement.

        pawl saves `Group.settings` in the cluster before the first call.
        """
        ...

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        """Revert the changes of `hold` and `surge` to the saved `Group.settings`.

        This never changes the size or deletes a machine. The settings were stored in the cluster,
        so the driver validates them. `peak_size` is the largest size that pawl has requested. A
        higher limit was set by someone else, and is kept.
        """
        ...

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        """Set the desired number of machines, and raise the group's maximum size if necessary.

        This need not wait for a launch. pawl lowers the size only to cancel a launch that produced
        no machine, so `size` is never less than the number of active machines.

        Unlike a deletion, a size is not harmless after a takeover. The driver therefore calls
        `check_lease` immediately before each request that changes the group. For a lower size, it
        is a `Gate`.
        """
        ...

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        """Shut down and delete the machine with this ID, and never any other machine.

        This need not wait for the deletion or the replacement. If the machine is already
        terminating or gone, the size does not change, and the call only completes an interrupted
        replacement, such as a Terraform apply that has not yet created or attached everything.
        `describe` reports the machine as terminating as soon as its deletion has been accepted.

        Args:
            machine_id: The machine's `Machine.id`.
            name: Its `Machine.name`, which locates the replacement once the ID is gone.
            gate: Precedes the first change. A call that changes nothing does not use it.
            shrink: Whether to reduce the size by one. If false, the group creates a replacement
                from the current template.
        """
        ...

    async def stop(self, name: str, gate: Gate) -> None:
        """Shut down a machine without deleting it. pawl calls this only if `Group.can_stop`."""
        ...

    async def console_output(self, machine_id: str) -> str:
        """Return the machine's boot log or, for the ID "", the reason for the group's last failed
        launch. The text is untrusted. Return "" if it is unavailable, instead of raising."""
        ...


class ZonedDriver(Protocol):
    """The additional method of a driver that reports `Machine.zone`."""

    async def restore_keeping_zones(self, settings: Mapping[str, str], peak_size: int) -> None:
        """Like `restore`, but keep the provider from moving machines between zones."""
        ...


class BalancedDriver(Protocol):
    """The additional methods of a driver that lists `Group.balancers`. Each takes the name of one.

    The provider itself registers the machines that it launches, and deregisters those it deletes.
    """

    async def targets(self, balancer: str) -> Mapping[str, TargetState]:
        """Return the current targets by machine ID, including the machines of other groups."""
        ...

    async def register(self, balancer: str, machine_id: str) -> None:
        """Register a machine, and return once `targets` shows that."""
        ...

    async def deregister(self, balancer: str, machine_id: str, gate: Gate) -> None:
        """Deregister a machine, and return once `targets` shows that. Its connections stay open."""
        ...

"""The interface to pawl's credentials for the cloud that runs the machines or the load balancer."""

from collections.abc import Sequence
from typing import Protocol

from pawl.core.model.facts.groups import Group


class CloudAccess(Protocol):
    @property
    def failure(self) -> str | None:
        """Return why the credentials did not work for the latest call, or None if they did."""
        ...

    @property
    def expires_at(self) -> float | None:
        """Return the Unix time at which the credentials in use stop working. It is None if they
        renew themselves, or if pawl does not know."""
        ...

    async def denials(self, groups: Sequence[Group], *, drains_api: bool) -> list[str]:
        """Test write access with calls that change nothing, and return a sentence for each denial.

        Args:
            groups: The groups whose machines will be replaced.
            drains_api: Whether an API server will leave the load balancer in pawl.yaml.

        Raises:
            Unreachable: The cloud does not respond, or the credentials do not work.
            Temporary: The cloud has throttled a call.
        """
        ...

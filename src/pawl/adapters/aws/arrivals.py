"""First SSH login to a new EC2 instance, verified against the host key reported by AWS."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from pawl.adapters.aws.api import Aws, AwsRefused
from pawl.adapters.aws.host_keys import KnownHosts, printed
from pawl.adapters.hosts.connection import Connections
from pawl.model.errors import Unreachable


class ConsoleKeys:
    """Implements `Arrivals` by reading SSH host keys from the EC2 console output.

    With `host_keys: certificate`, host keys are signed by a CA that known_hosts already trusts, so
    the console is not read.
    """

    def __init__(
        self,
        aws: Aws,
        known: KnownHosts,
        connections: Callable[[], Connections],
        host_keys: Literal["console", "certificate"],
        seconds: float,
    ) -> None:
        """Set up the verifier. `seconds` is the timeout for one SSH login."""
        self._aws = aws
        self._known = known
        self._connections = connections
        self._certified = host_keys == "certificate"
        self._seconds = seconds

    def knows(self, instance: str, address: str) -> bool:
        return self._certified or self._known.knows(address, instance)

    async def greet(self, instance: str, name: str, address: str) -> None:
        if not self._certified:
            keys = printed(await self._console(instance))
            if not keys:
                raise Unreachable(
                    f"the console output of {instance} has no SSH host key yet; cloud-init prints "
                    "the keys during the first boot"
                )
            self._known.put(address, keys, instance)
        await self._connections().run(name, ["true"], timeout=self._seconds)

    async def _console(self, instance: str) -> str:
        """Return the instance's console output, which is delayed on non-Nitro instances."""
        for latest in (True, False):
            try:
                response = await self._aws(
                    "ec2", "get_console_output", InstanceId=instance, Latest=latest
                )
                return str(response.get("Output", ""))
            except AwsRefused as error:
                if not latest or error.code != "UnsupportedOperation":
                    raise
        raise AssertionError("unreachable")

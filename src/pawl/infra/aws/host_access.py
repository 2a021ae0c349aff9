"""First SSH login to a new EC2 instance, verified against the host key reported by AWS."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.model.errors import Unreachable
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.host_keys import KnownHosts, parse_host_keys


class ConsoleKeys:
    """Implements `HostAccess` by reading SSH host keys from the EC2 console output.

    With `host_keys: certificate`, host keys are signed by a CA that known_hosts already trusts, so
    the console is not read.
    """

    def __init__(
        self,
        aws: Aws,
        known: KnownHosts,
        connections: Callable[[], Connections],
        host_keys: Literal["console", "certificate"],
        timeout_seconds: float,
    ) -> None:
        """Set up SSH host key verification for new EC2 instances. `timeout_seconds` is the timeout
        for one SSH login."""
        self._aws = aws
        self._known = known
        self._connections = connections
        self._uses_certificates = host_keys == "certificate"
        self._timeout_seconds = timeout_seconds

    def has_host_key(self, instance: str, address: str) -> bool:
        return self._uses_certificates or self._known.has_key(address, instance)

    async def verify_login(self, instance: str, name: str, address: str) -> None:
        if not self._uses_certificates:
            keys = parse_host_keys(await self._console_output(instance))
            if not keys:
                raise Unreachable(
                    f"the console output of {instance} has no SSH host key yet; cloud-init prints "
                    "the keys during the first boot"
                )
            self._known.put(address, keys, instance)
        await self._connections().run(name, ["true"], timeout=self._timeout_seconds)

    async def _console_output(self, instance: str) -> str:
        """Return the instance's console output, which is delayed on non-Nitro instances."""
        for latest in (True, False):
            try:
                response = await self._aws(
                    "ec2", "get_console_output", InstanceId=instance, Latest=latest
                )
                return str(response.get("Output", ""))
            except AwsError as error:
                if not latest or error.code != "UnsupportedOperation":
                    raise
        raise AssertionError("unreachable")

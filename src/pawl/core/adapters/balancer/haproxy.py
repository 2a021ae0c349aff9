"""Controls the API servers' load balancer through HAProxy's runtime API. Implements the `Balancer`
interface.

On most hosts only root can open the runtime socket, so pawl runs `socat` on the HAProxy host.
Changes go through the guard script, which checks the fencing epoch and sends the command while
holding a single lock.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from importlib import resources

from msgspec.structs import replace

from pawl.core.adapters.balancer import configfile, runtime
from pawl.core.adapters.call_log import READ, logged
from pawl.core.adapters.hosts import operations
from pawl.core.adapters.hosts.ssh import SocketUnavailable, SshHosts
from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import BalancerMember
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import GroupHost, HostConfig

DELETE_ATTEMPTS = 20
DELETE_WAIT_SECONDS = 0.25
CONFIG_SECONDS = 30.0
"""Seconds for which pawl caches the result of checking haproxy.cfg, because it polls the backend's
servers frequently while it waits."""
VALIDATE = resources.files("pawl.core.adapters.balancer").joinpath("validate.sh").read_text()


class HaproxyBalancer:
    """Drains, enables, adds and removes the API servers in an HAProxy backend.

    `port` is the API server port. `hosts` returns the current hosts of the cluster.
    """

    def __init__(
        self,
        config: LoadBalancerConfig,
        guard: SshHosts,
        hosts: Callable[[], Sequence[HostConfig]],
        port: int,
        timeout: float,
    ) -> None:
        self._config = config
        self._guard = guard
        self._hosts = hosts
        self._port = port
        self._timeout = timeout
        self._static: bool | None = None
        """Whether the HAProxy backend uses a static hash algorithm for load balancing. pawl queries
        this only once, because HAProxy logs the query."""
        self._blocker: str | None = None
        self._blocker_expires = float("-inf")

    async def members(self) -> tuple[BalancerMember, ...]:
        backend = self._config.backend
        text = await self._query(runtime.read_commands(backend))
        members = runtime.parse(text, backend, self._hosts())
        if self._static is None and runtime.algorithm(text) in runtime.HASHES:
            self._static = runtime.STATIC_ALGORITHM_ERROR in await self._query(
                runtime.algorithm_probe_command(backend)
            )
        if time.monotonic() >= self._blocker_expires:
            try:
                self._blocker = configfile.rewrite_blocker(await self._config_text(), backend)
            except StepFailed as error:
                self._blocker = str(error)
            self._blocker_expires = time.monotonic() + CONFIG_SECONDS
        return tuple(
            replace(m, fixed=m.fixed or bool(self._static), rewrite_blocker=self._blocker)
            for m in members
        )

    async def connection_count(self, name: str) -> int | None:
        text = await self._query(runtime.read_commands(self._config.backend))
        return runtime.total_sessions(text, name)

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        await self._set_state(name, "drain", epoch, since)

    async def enable(self, name: str, epoch: int) -> None:
        # A server added at run time has no health checks until they are enabled.
        await self._execute(runtime.enable_health(self._server(name)), epoch)
        await self._set_state(name, "ready", epoch)

    async def add(self, name: str, address: str, epoch: int) -> None:
        address = with_port(address, self._port)
        text = await self._config_text()
        known = {m.name: m for m in await self.members()}
        if name in known and known[name].address != address:
            raise StepFailed(
                f"the load balancer already has a server {name} at {known[name].address}, "
                f"not at {address}; remove it first"
            )
        if name not in known and (
            problem := configfile.rewrite_blocker(text, self._config.backend)
        ):
            raise StepFailed(f"Cannot add server {name} to {self._config.config}: {problem}.")
        after = configfile.with_server(
            text, self._config.backend, configfile.validated_name(name), address
        )
        await self._validate(text, after)
        if name not in known:
            words = " ".join(configfile.keywords(text, self._config.backend))
            response = await self._execute(
                f"add server {self._server(name)} {address} {words}", epoch
            )
            if not await self._has_server(name):
                raise StepFailed(f"HAProxy failed to add server {name}: {response}")
        await self._write(text, after, epoch)

    async def remove(self, name: str, epoch: int) -> None:
        text = await self._config_text()
        after = configfile.without_server(text, self._config.backend, name)
        await self._validate(text, after)
        if await self._has_server(name):
            for _ in range(DELETE_ATTEMPTS):
                # Repeat on each attempt: an agent check or an operator may have set it to ready.
                await self._set_state(name, "maint", epoch)
                await self._execute(f"shutdown sessions server {self._server(name)}", epoch)
                response = await self._execute(f"del server {self._server(name)}", epoch)
                if not await self._has_server(name):
                    break
                await asyncio.sleep(DELETE_WAIT_SECONDS)
            else:
                raise Temporary(f"HAProxy cannot delete server {name} yet: {response}", delay=2.0)
        await self._write(text, after, epoch)

    async def _has_server(self, name: str) -> bool:
        """Return whether HAProxy currently lists a server with this name."""
        return name in {m.name for m in await self.members()}

    # -- the socket --------------------------------------------------------------------------

    def _server(self, name: str) -> str:
        return (
            f"{configfile.validated_name(self._config.backend)}/{configfile.validated_name(name)}"
        )

    async def _set_state(
        self, name: str, state: str, epoch: int, since: float | None = None
    ) -> None:
        command = runtime.set_state(self._server(name), state)
        note = [state, name]
        # A machine of a group is drained for its deletion, so the watchdog must not re-enable it.
        is_replaced = any(
            isinstance(h, GroupHost) and "control-plane" in h.roles for h in self._hosts()
        )
        if state == "drain" and not is_replaced:
            note.append(self._config.backend)
        response = await self._execute(command, epoch, *note, since=since)
        if response:
            raise StepFailed(f"HAProxy failed to set server {name} to {state}: {response}")

    async def _execute(
        self, command: str, epoch: int, *note: str, since: float | None = None
    ) -> str:
        """Send a command that changes HAProxy's state, and return the response ("" on success).

        `note` is the server's new state and its name. The guard script uses them to record which
        servers are drained.
        """
        host = self._config.host
        try:
            with logged("haproxy", f"{host}: {command}") as call:
                words = operations.haproxy(self._config.socket, command).words
                response = await self._guard.guarded(
                    host, epoch, *words, *note, stdin=command + "\n", since=since
                )
                call.result = repr(response.strip()) if response.strip() else "done"
        except SocketUnavailable as error:
            raise self._socket_unreachable(str(error)) from error
        return response.strip()

    def _socket_unreachable(self, why: str) -> Unreachable:
        return Unreachable(
            f"the load balancer's runtime socket {self._config.socket} on {self._config.host} does "
            f"not respond ({why}); check that HAProxy is running on that host"
        )

    async def _query(self, command: str) -> str:
        config = self._config
        try:
            with logged("haproxy", f"{config.host}: {command}", READ):
                host, socket = config.host, config.socket
                return await self._guard.query_socket(host, socket, command, self._timeout)
        except SocketUnavailable as error:
            raise self._socket_unreachable(str(error)) from error

    # -- the file ----------------------------------------------------------------------------

    async def _config_text(self) -> str:
        text = await self._guard.read_file(self._config.host, self._config.config)
        if text is None:
            raise StepFailed(
                f"{self._config.config} does not exist on {self._config.host}; "
                "correct `load_balancer.config`"
            )
        return text

    async def _validate(self, before: str, after: str) -> None:
        """Raise `StepFailed` if `haproxy -c` rejects the edited configuration."""
        if after == before:
            return
        host, path = self._config.host, self._config.config
        argv = ["/bin/sh", "-c", VALIDATE, "sh", path]
        seconds = self._guard.call_seconds
        ran = await self._guard.connections.run(host, argv, timeout=seconds, stdin=after)
        if ran.code != 0:
            raise StepFailed(
                f"`haproxy -c` rejects the edit of {path} on {host}, so pawl kept the file: "
                f"{ran.error_line}"
            )

    async def _write(self, before: str, after: str, epoch: int) -> None:
        if after != before:
            await self._guard.write_file(
                self._config.host, self._config.config, before, after, epoch
            )

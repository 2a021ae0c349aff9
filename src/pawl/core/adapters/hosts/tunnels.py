"""Open TCP connections to a cluster through SSH, for ports that the workstation cannot reach.

A connection is forwarded by a host or by its jump host. If sshd does not allow TCP forwarding, a
command on the host relays the data. Tunnels have their own SSH connections, so they need no sudo
and do not queue behind uploads.
"""

import asyncio
import errno
import os
import shlex
import socket
from collections import defaultdict
from contextlib import suppress
from typing import Literal, NamedTuple

import asyncssh

from pawl.core.adapters.deadlines import READ_SETTING, SSH_SETTING, connect_seconds
from pawl.core.adapters.hosts import scripts
from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.adapters.hosts.login import JumpFailed, Logins, SharedLogin, ssh_cause
from pawl.core.adapters.hosts.routes import Route
from pawl.core.model.endpoints import is_host, with_port
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.machines import HostConfig, UnlistedHost
from pawl.core.model.text import single_line

CHUNK_BYTES = 1 << 16
MAX_RELAY_LOGINS = 32
"""The limit of SSH connections per host. Each carries `MaxSessions` relays, 10 by default."""
_RELAY = scripts.load("relay")
_REFUSED = os.strerror(errno.ECONNREFUSED)

Reader = asyncio.StreamReader | asyncssh.SSHReader[bytes]
Writer = asyncio.StreamWriter | asyncssh.SSHWriter[bytes]
Stream = tuple[Reader, Writer]


class _Path(NamedTuple):
    """A method of reaching a port, and the host or jump host that it uses."""

    method: Literal["direct", "forward", "relay"]
    via: HostConfig | Route | None = None

    def __str__(self) -> str:
        if isinstance(self.via, HostConfig):
            return f"{'through' if self.method == 'forward' else 'with a relay on'} {self.via.name}"
        return f"through the jump host {self.via}" if self.via else "directly"


class Tunnels:
    """Finds and remembers a working path to each port. Call `aclose` when done.

    Args:
        as_client: Prefer paths that avoid the cluster's hosts, as the cluster's clients do.
    """

    def __init__(self, logins: Logins, inventory: Inventory, *, as_client: bool = False) -> None:
        self._logins, self._inventory, self._as_client = logins, inventory, as_client
        self.timeouts = logins.timeouts
        self._connections = defaultdict[tuple[HostConfig, int], SharedLogin](SharedLogin)
        self._working: dict[tuple[str, int], _Path] = {}
        self._copies: set[asyncio.Task[None]] = set()

    def has_path(self, address: str, port: int) -> bool:
        return (address, port) in self._working

    def uses_jump_host(self, address: str, port: int) -> bool:
        """Return whether connections to a port originate from a jump host."""
        path = self._working.get((address, port))
        return path is not None and isinstance(path.via, Route)

    async def open(self, address: str, port: int) -> Stream:
        """Connect to a port, or raise `Unreachable` with the route and the cause."""
        if not is_host(address):
            raise Unreachable(f"{address!r} is not a valid host name or IP address")
        known = self._working.get((address, port))
        proven = {path for (_, number), path in self._working.items() if number == port}
        paths = sorted(await self._paths(address), key=lambda p: (p != known, p not in proven))
        logins: dict[object, Unreachable] = {}
        failures: dict[_Path, Exception] = {}
        for path in paths:
            forward_error = failures.get(_Path("forward", path.via))
            if path.via in logins or isinstance(forward_error, OSError):
                continue
            try:
                stream = await self._open(path, address, port)
            except JumpFailed:  # The remaining paths use the same jump host.
                raise
            except Unreachable as error:
                logins[path.via] = error
            except (OSError, asyncssh.Error) as error:
                failures[path] = error
                is_local = isinstance(path.via, HostConfig) and path.via.address == address
                if isinstance(error, OSError) and (
                    path == known or is_local
                ):  # The server is down.
                    raise Unreachable(_describe(address, port, {path: error})) from error
            else:
                self._working[address, port] = path
                return stream
        if logins and (self._inventory.listed() or not failures):
            raise next(iter(logins.values()))
        raise Unreachable(
            "; ".join((_describe(address, port, failures), *map(str, logins.values())))
        )

    async def _paths(self, address: str) -> list[_Path]:
        listed = [h for h in self._inventory.listed() if not isinstance(h, UnlistedHost)]
        owners = [h for h in listed if h.address == address][:1]
        hosts = owners or [h for h in listed if "control-plane" in h.roles]
        hosts = hosts or [HostConfig(name=address, address=address, roles=())]
        jumps = [_Path("forward", r.jump) for r in await self._logins.routes(hosts[0]) if r.jump]
        forwards, relays = [_Path("forward", h) for h in hosts], [_Path("relay", h) for h in hosts]
        if owners and not self._as_client:
            return [*forwards, *jumps, *relays]
        return [_Path("direct"), *jumps, *forwards, *relays]

    async def _open(self, path: _Path, address: str, port: int) -> Stream:
        """Connect on one path. `OSError` means that the port did not accept the connection."""
        seconds = self.timeouts.read
        if path != self._working.get((address, port)):  # A firewall may drop the packets.
            seconds = connect_seconds(seconds)
        if path.via is None:
            connection = None
        elif isinstance(path.via, Route):
            connection = await self._logins.jump(path.via)
        elif path.method == "relay":
            return await self._relay(path.via, address, port)
        else:
            connection, seconds = await self._connection(path.via, 0), self.timeouts.read
        try:
            async with asyncio.timeout(seconds):
                if connection is None:
                    return await asyncio.open_connection(address, port)
                return await connection.open_connection(address, port)
        except TimeoutError:
            raise TimeoutError(f"no response within {seconds:g} s (see {READ_SETTING})") from None
        except asyncssh.ChannelOpenError as error:
            if (
                error.code == asyncssh.OPEN_CONNECT_FAILED
                and connection
                and not connection.is_closed()
            ):
                raise _connect_error(error.reason) from None
            raise

    async def _connection(self, host: HostConfig, index: int) -> asyncssh.SSHClientConnection:
        return await self._connections[host, index].get(lambda: self._logins.open(host))

    async def _relay(self, host: HostConfig, address: str, port: int) -> Stream:
        command = shlex.join(("exec", "bash", "-c", _RELAY, "relay", address, str(port)))
        for index in range(MAX_RELAY_LOGINS):
            connection = await self._connection(host, index)
            with suppress(asyncssh.ChannelOpenError):
                writer, reader, errors = await connection.open_session(command, encoding=None)
                break
        else:
            raise OSError("sshd refuses more sessions (MaxSessions)")
        try:
            async with asyncio.timeout(self.timeouts.ssh):
                if await reader.read(1) == b"+":
                    return reader, writer
                writer.write_eof()
                raise _connect_error((await errors.read(300)).decode(errors="replace"))
        except BaseException as error:
            writer.close()
            if isinstance(error, TimeoutError):
                raise TimeoutError(f"the relay timed out (see {SSH_SETTING})") from None
            raise

    async def open_socket(self, address: str, port: int) -> socket.socket:
        """Return a local socket that is connected to a port, or raise `OSError`."""
        try:
            remote = await self.open(address, port)
        except Unreachable as error:
            cause = error.__cause__
            raise (
                cause if isinstance(cause, ConnectionRefusedError) else OSError(0, str(error))
            ) from None
        near, far = socket.socketpair()
        try:
            self.join(await asyncio.open_connection(sock=far), remote)
        except BaseException:
            near.close()
            remote[1].close()
            raise
        return near

    def join(self, one: Stream, other: Stream) -> None:
        """Copy data between two streams in the background, until either is closed."""
        for reader, writer in ((one[0], other[1]), (other[0], one[1])):
            task = asyncio.create_task(_copy(reader, writer))
            self._copies.add(task)
            task.add_done_callback(self._copies.discard)

    async def aclose(self) -> None:
        for task in self._copies:
            task.cancel()
        await asyncio.gather(*self._copies, return_exceptions=True)
        await asyncio.gather(*(login.aclose() for login in self._connections.values()))


async def _copy(reader: Reader, writer: Writer) -> None:
    try:
        with suppress(OSError, asyncssh.Error):
            while data := await reader.read(CHUNK_BYTES):
                writer.write(data)
                await writer.drain()
    finally:
        writer.close()


def _connect_error(reason: str) -> OSError:
    """Convert the error message of a remote connect() call."""
    if _REFUSED in reason:
        return ConnectionRefusedError(errno.ECONNREFUSED, _REFUSED)
    return OSError(single_line(reason)[:300] or "the connection failed")


def _describe(address: str, port: int, failures: dict[_Path, Exception]) -> str:
    attempts = " or ".join(f"{path} ({ssh_cause(error)})" for path, error in failures.items())
    return f"{with_port(address, port)} cannot be reached {attempts}"

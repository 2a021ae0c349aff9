"""Log in to hosts and jump hosts over SSH. Host keys are always verified."""

import asyncio
import os
import re
import shlex
import signal
import tempfile
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress

import asyncssh

from pawl.core.adapters.call_log import READ, logged
from pawl.core.adapters.deadlines import READ_SETTING, SSH_SETTING, root_cause
from pawl.core.adapters.hosts.keys import KEY_TYPES, ClientKeys, host_keys
from pawl.core.adapters.hosts.remote_output import run_as_user
from pawl.core.adapters.hosts.routes import Route, Routes
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.text import single_line

DEFAULT_TIMEOUTS = TimeoutConfig()
KEEPALIVES = 5
"""The number of SSH keepalive intervals in `policy.timeouts.read`."""
MAX_PROXY_LOGINS = 8
"""The limit of concurrent logins with `ProxyCommand ssh`. Each opens its own connection to the
bastion, whose sshd starts to drop them at 10 (MaxStartups in sshd_config(5))."""
# AES-GCM is hardware-accelerated on every server CPU. ChaCha20, asyncssh's default, is not.
CIPHERS = (
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "chacha20-poly1305@openssh.com",
    "aes256-ctr",
    "aes128-ctr",
)
HOST_KEYS = "ssh-ed25519,ecdsa-sha2-*,rsa-sha2-*"
"""Fallback host key algorithms, so that a host missing from known_hosts still presents a key."""
_ADDRESSES = "PATH=$PATH:/usr/sbin:/sbin; hostname -I; hostname -f; ip -o addr | tr / ' '"


class JumpFailed(Unreachable):
    """A jump host cannot be used. The message is the same for all hosts behind it."""


class NotTrusted(Unreachable):
    """A host presented an SSH host key that is not in known_hosts.

    Attributes:
        shown: The key's type and fingerprint, such as "ssh-ed25519 SHA256:…".
        other: Whether known_hosts has a different key for the host.
    """

    def __init__(self, name: str, route: Route, shown: str) -> None:
        self.name = name
        self.route = route
        self.shown = shown
        self.other = bool(host_keys(route)[0])
        super().__init__(
            f"the host key of {name} ({shown}) is not trusted: {route.known_hosts[0]} has "
            f"{'a different' if self.other else 'no'} key for {route}; if the host is new or was "
            "rebuilt, add its key to that file; otherwise, check which machine is using the address"
        )


class SharedLogin:
    """Holds one SSH connection. Concurrent callers share a login attempt and its error."""

    def __init__(self) -> None:
        self.connection: asyncssh.SSHClientConnection | None = None
        self._lock = asyncio.Lock()
        self._error: Unreachable | None = None

    async def get(
        self, connect: Callable[[], Awaitable[asyncssh.SSHClientConnection]]
    ) -> asyncssh.SSHClientConnection:
        """Return the open connection, or call `connect`, which may raise `Unreachable`."""
        earlier = self._error
        async with self._lock:
            if self.connection is None or self.connection.is_closed():
                if self._error is not None and self._error is not earlier:
                    raise self._error
                try:
                    self.connection = await connect()
                except Unreachable as error:
                    self._error = error
                    raise
            return self.connection

    async def aclose(self) -> None:
        if self.connection is not None:
            self.connection.close()
            await self.connection.wait_closed()


class Logins:
    """Opens SSH connections, which share one connection per jump host. Call `aclose` when done.

    Attributes:
        confirmed: The route on which each host has been reached.
    """

    def __init__(self, ssh: SshConfig | None, timeouts: TimeoutConfig = DEFAULT_TIMEOUTS) -> None:
        self.timeouts = timeouts
        self.confirmed: dict[HostConfig, Route] = {}
        self._routes = Routes(ssh, timeouts.ssh) if ssh else None
        self._jumps = defaultdict[Route, SharedLogin](SharedLogin)
        self._proxy_slots = asyncio.Semaphore(MAX_PROXY_LOGINS)

    async def routes(self, host: HostConfig) -> list[Route]:
        """Return the host's confirmed route, or else its candidates. Raises `Unreachable`."""
        if self._routes is None:
            raise Unreachable("this operation requires SSH, but pawl.yaml has no `ssh` section")
        route = self.confirmed.get(host)
        return [route] if route else await self._routes.candidates(host)

    async def open(self, host: HostConfig) -> asyncssh.SSHClientConnection:
        """Log in to a host, or raise `Unreachable` with the route and the cause."""
        errors = []
        for route in await self.routes(host):
            try:
                through = await self.jump(route.jump) if route.jump else None
                connection = await self._log_in(f"host {host.name}", route, through)
                if route.is_guess:
                    await self._confirm_address(host, route, connection)
            except Unreachable as error:
                errors.append(error)
            else:
                self.confirmed[host] = route
                return connection
        raise errors[0]

    async def _confirm_address(
        self, host: HostConfig, route: Route, connection: asyncssh.SSHClientConnection
    ) -> None:
        """Close the connection and raise `Unreachable` unless its host has the right address."""
        async with AsyncExitStack() as stack:
            stack.callback(connection.abort)
            with suppress(OSError, asyncssh.Error):
                async with asyncio.timeout(self.timeouts.ssh):
                    result = await run_as_user(host.name, connection, _ADDRESSES)
                if host.address in result.out.split():
                    stack.pop_all()
                    return
        raise Unreachable(
            f"the SSH alias {route.alias} leads to {route}, which did not report the address "
            f"{host.address}; correct the alias, or set `ssh_host` for {host.name} in pawl.yaml"
        )

    async def jump(self, route: Route) -> asyncssh.SSHClientConnection:
        """Return the connection to a jump host. Raises `JumpFailed` or `NotTrusted`."""

        async def connect() -> asyncssh.SSHClientConnection:
            through = await self.jump(route.jump) if route.jump else None
            return await self._log_in(f"the jump host {route.alias}", route, through, JumpFailed)

        return await self._jumps[route].get(connect)

    async def _proxy_slot(self) -> ExitStack:
        """Wait for a login slot. It also expires, so that hosts that are down block no others."""
        await self._proxy_slots.acquire()
        slot = ExitStack()
        slot.callback(self._proxy_slots.release)
        expiry = asyncio.get_running_loop().call_later(self.timeouts.read / 3, slot.close)
        slot.callback(expiry.cancel)
        return slot

    async def _log_in(
        self,
        name: str,
        route: Route,
        through: asyncssh.SSHClientConnection | None,
        failure: type[Unreachable] = Unreachable,
        *,
        trusts_no_key: bool = False,
    ) -> asyncssh.SSHClientConnection:
        client = _Client(route)
        async with AsyncExitStack() as stack:
            if re.search(r"\bssh\s", route.proxy_command):
                stack.enter_context(await self._proxy_slot())
            await client.keys.connect_agent(stack, self.timeouts.read)
            stack.enter_context(logged("ssh", f"{name}: log in as {route}", READ))
            proxy, stderr = None, None
            if route.proxy_command:  # asyncssh uses no shell, and would read stderr as SSH data.
                stderr = stack.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115
                # It also disconnects if the original stderr is closed. The shell keeps it open,
                # because ssh closes all inherited descriptors above 2.
                script = f"(exec 2>{shlex.quote(stderr.name)}; exec {route.proxy_command}\n); exit"
                proxy = ["/bin/sh", "-c", script]
            try:
                login = asyncssh.connect(
                    route.host,
                    route.port,
                    username=route.user,
                    config=None,
                    tunnel=through or (),
                    proxy_command=proxy,
                    client_factory=lambda: client,
                    client_keys=None,
                    known_hosts=([], [], []) if trusts_no_key else host_keys(route),
                    server_host_key_algs=f"+{HOST_KEYS}",
                    agent_forwarding=False,  # A host could misuse the agent.
                    compression_algs=None,
                    encryption_algs=list(CIPHERS),
                    login_timeout=0,
                    keepalive_interval=self.timeouts.read / KEEPALIVES,
                    keepalive_count_max=KEEPALIVES - 1,
                )
                return await _within_timeouts(login, client.connected, self.timeouts)
            except asyncssh.HostKeyNotVerifiable as error:
                raise NotTrusted(name, route, client.shown) from error
            except (OSError, ValueError, asyncssh.Error) as error:
                reason = ssh_cause(error)
                if "No matching host key" in reason and not trusts_no_key:
                    # asyncssh offers only the types of the trusted keys. Without any, the host
                    # presents its key, and the login ends in `NotTrusted` with the fingerprint.
                    return await self._log_in(name, route, through, failure, trusts_no_key=True)
                if isinstance(error, asyncssh.PermissionDenied):
                    reason = client.keys.rejection(client.types)
                elif stderr and (printed := stderr.read(300).decode(errors="replace").strip()):
                    reason = f"{reason} ({single_line(printed)})"
            # The cause is not chained: a refused SSH port must not count as a refused etcd port.
            raise failure(f"{name} cannot be reached over SSH as {route}: {reason}")

    async def aclose(self) -> None:
        for login in self._jumps.values():
            await login.aclose()


def ssh_cause(error: Exception) -> str:
    """Return the cause of a failed SSH connection or tunnel, for an error message."""
    prohibited = asyncssh.OPEN_ADMINISTRATIVELY_PROHIBITED
    if isinstance(error, asyncssh.ChannelOpenError) and error.code == prohibited:
        return "sshd refuses to forward the connection; check AllowTcpForwarding and PermitOpen"
    return single_line(root_cause(error))


class _Client(asyncssh.SSHClient):
    """An SSH client that offers a route's keys, and rejects and records unknown host keys."""

    def __init__(self, route: Route) -> None:
        self.shown = "a certificate"
        self.connected = asyncio.Event()
        self.keys = ClientKeys(route)
        self.offers = self.keys.offers()
        self._connection: asyncssh.SSHClientConnection | None = None
        self._has_proxy = bool(route.proxy_command)
        self._proxy_group: int | None = None

    def connection_made(self, conn: asyncssh.SSHClientConnection) -> None:
        self._connection = conn
        if self._has_proxy:  # Otherwise, the subprocess would be that of a jump host.
            self._proxy_group = conn.get_extra_info("subprocess").pid
        self.connected.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """Kill the ProxyCommand's process group. asyncssh kills only the shell that leads it."""
        if self._proxy_group:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._proxy_group, signal.SIGKILL)

    def public_key_auth_requested(self) -> Sequence[asyncssh.SSHKeyPair] | None:
        return next(self.offers, None)

    @property
    def types(self) -> list[str]:
        """Return the SSH key types that the server advertises for authentication."""
        algorithms = b",".join(getattr(self._connection, "_server_sig_algs", ())).decode()
        return [kind for kind in KEY_TYPES if kind in algorithms]

    def validate_host_public_key(
        self, host: str, addr: str, port: int, key: asyncssh.SSHKey
    ) -> bool:
        self.shown = f"{key.get_algorithm()} {key.get_fingerprint()}"
        return False


async def _within_timeouts(
    login: Awaitable[asyncssh.SSHClientConnection],
    connected: asyncio.Event,
    timeouts: TimeoutConfig,
) -> asyncssh.SSHClientConnection:
    """Wait for a login, or raise `TimeoutError`.

    The kernel of a busy host still accepts a connection at once, so a host that is down can fail
    much sooner than a slow login.
    """
    try:
        async with asyncio.timeout(timeouts.ssh) as limit:
            check = asyncio.get_running_loop().call_later(
                timeouts.read,
                lambda: None if connected.is_set() or limit.expired() else limit.reschedule(0),
            )
            try:
                return await login
            finally:
                check.cancel()
    except TimeoutError:
        raise TimeoutError(
            f"login timed out after {timeouts.ssh:g} s (see {SSH_SETTING})"
            if connected.is_set()
            else f"no response within {min(timeouts.read, timeouts.ssh):g} s (see {READ_SETTING})"
        ) from None

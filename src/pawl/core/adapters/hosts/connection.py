"""Run commands as root over one persistent SSH connection per host.

An SSH user other than root needs `sudo`. pawl checks this once when it connects, so
that individual commands do not have to.

Each command that changes a host gets its own SSH session and `sudo` call, so that the host logs it.
Frequent read-only commands share one persistent shell (`query`).

After a timeout, a connection is not used for new commands, because a silent peer cannot be
distinguished from a dead one. Commands that are already running keep the connection, so that a slow
query does not abort a concurrent upload.
"""

import asyncio
import contextlib
import shlex
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import BinaryIO

import asyncssh

from pawl.core.adapters.call_log import READ, describe_command, logged
from pawl.core.adapters.deadlines import SSH_SETTING, root_cause
from pawl.core.adapters.hosts.api_workers import IDENTITY_SCRIPT, identity_mismatch
from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.adapters.hosts.login import DEFAULT_TIMEOUTS, Logins, SharedLogin
from pawl.core.adapters.hosts.persistent_shell import PersistentShell, ShellExited
from pawl.core.adapters.hosts.remote_output import (
    CHUNK_BYTES,
    MAX_SESSION_RETRIES,
    SESSION_RETRY_SECONDS,
    RemoteResult,
    decode,
    read_output,
    run_as_user,
    run_in_shell,
)
from pawl.core.adapters.hosts.sudo import Sudo
from pawl.core.adapters.hosts.tunnels import Tunnels
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import ApiWorker
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.text import single_line

SESSION_LIMIT_BACKOFF_SECONDS = 60.0
"""Seconds for which pawl does not keep an idle shell open on a host after it hit sshd's MaxSessions
limit."""
MAX_IDLE_WORKERS = 128
"""The number of unused connections to workers that stay open. Connections to other hosts always
stay open, because a new login could delay the recovery of the control plane."""
QUOTING_PROBE = "\\'\n!$x"
"""Characters that non-POSIX shells misinterpret inside quotes, used to test the login shell."""
MAX_OUTPUT_BYTES = 256 << 20
"""The output limit of one command. The largest, a busy node's connection list, is tens of MB."""


class Connections:
    """A pool with one SSH connection per host, reopened as needed. Call `aclose` when done.

    Args:
        max_bytes: The maximum output of one command in bytes.
        timeouts: The limits for connecting and logging in.
        max_idle_workers: See `MAX_IDLE_WORKERS`.
    """

    def __init__(
        self,
        ssh: SshConfig | None,
        inventory: Inventory,
        max_bytes: int = MAX_OUTPUT_BYTES,
        timeouts: TimeoutConfig = DEFAULT_TIMEOUTS,
        sudo_password: str = "",
        max_idle_workers: int = MAX_IDLE_WORKERS,
    ) -> None:
        self.logins = Logins(ssh, timeouts)
        self.tunnels = Tunnels(self.logins, inventory)
        self.sudo = Sudo(sudo_password)
        self._max_bytes = max_bytes
        self._timeouts = timeouts
        self.inventory = inventory
        self._open = defaultdict[str, SharedLogin](SharedLogin)
        self._identified: dict[str, ApiWorker] = {}
        """The inventory entry against which each worker's connection was verified."""
        self._idle_shells: dict[str, PersistentShell] = {}
        self._session_limited_until: dict[str, float] = {}
        """For each host that hit sshd's MaxSessions limit, the monotonic time until which pawl does
        not keep an idle shell open there."""
        self._users: Counter[asyncssh.SSHClientConnection] = Counter()
        self._max_idle_workers = max_idle_workers
        self._idle_workers: dict[str, asyncssh.SSHClientConnection] = {}
        """The unused connections to workers, with the least recently used one first."""

    @asynccontextmanager
    async def _use(self, name: str, timeout: float) -> AsyncIterator[asyncssh.SSHClientConnection]:
        """Yield the host's connection, and raise `Unreachable` if the block exceeds `timeout`."""
        current, host = self._open[name].connection, self._identified.get(name)
        if current and host and self.inventory.has_changed(host):
            self._drop(name, current)
        connection = await self._open[name].get(partial(self._connect, name))
        try:
            async with asyncio.timeout(timeout):
                with self._track_use(name, connection):
                    yield connection
        except TimeoutError:
            self._drop(name, connection)
            raise Unreachable(
                f"host {name} did not respond over SSH within {timeout:g} s"
                f"{self._setting(timeout)}; the outcome of the command is unknown"
            ) from None
        except (asyncssh.Error, ConnectionError) as error:
            self._drop(name, connection)
            reason = (
                f"the SSH connection to {name} was lost ({root_cause(error)}); the outcome of the "
                "command is unknown"
            )
            raise Unreachable(reason) from error

    def _setting(self, timeout: float) -> str:
        """Return a reference to the setting that has this value, if any."""
        settings = {
            self._timeouts.stage: "stage",
            self._timeouts.read: "read",
            self._timeouts.ssh: "ssh",
        }
        return f" (see `policy.timeouts.{settings[timeout]}`)" if timeout in settings else ""

    async def run(
        self,
        name: str,
        argv: Sequence[str],
        *,
        timeout: float,
        stdin: str | bytes | BinaryIO = "",
    ) -> RemoteResult:
        """Run a command as root in a new SSH session, and return its exit status and output.

        Args:
            name: The host's name.
            timeout: Seconds for the command. A login has its own timeouts.
            stdin: The command's input. An open file is streamed in chunks.

        Raises:
            Unreachable: The connection failed or the timeout expired.
        """
        with logged("ssh", f"{name}: {describe_command(argv, stdin)}") as call:
            result = await self._run(name, argv, timeout, stdin)
            call.exited(result.code, result.err)
        return result

    async def _run(
        self, name: str, argv: Sequence[str], timeout: float, stdin: str | bytes | BinaryIO
    ) -> RemoteResult:
        async with self._use(name, timeout) as connection:
            process = await self._start_process(name, connection, argv)
            # the command may exit before reading all input
            with contextlib.suppress(BrokenPipeError):
                if isinstance(stdin, str | bytes):
                    process.stdin.write(stdin.encode() if isinstance(stdin, str) else stdin)
                else:
                    while chunk := await asyncio.to_thread(stdin.read, CHUNK_BYTES):
                        process.stdin.write(chunk)
                        await process.stdin.drain()
                process.stdin.write_eof()
            out, err = await read_output(name, process, self._max_bytes)
            if process.exit_status is None:
                # There is no exit status or signal, so the channel closed while the command was
                # running.
                self._drop(name, connection)
                raise Unreachable(
                    f"the SSH connection to {name} was lost before the command finished; the "
                    "outcome of the command is unknown"
                )
            return RemoteResult(code=process.exit_status, out=out, err=err)

    async def local_address(self, name: str, port: int, timeout: float) -> str:
        """Return the IP address from which pawl connects to a port of a host."""
        async with self._use(name, timeout) as connection:
            if self.tunnels.uses_jump_host((await self.inventory.find(name)).address, port):
                result = await run_as_user(name, connection, 'printf %s "$SSH_CLIENT"')
                return result.out.partition(" ")[0]
            return str((connection.get_extra_info("sockname") or ("",))[0])

    async def query(
        self, name: str, argv: Sequence[str], *, timeout: float, stdin: str = ""
    ) -> RemoteResult:
        """Run a read-only command in the host's persistent shell, and return its result.

        The command may be run twice and must not leave background processes. `sudo` does not log
        it. `RemoteResult.code` is above 128 if a signal killed the command.
        """
        result, _, _ = await self.query_timed(name, argv, timeout=timeout, stdin=stdin)
        return result

    async def query_timed(
        self,
        name: str,
        argv: Sequence[str],
        *,
        timeout: float,
        stdin: str,
        clock: Callable[[], float] = time.time,
        max_bytes: int = MAX_OUTPUT_BYTES,
    ) -> tuple[RemoteResult, float, float]:
        """Run a read-only command like `query`, and also return its timing.

        Returns:
            The result, the local time before the command was sent, and the local time at which its
                first output arrived. The output is limited to `max_bytes` bytes.
        """
        with logged("ssh", f"{name}: {describe_command(argv, stdin, READ)}", READ) as call:
            response = await self._query(
                name, argv, timeout, stdin, clock, min(max_bytes, self._max_bytes)
            )
            call.exited(response[0].code, response[0].err)
        return response

    async def _query(
        self,
        name: str,
        argv: Sequence[str],
        timeout: float,
        stdin: str,
        clock: Callable[[], float],
        max_bytes: int,
    ) -> tuple[RemoteResult, float, float]:
        async with self._use(name, timeout) as connection:
            if idle := self._idle_shells.pop(name, None):
                with contextlib.suppress(ShellExited):  # the idle shell may have been killed
                    response = await run_in_shell(name, idle, argv, stdin, max_bytes, clock)
                    self._release_shell(name, connection, idle)
                    return response
            shell = PersistentShell(await self._start_process(name, connection, ["/bin/sh"]))
            try:
                response = await run_in_shell(name, shell, argv, stdin, max_bytes, clock)
            except ShellExited as ended:
                self._drop(name, connection)
                reason = single_line(decode(ended.args[0])[-300:]) or "the SSH connection was lost"
                raise Unreachable(f"{name} returned incomplete output: {reason}") from None
            self._release_shell(name, connection, shell)
            return response

    def _release_shell(
        self, name: str, connection: asyncssh.SSHClientConnection, shell: PersistentShell
    ) -> None:
        """Keep a remote shell open for the next command, or close it if the host already has an
        idle shell, the connection was replaced, or the host recently hit its SSH session limit."""
        crowded = time.monotonic() < self._session_limited_until.get(name, 0.0)
        if crowded or name in self._idle_shells or self._open[name].connection is not connection:
            shell.close()
        else:
            self._idle_shells[name] = shell

    @asynccontextmanager
    async def process(
        self, name: str, argv: Sequence[str], *, timeout: float
    ) -> AsyncIterator[asyncssh.SSHClientProcess[bytes]]:
        """Yield a running remote process, for interactive use or for streaming long output."""
        with logged("ssh", f"{name}: {describe_command(argv, level=READ)}", READ) as call:
            async with self._use(name, timeout) as connection:
                process = await self._start_process(name, connection, argv)
                yield process
                if process.exit_status is not None:
                    call.exited(process.exit_status)

    async def _start_process(
        self, name: str, connection: asyncssh.SSHClientConnection, argv: Sequence[str]
    ) -> asyncssh.SSHClientProcess[bytes]:
        """Start a remote command, retrying while sshd's MaxSessions limit rejects new sessions."""
        retries = 0
        command, password = self.sudo.command(name, argv)
        while True:
            try:
                process = await connection.create_process(command, encoding=None)
                with contextlib.suppress(BrokenPipeError):
                    process.stdin.write(password)
                return process
            except asyncio.CancelledError:
                self._drop(name, connection)  # the half-open session could not be closed otherwise
                raise
            except asyncssh.ChannelOpenError:
                if idle := self._idle_shells.pop(name, None):
                    idle.close()
                if not connection.is_closed():
                    self._session_limited_until[name] = (
                        time.monotonic() + SESSION_LIMIT_BACKOFF_SECONDS
                    )
                retries = retries + 1 if self._users[connection] <= 1 else 0
                if connection.is_closed() or retries > MAX_SESSION_RETRIES:
                    raise
            await asyncio.sleep(SESSION_RETRY_SECONDS)

    async def _connect(self, name: str) -> asyncssh.SSHClientConnection:
        """Log in to a host and check that commands run as root, or raise `Unreachable`."""
        self._identified.pop(name, None)
        host = await self.inventory.find(name)
        connection = await self.logins.open(host)
        route = self.logins.confirmed[host]
        try:
            async with asyncio.timeout(self._timeouts.ssh):
                await self._check_login_shell(name, connection)
                await self.sudo.check(name, route.user, partial(run_as_user, name, connection))
                if isinstance(host, ApiWorker):
                    await self._check_identity(host, connection)
                    self._identified[name] = host
                    # A guessed alias does not lead through the address, so only the worker itself
                    # has confirmed that address.
                    self.inventory.verified[name] = route.alias if route.is_guess else host.address
        except BaseException as error:
            connection.abort()
            if not isinstance(error, OSError | asyncssh.Error):
                raise
            late = f"its first commands took over {self._timeouts.ssh:g} s (see {SSH_SETTING})"
            raise Unreachable(
                f"host {name} cannot be reached over SSH as {route}: {root_cause(error, late)}"
            ) from error
        return connection

    async def _check_login_shell(self, name: str, connection: asyncssh.SSHClientConnection) -> None:
        """Raise `Unreachable` if the login shell alters commands or adds text to their output.

        Either would corrupt the files that pawl reads from the host. csh and fish have different
        quoting rules from sh, and bash reads .bashrc for each command.
        """
        argv = ["exec", "/bin/sh", "-c", 'printf %s "$1"', "sh", QUOTING_PROBE]
        result = await run_as_user(name, connection, shlex.join(argv))
        out, err, user = result.out, result.err, connection.get_extra_info("username")
        if out == QUOTING_PROBE:
            return
        reason = single_line(err or out)
        remedy = "change the user's login shell (`chsh -s /bin/bash`)"
        if out.endswith(QUOTING_PROBE):
            reason = (
                f"it prints {single_line(out.removesuffix(QUOTING_PROBE))!r} before each command"
            )
            remedy = "change its startup files, such as .bashrc, to print only on a terminal"
        raise Unreachable(
            f"the login shell of {user} on {name} alters commands or their "
            f"output: {reason[:300] or f'exit code {result.code}'}; {remedy}"
        )

    async def _check_identity(
        self, worker: ApiWorker, connection: asyncssh.SSHClientConnection
    ) -> None:
        """Raise `Unreachable` unless the host at a node's reported address is that node."""
        argv = ["/bin/sh", "-c", IDENTITY_SCRIPT, "sh", *worker.identity_files]
        process = await self._start_process(worker.name, connection, argv)
        out, _ = await read_output(worker.name, process, CHUNK_BYTES)
        if reason := identity_mismatch(worker, out):
            raise Unreachable(
                f"node {worker.name} reports the address {worker.address}, but pawl does not use "
                f"that host, because {reason}; if it is the right host, add it under `hosts`"
            )

    @contextmanager
    def _track_use(self, name: str, connection: asyncssh.SSHClientConnection) -> Iterator[None]:
        self._users[connection] += 1
        self._idle_workers.pop(name, None)
        try:
            yield
        finally:
            self._users[connection] -= 1
            if not self._users[connection]:
                del self._users[connection]
                if self._open[name].connection is not connection:
                    connection.abort()
                elif (host := self.inventory.get(name)) and host.roles == ("worker",):
                    self._idle_workers[name] = connection
                    self._close_surplus()

    def _close_surplus(self) -> None:
        while len(self._idle_workers) > self._max_idle_workers:
            name = next(iter(self._idle_workers))
            connection = self._idle_workers.pop(name)
            connection.close()  # Unlike an abort, this is not an error in the log of sshd.
            self._drop(name, connection)

    def _drop(self, name: str, connection: asyncssh.SSHClientConnection) -> None:
        """Remove a connection from the pool, and close it once no command is using it.

        A newer connection to the same host is not affected.
        """
        if self._open[name].connection is connection:
            self._open[name].connection = None
            self._idle_shells.pop(name, None)
        if connection not in self._users:
            connection.abort()

    async def access_errors(self, names: Sequence[str], timeout: float) -> tuple[str, ...]:
        """Return the distinct errors that prevent running commands as root on these hosts."""
        limit = asyncio.Semaphore(MAX_IDLE_WORKERS)

        async def reason(name: str) -> str:
            try:
                async with limit, self._use(name, timeout):
                    return ""
            except Unreachable as error:
                return str(error)

        return tuple(filter(None, dict.fromkeys(await asyncio.gather(*map(reason, names)))))

    async def aclose(self) -> None:
        await self.tunnels.aclose()
        await asyncio.gather(*(login.aclose() for login in self._open.values()))
        self._open.clear()
        self._idle_shells.clear()
        self._idle_workers.clear()
        await self.logins.aclose()

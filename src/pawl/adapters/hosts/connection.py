"""One kept SSH connection for each host, on which every command runs as root.

Another SSH user than root gets there by `sudo`, which must ask for nothing. Whether it lets him is
found out when the connection is made, so that no command has to think of it.

Each command that changes something has a session and a `sudo` of its own, so that the host logs it.
Those that only read, and come often, share one shell (`ask`).

A connection that missed a deadline serves nobody anew, for behind a silent peer it cannot be told
from a dead one.
Who uses it already keeps it: a question that was late must not break off an upload beside it.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import BinaryIO
from weakref import WeakKeyDictionary

import asyncssh
import msgspec
from msgspec.structs import force_setattr

from pawl.adapters.call_log import READ, describe_command, logged
from pawl.adapters.deadlines import cause
from pawl.adapters.hosts.inventory import Inventory
from pawl.adapters.hosts.kept_shell import Ended, KeptShell, TooLong
from pawl.adapters.hosts.login import LOGIN_SECONDS, jump_host, log_in
from pawl.model.errors import Unreachable
from pawl.model.facts.cluster import NOT_ROOT
from pawl.model.settings.access import SshConfig
from pawl.model.text import line, plain

PIECE = 1 << 20
"""Bytes of a file that are read at once while it is sent, and of an answer while it comes."""
TURN_SECONDS = 0.05
"""Between two tries to start a command where a host runs no more of them at once."""
ALONE = 40
"""Such tries while nobody else's command is in the way: sshd counts one for a moment longer than it
runs, so with `MaxSessions 1` it had refused every third of those that follow each other."""
CROWDED = 60.0
"""Seconds for which no shell is kept on a host after it has refused a session (MaxSessions)."""
ODD = "\\'\n!$x"
"""What shells that are not like sh misread between quotes."""
MOST = 256 << 20
"""Bytes of one answer. The largest, connections of a busy node, has some tens of megabytes."""
COMPLAINTS = 1 << 16
"""Letters of standard error that are kept: its beginning and its end."""


Forwards = dict[tuple[str, int], int]
"""Ports of this machine by the address and port to which they lead through a connection."""


class Ran(msgspec.Struct, frozen=True, kw_only=True):
    """A finished command. `code` is its exit status, -1 when a signal ended it."""

    code: int
    out: str
    err: str

    def __post_init__(self) -> None:
        """Its complaints go into sentences for a person; `out` is data."""
        err, half = self.err, COMPLAINTS // 2
        cut = err if len(err) <= COMPLAINTS else f"{err[:half]}\n...\n{err[-half:]}"
        force_setattr(self, "err", plain(cut))

    @property
    def said(self) -> str:
        """What it complained of, as one line of a sentence."""
        return line(self.err)


class NotRoot(Unreachable):
    """The host lets the SSH user in, but not become root."""


class Connections:
    """Opens, keeps and replaces connections. Use `aclose` when done. An answer has at most `most`
    bytes; `login` is the deadline of a login, in seconds."""

    def __init__(
        self,
        ssh: SshConfig,
        inventory: Inventory,
        most: int = MOST,
        login: float = LOGIN_SECONDS,
    ) -> None:
        self._ssh = ssh
        self._most = most
        self._login = login
        self.inventory = inventory
        self._open: dict[str, asyncssh.SSHClientConnection] = {}
        self._idle: dict[str, KeptShell] = {}
        self._crowded: dict[str, float] = {}
        """Until when no shell is kept on a host that has refused a session."""
        self._jump: asyncssh.SSHClientConnection | None = None
        self._users: Counter[asyncssh.SSHClientConnection] = Counter()
        self._locks: dict[str, asyncio.Lock] = {}
        self._ports: WeakKeyDictionary[asyncssh.SSHClientConnection, Forwards] = WeakKeyDictionary()

    def _as_root(self, argv: Sequence[str]) -> str:
        """Return the command for the login shell, with sudo if needed.

        `exec`: a signal that ends the command then ends the channel, where some shells would turn
        it into an exit code.
        """
        sudo = () if self._ssh.user == "root" else ("sudo", "-n", "--")
        return shlex.join(("exec", *sudo, *argv))

    @asynccontextmanager
    async def _use(self, name: str, timeout: float) -> AsyncIterator[asyncssh.SSHClientConnection]:
        """Yield the host's connection within `timeout` seconds; may raise `Unreachable`."""
        connection: asyncssh.SSHClientConnection | None = None
        try:
            async with asyncio.timeout(timeout):
                connection = await self._reached(name)
                with self._used(name, connection):
                    yield connection
        except TimeoutError:
            self._drop(name, connection)
            raise Unreachable(
                f"host {name} did not answer over SSH within {timeout:g} s; "
                "what it did meanwhile is unknown"
            ) from None
        except (asyncssh.Error, ConnectionError) as error:
            self._drop(name, connection)
            why = f"the SSH connection to {name} broke ({cause(error)}); what it did is unknown"
            raise Unreachable(why) from error

    async def _reached(self, name: str) -> asyncssh.SSHClientConnection:
        """Return the host's connection; raise `Unreachable` with the way to fix it."""
        try:
            return await self._connection(name)
        except asyncssh.PermissionDenied as error:
            raise Unreachable(
                f"{name} refused {self._ssh.user} with {self._ssh.key or 'the keys at hand'}: "
                f"{error}; name another user (ssh.user, --ssh-user), or add the public key to this "
                "one's authorized_keys"
            ) from error
        except (OSError, asyncssh.Error) as error:
            late = f"it took no login within {self._login:g} s (`policy.timeouts.read`)"
            why = cause(error, late)
            raise Unreachable(f"host {name} cannot be reached over SSH: {why}") from error

    async def run(
        self,
        name: str,
        argv: Sequence[str],
        *,
        timeout: float,
        stdin: str | bytes | BinaryIO = "",
    ) -> Ran:
        """Run a command by its argument list; `timeout` covers connecting too. A file that is open
        for reading is sent piece by piece."""
        with logged("ssh", f"{name}: {describe_command(argv, stdin)}") as call:
            ran = await self._run(name, argv, timeout, stdin)
            call.exited(ran.code, ran.err)
        return ran

    async def _run(
        self, name: str, argv: Sequence[str], timeout: float, stdin: str | bytes | BinaryIO
    ) -> Ran:
        async with self._use(name, timeout) as connection:
            process = await self._begun(name, connection, argv)
            with contextlib.suppress(BrokenPipeError):  # it may end without reading all
                if isinstance(stdin, str | bytes):
                    process.stdin.write(stdin.encode() if isinstance(stdin, str) else stdin)
                else:
                    while piece := await asyncio.to_thread(stdin.read, PIECE):
                        process.stdin.write(piece)
                        await process.stdin.drain()
                process.stdin.write_eof()
            out, err = await _whole(name, process, self._most)
            if process.exit_status is None:
                # Neither a status nor a signal: the channel was closed under the command.
                self._drop(name, connection)
                raise Unreachable(
                    f"the SSH connection to {name} broke before the command had ended; what it "
                    "did is unknown"
                )
            return Ran(code=process.exit_status, out=out, err=err)

    async def forward(self, address: str, port: int, timeout: float) -> int:
        """Return a port of this machine's loopback that leads to an address and a port through the
        host which has it, else through the jump host; 0 where there is neither."""
        name = next((h.name for h in self.inventory.all() if h.address == address), "")
        if name:
            async with self._use(name, timeout) as connection:
                return await self._forwarded(connection, address, port)
        through = await self._through()
        return await self._forwarded(through, address, port) if through else 0

    async def _forwarded(
        self, connection: asyncssh.SSHClientConnection, address: str, port: int
    ) -> int:
        ports = self._ports.setdefault(connection, {})
        if (address, port) not in ports:
            listener = await connection.forward_local_port("127.0.0.1", 0, address, port)
            ports[address, port] = listener.get_port()
        return ports[address, port]

    async def own_address(self, name: str, timeout: float) -> str:
        """Return the address of this machine from which the host is reached."""
        async with self._use(name, timeout) as connection:
            return str((connection.get_extra_info("sockname") or ("",))[0])

    async def ask(self, name: str, argv: Sequence[str], *, timeout: float, stdin: str = "") -> Ran:
        """Run a read-only command in the host's kept shell; return its status and output.

        It may be run twice, and must leave no process behind. `sudo` does not log it. `Ran.code` is
        above 128 after a signal.
        """
        ran, _, _ = await self.ask_timed(name, argv, timeout=timeout, stdin=stdin)
        return ran

    async def ask_timed(
        self,
        name: str,
        argv: Sequence[str],
        *,
        timeout: float,
        stdin: str,
        clock: Callable[[], float] = time.time,
        most: int = MOST,
    ) -> tuple[Ran, float, float]:
        """As `ask`, with the local times before sending and at the first byte of the answer, which
        has `most` bytes at most."""
        with logged("ssh", f"{name}: {describe_command(argv, stdin, READ)}", READ) as call:
            answer = await self._ask(name, argv, timeout, stdin, clock, min(most, self._most))
            call.exited(answer[0].code, answer[0].err)
        return answer

    async def _ask(
        self,
        name: str,
        argv: Sequence[str],
        timeout: float,
        stdin: str,
        clock: Callable[[], float],
        most: int,
    ) -> tuple[Ran, float, float]:
        async with self._use(name, timeout) as connection:
            if idle := self._idle.pop(name, None):
                with contextlib.suppress(Ended):  # somebody may have ended it while it waited
                    told = await _answered(name, idle, argv, stdin, most, clock)
                    self._keep(name, connection, idle)
                    return told
            shell = KeptShell(await self._begun(name, connection, ["/bin/sh"]))
            try:
                told = await _answered(name, shell, argv, stdin, most, clock)
            except Ended as ended:
                self._drop(name, connection)
                why = line(_text(ended.args[0])[-300:]) or "its SSH connection broke"
                raise Unreachable(f"{name} did not finish its answer: {why}") from None
            self._keep(name, connection, shell)
            return told

    def _keep(self, name: str, connection: asyncssh.SSHClientConnection, shell: KeptShell) -> None:
        """Keep a shell for the next question, or close it where it would be in the way."""
        crowded = time.monotonic() < self._crowded.get(name, 0.0)
        if crowded or name in self._idle or self._open.get(name) is not connection:
            shell.close()
        else:
            self._idle[name] = shell

    @asynccontextmanager
    async def process(
        self, name: str, argv: Sequence[str], *, timeout: float
    ) -> AsyncIterator[asyncssh.SSHClientProcess[bytes]]:
        """Yield a running command, for callers that talk to it or read a long answer."""
        with logged("ssh", f"{name}: {describe_command(argv, level=READ)}", READ) as call:
            async with self._use(name, timeout) as connection:
                process = await self._begun(name, connection, argv)
                yield process
                if process.exit_status is not None:
                    call.exited(process.exit_status)

    async def _begun(
        self, name: str, connection: asyncssh.SSHClientConnection, argv: Sequence[str]
    ) -> asyncssh.SSHClientProcess[bytes]:
        """Start a command, as soon as the host lets one more run on this connection: sshd has a
        limit (MaxSessions), and refuses who comes beyond it."""
        alone = 0
        while True:
            try:
                return await connection.create_process(self._as_root(argv), encoding=None)
            except asyncio.CancelledError:
                self._drop(name, connection)  # nobody could close the session that is being opened
                raise
            except asyncssh.ChannelOpenError:
                if idle := self._idle.pop(name, None):
                    idle.close()
                if not connection.is_closed():
                    self._crowded[name] = time.monotonic() + CROWDED
                alone = alone + 1 if self._users[connection] <= 1 else 0
                if connection.is_closed() or alone > ALONE:
                    raise
            await asyncio.sleep(TURN_SECONDS)

    async def _connection(self, name: str) -> asyncssh.SSHClientConnection:
        async with self._locks.setdefault(name, asyncio.Lock()):
            kept = self._open.get(name)
            if kept is not None and not kept.is_closed():
                return kept
            host = await self.inventory.find(name)
            with logged("ssh", f"{name}: log in as {self._ssh.user} at {host.address}", READ):
                connection = await log_in(
                    self._ssh, name, host.address, await self._through(), self._login
                )
            try:
                await self._ask_shell(name, connection)
                await self._ask_sudo(name, connection)
            except BaseException:
                connection.abort()
                raise
            self._open[name] = connection
            return connection

    async def _through(self) -> asyncssh.SSHClientConnection | None:
        """Return the kept connection to the jump host; None if there is none."""
        if not self._ssh.jump:
            return None
        async with self._locks.setdefault("", asyncio.Lock()):
            if self._jump is None or self._jump.is_closed():
                self._jump = await jump_host(self._ssh, self._login)
            return self._jump

    async def _ask_shell(self, name: str, connection: asyncssh.SSHClientConnection) -> None:
        """Raise `Unreachable` where the login shell changes a command or adds to its answer: a file
        that is read there would be another one. csh and fish quote otherwise than sh, and bash
        reads .bashrc for each command."""
        argv = ["exec", "/bin/sh", "-c", 'printf %s "$1"', "sh", ODD]
        asked = await connection.create_process(shlex.join(argv), encoding=None)
        out, err = await _whole(name, asked, PIECE)
        if out == ODD:
            return
        why = line(err or out)
        remedy = "give the user another one (`chsh -s /bin/bash`)"
        if out.endswith(ODD):
            why = f"it prints {line(out.removesuffix(ODD))!r} before each"
            remedy = "have its files, such as .bashrc, print only where there is a terminal"
        raise Unreachable(
            f"the login shell of {self._ssh.user} on {name} does not run commands as they are "
            f"given: {why[:300] or f'exit code {asked.exit_status}'}; {remedy}"
        )

    async def _ask_sudo(self, name: str, connection: asyncssh.SSHClientConnection) -> None:
        """Raise `NotRoot` with sudo's own words if the user cannot become root."""
        user = self._ssh.user
        if user == "root":
            return
        asked = await self._begun(name, connection, ["/bin/sh", "-c", ":"])
        _, err = await _whole(name, asked, PIECE)
        if asked.exit_status == 0:
            return
        said = " ".join(err.split()) or f"exit code {asked.exit_status}"
        raise NotRoot(
            f"{user} {NOT_ROOT} on {name}: {said[:300]}; pawl needs sudo there for any "
            f"command, without a password or a terminal: `{user} ALL=(root) NOPASSWD: ALL` and "
            f"`Defaults:{user} !requiretty` in /etc/sudoers.d/pawl"
        )

    @contextmanager
    def _used(self, name: str, connection: asyncssh.SSHClientConnection) -> Iterator[None]:
        self._users[connection] += 1
        try:
            yield
        finally:
            self._users[connection] -= 1
            if not self._users[connection]:
                del self._users[connection]
                if self._open.get(name) is not connection:
                    connection.abort()

    def _drop(self, name: str, connection: asyncssh.SSHClientConnection | None) -> None:
        """Nobody takes it any more; the last who uses it ends it. Another one that was opened in
        its place stays."""
        if connection is None:
            return
        if self._open.get(name) is connection:
            del self._open[name]
            self._idle.pop(name, None)
        if connection not in self._users:
            connection.abort()

    async def closed(self, names: Sequence[str], timeout: float) -> tuple[str, ...]:
        """Why pawl cannot become root on these hosts: a sentence for each where it cannot."""

        async def why(name: str) -> str:
            try:
                async with self._use(name, timeout):
                    return ""
            except Unreachable as error:
                return str(error)

        return tuple(filter(None, await asyncio.gather(*map(why, names))))

    async def aclose(self) -> None:
        for connection in self._open.values():
            connection.close()
        await asyncio.gather(
            *(c.wait_closed() for c in self._open.values()), return_exceptions=True
        )
        self._open.clear()
        self._idle.clear()
        if self._jump is not None:
            self._jump.close()


async def _answered(
    name: str,
    shell: KeptShell,
    argv: Sequence[str],
    stdin: str,
    most: int,
    clock: Callable[[], float],
) -> tuple[Ran, float, float]:
    """Run a command in a shell; return what `ask_timed` does. The shell is closed if that fails."""
    times = [clock()]
    try:
        code, out, err = await shell.run(argv, stdin, most, lambda: times.append(clock()))
    except BaseException as error:
        shell.close()
        if isinstance(error, TooLong):
            raise _too_long(name, most) from None
        raise
    return Ran(code=code, out=_text(out), err=_text(err)), times[0], times[1]


def _too_long(name: str, most: int) -> Unreachable:
    return Unreachable(f"{name} does not stop talking: over {most >> 20} MB came")


async def _whole(
    name: str, process: asyncssh.SSHClientProcess[bytes], most: int
) -> tuple[str, str]:
    """Read standard output and error of a command until it ends or the connection breaks.

    Raises Unreachable beyond `most` bytes, because a host that never stops would fill this
    machine's memory.
    """

    async def read(stream: asyncssh.SSHReader[bytes]) -> str:
        """Decode all pieces together, because a letter may span two of them."""
        kept, size = list[bytes](), 0
        with contextlib.suppress(asyncssh.DisconnectError):
            while piece := await stream.read(PIECE):
                kept.append(piece)
                size += len(piece)
                if size > most:
                    process.close()
                    raise _too_long(name, most)
        return _text(b"".join(kept))

    out, err = await asyncio.gather(read(process.stdout), read(process.stderr))
    await process.wait_closed()
    return out, err


def _text(data: object) -> str:
    return data.decode("utf-8", "replace") if isinstance(data, bytes) else str(data or "")

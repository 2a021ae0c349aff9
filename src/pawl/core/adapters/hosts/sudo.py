"""Become root with sudo, with or without a password.

The password is sent on sudo's standard input, so it appears in no command line or log.
"""

import asyncio
import getpass
import os
import re
import shlex
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache

from pawl.core import user_files
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.model.environment import SUDO_PASSWORD_VARIABLE
from pawl.core.model.errors import ConfigError, InspectionFailed
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.openssh import END_OF_PASSWORD, SKIP_PASSWORD

_WITH_PASSWORD = ("sudo", "-k", "-S", "-p", "", "--")
_NO_OP = ("/bin/sh", "-c", ":")
_PASSWORD_REQUIRED = re.compile("(password|authentication) is required")
"""The messages of `sudo -n` in sudo and sudo-rs."""

RunCommand = Callable[[str, bytes], Awaitable[RemoteResult]]
"""Runs a command line with the given input as the SSH user."""


class Sudo:
    """Builds the command lines that run as root on each host.

    Attributes:
        password_hosts: The hosts on which sudo requires a password.
    """

    def __init__(self, password: str = "") -> None:
        self._line = os.fsencode(f"{password}\n") if password else b""
        self.password_hosts: set[str] = set()
        self._root_hosts: set[str] = set()
        self._first_attempt = asyncio.Lock()
        self._is_accepted = False
        self._rejections: dict[str, str] = {}

    def command(self, name: str, argv: Sequence[str]) -> tuple[str, bytes]:
        """Return the command line for a checked host, and the bytes to send before its input.

        The command uses `exec`, so that SSH reports a fatal signal as a signal. Some shells would
        otherwise convert it to an exit code.
        """
        if name in self.password_hosts:
            line = shlex.join(("exec", *_WITH_PASSWORD, *SKIP_PASSWORD, *argv))
            return line, self._line + f"{END_OF_PASSWORD}\n".encode()
        sudo = () if name in self._root_hosts else ("sudo", "-n", "--")
        return shlex.join(("exec", *sudo, *argv)), b""

    async def check(self, name: str, user: str, run: RunCommand) -> None:
        """Determine how the user becomes root on a host, or raise `InspectionFailed`."""
        if user == "root":
            self._root_hosts.add(name)
            return
        result = await run(shlex.join(("LC_ALL=C", "sudo", "-k", "-n", "--", *_NO_OP)), b"")
        if result.code == 0:
            self.password_hosts.discard(name)
            return
        if not _PASSWORD_REQUIRED.search(result.err):
            raise InspectionFailed(
                f"{user} cannot become root on {name}: {_reason(result)}; pawl needs sudo for all "
                f"commands, without a terminal; add `{user} ALL=(root) ALL` and "
                f"`Defaults:{user} !requiretty` to /etc/sudoers.d/pawl"
            )
        self.password_hosts.add(name)
        if not self._line:
            raise InspectionFailed(
                f"sudo requires a password for {user}; set ${SUDO_PASSWORD_VARIABLE} or "
                "ssh.sudo_password_file, or set ssh.ask_sudo_password and use a terminal"
            )
        # A directory service locks an account after a few failures, so one host is tried first.
        async with self._first_attempt:
            if not self._is_accepted:
                return await self._try_password(next(iter(self._rejections), name), user, run)
        await self._try_password(name, user, run)

    async def _try_password(self, name: str, user: str, run: RunCommand) -> None:
        """Verify the password, unless the host has rejected it before."""
        if name not in self._rejections:
            result = await run(shlex.join((*_WITH_PASSWORD, *_NO_OP)), self._line)
            if result.code == 0:
                self._is_accepted = True
                return
            self._rejections[name] = (
                f"{user} cannot become root on {name}: {_reason(result)}; check the sudo password, "
                "and that the user may run all commands"
            )
        raise InspectionFailed(self._rejections[name])


def _reason(result: RemoteResult) -> str:
    return result.err.strip().rpartition("\n")[2][:300] or f"exit code {result.code}"


def read_password(ssh: SshConfig, cluster: str, environment: Mapping[str, str] = os.environ) -> str:
    """Return the sudo password from its file, the environment or a prompt, or "" if there is none.

    Raises:
        ConfigError: The file cannot be read.
    """
    password = environment.get(SUDO_PASSWORD_VARIABLE, "")
    if file := ssh.sudo_password_file:
        try:
            text = user_files.read_text(file, errors="surrogateescape")
            password = os.fsdecode(text.encode(errors="surrogateescape"))  # in any locale
        except OSError as error:
            raise ConfigError(file, [f"cannot be read: {error.strerror}"]) from error
    if not password and ssh.ask_sudo_password and _can_prompt():
        password = _prompt(cluster)
    return password.partition("\n")[0].removesuffix("\r")


def _can_prompt() -> bool:
    is_main_thread = threading.current_thread() is threading.main_thread()
    return is_main_thread and sys.stdin is not None and sys.stdin.isatty()


@cache
def _prompt(cluster: str) -> str:
    """Prompt once per cluster, even if the command opens several sessions."""
    # The event loop's handler would postpone Ctrl-C until the operator presses Enter.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return getpass.getpass(f"sudo password for the hosts of cluster {cluster}: ")
    except EOFError:
        return ""
    finally:
        signal.signal(signal.SIGINT, previous)

"""Determine how to reach a host over SSH, from pawl.yaml and the OpenSSH client configuration.

`ssh -G` evaluates the configuration, so `Include`, `Match` and precedence work as they do for ssh.
"""

import asyncio
import glob
import os
import pwd
import re
import shlex
import shutil
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property

import anyio
import msgspec
from msgspec.structs import replace

from pawl.core import user_files
from pawl.core.model.endpoints import is_host, with_port
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.openssh import KEYS, fallback_keys, split_destination
from pawl.core.model.text import single_line

USER_CONFIG, USER_KNOWN_HOSTS = "~/.ssh/config", "~/.ssh/known_hosts"
MAX_DEPTH = 8
"""The limit for chained jump hosts and nested `Include` lines, both of which can form a loop."""
_UNMATCHED = "pawl.invalid"
"""A host name that only catch-all patterns match (RFC 2606)."""
_ROUTE_OPTIONS = (
    *("user", "port", "proxyjump", "proxycommand", "hostkeyalias"),
    *("identityfile", "identityagent", "certificatefile"),
)

Options = dict[str, list[str]]
"""The values of each OpenSSH option, by lowercase name."""


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """The destination, proxy and credentials of one SSH login.

    Attributes:
        alias: The name under which the OpenSSH configuration was evaluated.
        key_names: The names under which the files in `known_hosts` may list the host's key.
        agent: The path of the SSH agent's socket, or "".
        is_guess: Whether only the host's name links it to this destination. Two clusters can both
            have a `node1`, so the login must confirm the host's address.
    """

    alias: str
    user: str
    host: str
    port: int
    jump: Route | None
    proxy_command: str
    keys: tuple[str, ...]
    certificates: tuple[str, ...]
    agent: str
    identities_only: bool
    known_hosts: tuple[str, ...]
    key_names: tuple[str, ...]
    is_guess: bool = False

    def __str__(self) -> str:
        proxy = self.jump or (self.proxy_command and "its ProxyCommand")
        return f"{self.user}@{with_port(self.host, self.port)}" + (f" via {proxy}" if proxy else "")


class Routes:
    """Resolves hosts to routes. Settings in pawl.yaml override the OpenSSH configuration."""

    def __init__(self, ssh: SshConfig, timeout: float) -> None:
        self._ssh, self._timeout = ssh, timeout
        self._file = ssh.config or os.path.expanduser(USER_CONFIG)
        self._has_file, self._home = os.path.isfile(self._file), os.path.expanduser("~")
        self._evaluated: dict[tuple[str, str], Options] = {}
        self._locks = defaultdict[str, asyncio.Lock](asyncio.Lock)

    async def candidates(self, host: HostConfig) -> list[Route]:
        """Return the routes to try, in order. Only the last one is not a guess.

        Raises:
            Unreachable: The address or the OpenSSH configuration is invalid.
        """
        if not is_host(host.address):
            raise _invalid(host.address)
        if host.ssh_host not in ("", *_names(host)):
            return [await self._host_route(host, host.ssh_host)]
        guesses = []
        for name in _names(host):
            if await self._is_configured(name):
                route = await self._host_route(host, name)
                if route.host == host.address:
                    return [route]
                guesses.append(replace(route, is_guess=True))
        aliases = self._aliases.get(host.address, [])
        uses_alias = len(aliases) == 1 and not await self._is_configured(host.address)
        return [*guesses, await self._host_route(host, aliases[0] if uses_alias else host.address)]

    async def _host_route(self, host: HostConfig, alias: str) -> Route:
        ssh, names = self._ssh, _names(host)
        user, port = host.ssh_user or ssh.user, host.ssh_port or ssh.port
        route = await self._route(alias, user, port, await self._configured_jump())
        if route.host in names and not route.proxy_command:  # Node names are often not in DNS.
            route = replace(route, host=host.address)
        if route.host == host.address:
            route = replace(route, key_names=(*route.key_names, host.address, *names))
        return replace(route, known_hosts=(ssh.known_hosts,)) if ssh.known_hosts else route

    async def _configured_jump(self) -> Route | None:
        if not self._ssh.jump:
            return None
        user, alias, port = split_destination(self._ssh.jump)
        if not await self._is_configured(alias):
            user, port = user or self._ssh.user, port or self._ssh.port
        return await self._route(alias, user, port, None)

    async def _route(
        self, alias: str, user: str, port: int | None, jump: Route | None, depth: int = 0
    ) -> Route:
        """Return the route to an alias. `user`, `port` and `jump` override its options if set."""
        if depth > MAX_DEPTH:
            raise Unreachable(f"the ProxyJump options for {alias} in {self._file} form a loop")
        options = await self._options(alias, user)
        first = {name: values[0] for name, values in options.items()}
        if jump is None:
            for hop in filter(None, first.get("proxyjump", "").split(",")):
                hop_user, hop_alias, hop_port = split_destination(hop)
                jump = await self._route(hop_alias, hop_user, hop_port, jump, depth + 1)
        host, user = first.get("hostname", alias), user or first.get("user", _account()[0])
        port, key_name = port or int(first.get("port", 22)), first.get("hostkeyalias", host)
        tokens = {"%": "%", "h": host, "n": alias, "p": str(port), "r": user, "k": key_name}
        tokens |= {"d": self._home, "u": _account()[0], "i": str(os.getuid())}

        def expand(text: str) -> str:
            return re.sub("%(.)", lambda token: tokens.get(token[1], token[0]), text)

        def paths(*texts: str) -> tuple[str, ...]:
            return tuple(os.path.expanduser(os.path.expandvars(expand(text))) for text in texts)

        own_keys = (self._ssh.key, *fallback_keys(self._ssh.key)) if self._ssh.key else ()
        agent = first.get("identityagent", "SSH_AUTH_SOCK")
        sockets = {"none": "", "SSH_AUTH_SOCK": os.environ.get("SSH_AUTH_SOCK", "")}
        return Route(
            alias=alias,
            user=user,
            host=host,
            port=port,
            jump=jump,
            proxy_command="" if jump else expand(first.get("proxycommand", "")),
            keys=own_keys + paths(*options.get("identityfile", [f"~/.ssh/{k}" for k in KEYS])),
            certificates=paths(*options.get("certificatefile", ())),
            agent=sockets.get(agent, paths(agent)[0]),
            identities_only=first.get("identitiesonly") == "yes",
            known_hosts=tuple(filter(None, (self._ssh.known_hosts, *paths(*_known_hosts(first))))),
            key_names=(key_name,),
        )

    async def _is_configured(self, name: str) -> bool:
        """Return whether the user's configuration has options specifically for this name."""
        if not self._has_file:
            return False
        own, default = [await self._options(n, self._ssh.user) for n in (name, _UNMATCHED)]
        is_renamed = own.get("hostname", [name])[0].lower() != name.lower()
        return is_renamed or any(own.get(o) != default.get(o) for o in _ROUTE_OPTIONS)

    async def _options(self, alias: str, user: str) -> Options:
        if not is_host(alias):  # ProxyCommand or Match exec could pass it to a shell
            raise _invalid(alias)
        async with self._locks[alias]:
            if (alias, user) not in self._evaluated:
                self._evaluated[alias, user] = await self._evaluate(alias, user)
        return self._evaluated[alias, user]

    async def _evaluate(self, alias: str, user: str) -> Options:
        has_file = self._has_file
        if not shutil.which("ssh"):
            if has_file:
                raise Unreachable(f"pawl needs `ssh` to read {self._file}; install OpenSSH")
            return {}
        argv = ["ssh", "-G", "-T", *(("-l", user) if user else ())]
        if has_file and self._file != f"{_account()[1]}/.ssh/config":  # -F omits /etc/ssh
            argv += ["-F", self._file]
        reason = f"it did not finish within {self._timeout:g} s (see `policy.timeouts.ssh`)"
        with anyio.move_on_after(self._timeout):
            done = await anyio.run_process([*argv, "--", alias], check=False)
            # ssh also fails if a container's user has no account, even without a configuration.
            if done.returncode == 0 or not has_file:
                options: Options = {}
                for line in os.fsdecode(done.stdout).splitlines():
                    name, _, value = line.partition(" ")
                    options.setdefault(name, []).append(value)
                return options
            reason = single_line(" ".join(done.stderr.decode(errors="replace").split()))[:300]
        raise Unreachable(f"`ssh -G` cannot evaluate {self._file}: {reason}")

    @cached_property
    def _aliases(self) -> dict[str, list[str]]:
        """The first literal name of each `Host` block, by the block's `HostName`."""
        found: dict[str, list[str]] = {}
        names: list[str] = []
        for option, values in _lines(self._file):
            if option in ("host", "match"):
                names = [name for name in values if option == "host" and is_host(name)]
            elif option == "hostname":
                found.setdefault(values[0], []).extend(names[:1])
        return found


def _invalid(address: str) -> Unreachable:
    return Unreachable(f"{address!r} is not a valid host name or IP address")


def _names(host: HostConfig) -> list[str]:
    """Return the names by which the operator may know a host, other than its address."""
    names = [n for n in (host.name, host.node_name) if is_host(n) and n != host.address]
    short_names = [name.partition(".")[0] for name in names]
    return [
        name for name in dict.fromkeys(names + short_names) if is_host(name) and not name.isdigit()
    ]


def _account() -> tuple[str, str]:
    """Return the local user's name and home directory as ssh reads them, which ignores $HOME."""
    try:
        entry = pwd.getpwuid(os.getuid())
    except KeyError:
        return "root", "~"
    return entry.pw_name, entry.pw_dir


def _known_hosts(options: dict[str, str]) -> list[str]:
    """Return the known_hosts files. A configuration that discards host keys gets the default."""

    def files(option: str) -> list[str]:
        listed = re.split(" (?=[/~])", options.get(option, ""))
        return [file for file in listed if file not in ("", "none", os.devnull)]

    default = f"{_account()[1]}/.ssh/known_hosts"
    own = [USER_KNOWN_HOSTS if f == default else f for f in files("userknownhostsfile")]
    return [*(own or [USER_KNOWN_HOSTS]), *files("globalknownhostsfile")]


def _lines(file: str, depth: int = 0) -> Iterator[tuple[str, list[str]]]:
    """Yield the option and values of each line in an OpenSSH configuration and its includes."""
    with suppress(OSError):
        for line in user_files.read_text(file, errors="replace").splitlines():
            with suppress(ValueError):  # `ssh -G` reports syntax errors.
                option, value, *more = shlex.split(line.replace("=", " ", 1), comments=True)
                yield option.lower(), [value, *more]
                if option.lower() == "include" and depth < MAX_DEPTH:
                    for pattern in map(os.path.expanduser, (value, *more)):
                        for path in glob.glob(os.path.join(os.path.expanduser("~/.ssh"), pattern)):
                            yield from _lines(path, depth + 1)

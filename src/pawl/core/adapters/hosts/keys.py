"""Load the client keys and the trusted host keys for an SSH login.

The files are read for each login, because certificates are renewed and rebuilt machines are added
to known_hosts during a run.
"""

import asyncio
import os
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from functools import lru_cache

import asyncssh

from pawl.core import user_files
from pawl.core.adapters.hosts.routes import Route
from pawl.core.model.commands import suggestion

KEY_TYPES = ("ecdsa", "ed25519", "rsa")
"""SSH key types, as named by `ssh-keygen -t`."""
HostKeys = tuple[list[asyncssh.SSHKey], list[asyncssh.SSHKey], list[asyncssh.SSHKey]]
"""The trusted host keys, the trusted certificate authorities and the revoked keys."""


class ClientKeys:
    """The keys to offer in one login."""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._offered: dict[str, str] = {}
        """The algorithm of the key from each source."""
        self._locked: list[str] = []
        self._in_agent: Sequence[asyncssh.SSHKeyPair] = ()

    async def connect_agent(self, stack: AsyncExitStack, seconds: float) -> None:
        """List the keys of the SSH agent, if it responds. They can sign until `stack` is closed."""
        if self._route.agent:
            agent = asyncssh.SSHAgentClient(self._route.agent)
            stack.callback(agent.close)
            with suppress(OSError, ValueError, asyncssh.Error):
                self._in_agent = await asyncio.wait_for(agent.get_keys(), seconds)

    def offers(self) -> Iterator[Sequence[asyncssh.SSHKeyPair]]:
        """Yield the configured keys, and then the agent's other keys. sshd allows only six
        attempts by default, which an agent with many keys would use up."""
        route, in_agent = self._route, self._in_agent
        certificates: list[asyncssh.SSHCertificate] = []
        for file in (*route.certificates, *(f"{key}-cert.pub" for key in route.keys)):
            with suppress(OSError, ValueError):
                certificates += asyncssh.load_certificates(file)
        for file in filter(os.path.isfile, dict.fromkeys(route.keys)):
            public = _public_key(file) if in_agent else b""
            held = [key for key in in_agent if key.key_public_data == public]
            in_agent = [key for key in in_agent if key not in held]
            try:
                pairs = asyncssh.load_keypairs(held or [file], certlist=certificates)
            except OSError, ValueError:
                self._locked.append(file)
                continue
            self._offered[file] = pairs[0].get_algorithm()
            yield pairs
        if in_agent and not route.identities_only:
            self._offered["the keys in the SSH agent"] = in_agent[0].get_algorithm()
            yield asyncssh.load_keypairs(in_agent, certlist=certificates)

    def rejection(self, accepted: Sequence[str]) -> str:
        """Explain a failed authentication. `accepted` lists the key types that the host advertises.

        Before version 9.6, sshd advertises all algorithms that it supports instead of those that it
        accepts. A host in FIPS mode may therefore advertise ed25519 and still reject it.
        """
        refused = (
            f"it refused {' and '.join(self._offered)}" if self._offered else "no key is usable"
        )
        if self._locked:
            return suggestion(
                t"{refused}; if your key has a passphrase, run `ssh-add {self._locked[0]}`"
            )
        advice = f"{refused}; check the user (ssh.user, --ssh-user) and key (ssh.key, --ssh-key)"
        types = [kind for kind in KEY_TYPES if any(kind in a for a in self._offered.values())]
        if types and accepted and not set(types) & set(accepted):
            return (
                f"{refused}; the host does not accept {types[0]} keys, only "
                f"{' and '.join(accepted)}: ssh-keygen -t {accepted[0]}"
            )
        if types == ["ed25519"]:
            return (
                f"{advice}. A host in FIPS mode does not accept ed25519 keys, only ecdsa and rsa: "
                "ssh-keygen -t ecdsa"
            )
        return advice


def _public_key(file: str) -> bytes:
    for path in (f"{file}.pub", file):
        with suppress(OSError, ValueError):
            return asyncssh.read_public_key(path).public_data
    return b""


def host_keys(route: Route) -> HostKeys:
    """Return the entries of the route's known_hosts files that apply to its host."""
    found: HostKeys = ([], [], [])
    for file in filter(os.path.isfile, route.known_hosts):
        known = _parse_known_hosts(user_files.read_text(file, user_files.MAX_DATA_BYTES, "replace"))
        for name in dict.fromkeys(route.key_names):
            matched = known.match(name, "", None if route.port == 22 else route.port)
            for keys, more in zip(found, matched[:3], strict=True):
                keys.extend(more)
    return found


@lru_cache(maxsize=4)
def _parse_known_hosts(text: str) -> asyncssh.SSHKnownHosts:
    """Parse a known_hosts file once for all logins. Like ssh, skip invalid lines."""
    known = asyncssh.SSHKnownHosts()
    for line in text.splitlines():
        with suppress(ValueError):
            known.load(line)
    return known

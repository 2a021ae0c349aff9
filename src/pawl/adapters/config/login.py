"""How to log in to the hosts of an Ansible inventory, as pawl does: one way to all of them."""

from __future__ import annotations

import getopt
import os
import re
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath

import msgspec

from pawl.adapters.config.ansible import BASTION, Listed, read
from pawl.adapters.yaml_file import VAULTED
from pawl.model.errors import ConfigError

CLUSTER = frozenset(("kube_control_plane", "kube_node", "etcd", "kube-master", "kube-node"))
"""kubespray's groups of machines, the last two by their old names. Others that an inventory lists,
such as file servers, are none of the cluster's."""
_NOT_BY_SSH = ("local", "winrm", "psrp")
# In each pair, Ansible prefers the variable that is specific to its SSH plugin.
_USERS, _PORTS = ("ansible_ssh_user", "ansible_user"), ("ansible_ssh_port", "ansible_port")
_ADDRESSES = ("ansible_ssh_host", "ansible_host")
_KEYS = ("ansible_ssh_private_key_file", "ansible_private_key_file")
_ARGUMENTS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
_UNRESOLVED = re.compile(r"\{[{%]|" + re.escape(VAULTED))
_SSH = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""Options of ssh(1), with a colon after those that have a value."""
_USER = r"[A-Za-z_][A-Za-z0-9._-]{0,63}"
_JUMP = rf"({_USER}@)?[A-Za-z0-9][A-Za-z0-9.:_-]{{0,252}}"


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """User, port, jump host and key as `ssh` of pawl.yaml has them; "" and 0 for what is not
    said. `outside`: a host that Ansible reaches by another address than the cluster does (`ip`), as
    `ssh -J` names it. `encrypted`: variable files that were skipped because they are encrypted."""

    user: str = ""
    port: int = 0
    jump: str = ""
    key: str = ""
    outside: str = ""
    encrypted: tuple[str, ...] = ()


def of(path: Path, given: Login, *, config: bool = False, agent: bool = False) -> Login:
    """Return how the inventory's hosts are logged in to, with what was `given` over it. `config`:
    OpenSSH's own configuration tells the jump host. `agent`: an SSH agent holds the key.

    Raises ConfigError if hosts differ, or if a value is templated or encrypted and was not given.
    """
    listed = read(path)
    hosts = [
        h
        for h in listed
        if BASTION not in h.groups and h.variables.get("ansible_connection") not in _NOT_BY_SSH
    ]
    hosts = [h for h in hosts if h.groups & CLUSTER] or hosts
    gate = next((_named(h) for h in listed if BASTION in h.groups), "")
    told = {"user": given.user, "port": str(given.port or ""), "jump host": given.jump}
    asked: tuple[tuple[str, str, str, Callable[[Listed], str]], ...] = (
        ("user", "--ssh-user", _USER, lambda h: _first(h, _USERS)),
        ("port", "--ssh-port", r"[0-9]{1,5}", lambda h: _first(h, _PORTS) or "22"),
        (
            "jump host",
            "--jump, or --ssh-config",
            _JUMP,
            lambda h: (
                ("" if config else _through(h)) or gate or ("" if config else _opaque_arguments(h))
            ),
        ),
    )
    problems: list[str] = []
    for what, option, form, value_of in asked:
        if told[what]:
            continue
        found = {value_of(h): h.name for h in hosts}
        told[what] = next(iter(found), "")
        if any(VAULTED in value for value in found):
            problems.append(f"the {what} is encrypted with Ansible Vault: give {option}")
        elif len(found) > 1:
            each = ", ".join(f"{value or 'none'} on {name}" for value, name in found.items())
            problems.append(
                f"hosts have different {what}s ({each}), and pawl logs in to all of them alike: "
                f"give {option}"
            )
        elif told[what] and not re.fullmatch(form, told[what]):
            problems.append(
                f"`{told[what]}` is no {what}, and templates are not filled in: give {option}"
            )
    encrypted = tuple(dict.fromkeys(file for h in hosts for file in h.encrypted))
    if encrypted and not told["user"] and not config and not problems:
        problems.append(
            f"the user may be set in {encrypted[0]}, which is encrypted: give --ssh-user"
        )
    keys = {_first(h, _KEYS) for h in hosts}
    if not (given.key or agent or config) and any(map(_UNRESOLVED.search, keys)):
        problems.append(
            "the private key path is templated or encrypted: give --ssh-key, or --ssh-agent"
        )
    if problems:
        raise ConfigError(str(path), problems)
    key = keys.pop() if len(keys) == 1 else ""
    there = os.path.isfile(os.path.expanduser(key))  # "~" of somebody unknown stays
    apart = (_named(h) for h in hosts if h.variables.get("ip", "") not in ("", _address(h)))
    return Login(
        user=told["user"],
        port=int(told["port"] or 0),
        jump=told["jump host"],
        key=key * there,
        outside=next((name for name in apart if not _UNRESOLVED.search(name)), ""),
        encrypted=encrypted,
    )


def _named(host: Listed) -> str:
    """Return the host as `ssh -J` names it."""
    user, port = _first(host, _USERS), _first(host, _PORTS)
    return f"{user}@" * bool(user) + _address(host) + f":{port}" * bool(port)


def _address(host: Listed) -> str:
    return _first(host, _ADDRESSES) or host.name


def _through(host: Listed) -> str:
    """Return the jump host in ssh's arguments as `ssh -J` names it; the whole command where another
    program makes the connection, and "" where nothing does."""
    for name, value in _options(" ".join(host.variables.get(n, "") for n in _ARGUMENTS))[0]:
        key, command = [*re.split("[ =]+", value, maxsplit=1), ""][:2]
        if name == "-J":
            return value
        if name != "-o" or command in ("", "none"):
            continue
        if key.lower() == "proxyjump":
            return command
        if key.lower() == "proxycommand":
            program, _, arguments = command.partition(" ")
            options, names = _options(arguments)
            told = dict(options)
            if PurePath(program).name != "ssh" or "-W" not in told or not names:
                return command
            user = f"{told['-l']}@" if "-l" in told else ""
            return user + names[0] + (f":{told['-p']}" if "-p" in told else "")
    return ""


def _opaque_arguments(host: Listed) -> str:
    """Return SSH arguments that are templated or encrypted, and so may hide a jump host."""
    arguments = (host.variables.get(name, "").strip() for name in _ARGUMENTS)
    return next(filter(_UNRESOLVED.match, arguments), "")


def _options(arguments: str) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the options of an `ssh` command with their values, and the other words."""
    try:
        return getopt.gnu_getopt(shlex.split(arguments), _SSH)
    except (ValueError, getopt.GetoptError):
        return [], []


def _first(host: Listed, names: Sequence[str]) -> str:
    return next((host.variables[name] for name in names if host.variables.get(name)), "")

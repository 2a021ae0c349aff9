"""Derives SSH settings from an Ansible inventory."""

import getopt
import os
import re
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath

import msgspec

from pawl.core.adapters.config.ansible import BASTION, InventoryHost, read
from pawl.core.adapters.yaml_file import VAULTED
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.machines import HostConfig

CLUSTER_GROUPS = frozenset(("kube_control_plane", "kube_node", "etcd", "kube-master", "kube-node"))
"""The kubespray inventory groups that contain cluster hosts; the last two are legacy names.

Hosts in other groups, such as file servers, are not part of the cluster.
"""
_NOT_BY_SSH = ("local", "winrm", "psrp")
# In each pair, Ansible prefers the variable that is specific to its SSH plugin.
_USERS, _PORTS = ("ansible_ssh_user", "ansible_user"), ("ansible_ssh_port", "ansible_port")
_ADDRESSES = ("ansible_ssh_host", "ansible_host")
_KEYS = ("ansible_ssh_private_key_file", "ansible_private_key_file")
_ARGUMENTS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
_UNRESOLVED = re.compile(r"\{[{%]|" + re.escape(VAULTED))
_SSH = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""The options of ssh(1) in getopt syntax: a colon follows each option that takes a value."""
_USER = r"[A-Za-z_][A-Za-z0-9._-]{0,63}"
_JUMP = rf"({_USER}@)?[A-Za-z0-9][A-Za-z0-9.:_-]{{0,252}}"


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """SSH settings, as in the `ssh` section of pawl.yaml. Unset values are "" or 0.

    Attributes:
        outside: A host whose Ansible address differs from its cluster address (`ip`), in the format
            of `ssh -J`.
        encrypted: Variable files that were skipped because they are encrypted.
        hosts: The user and port of each host, if the hosts do not all have the same ones.
    """

    user: str = ""
    port: int = 0
    jump: str = ""
    key: str = ""
    outside: str = ""
    encrypted: tuple[str, ...] = ()
    hosts: tuple[HostConfig, ...] = ()


def from_inventory(path: Path, given: Login, *, config: bool = False, agent: bool = False) -> Login:
    """Return the SSH settings for the hosts of an Ansible inventory.

    Args:
        path: The inventory file or directory.
        given: Settings from the command line, which override the inventory.
        config: Whether the jump host comes from the OpenSSH client configuration.
        agent: Whether an SSH agent provides the key.

    Raises:
        ConfigError: A setting that is not in `given` is templated or encrypted, or the hosts
            have different jump hosts.
    """
    inventory = read(path)
    hosts = [
        h
        for h in inventory
        if BASTION not in h.groups and h.variables.get("ansible_connection") not in _NOT_BY_SSH
    ]
    hosts = [h for h in hosts if h.groups & CLUSTER_GROUPS] or hosts
    bastion = next((_ssh_destination(h) for h in inventory if BASTION in h.groups), "")
    values = {"user": given.user, "port": str(given.port or ""), "jump host": given.jump}
    settings: tuple[tuple[str, str, str, Callable[[InventoryHost], str]], ...] = (
        ("user", "--ssh-user", _USER, lambda h: _first(h, _USERS)),
        ("port", "--ssh-port", r"[0-9]{1,5}", lambda h: _first(h, _PORTS)),
        (
            "jump host",
            "--jump, or --ssh-config",
            _JUMP,
            lambda h: (
                ("" if config else _jump_host(h))
                or bastion
                or ("" if config else _opaque_arguments(h))
            ),
        ),
    )
    problems: list[str] = []
    varying: set[str] = set()
    for label, option, pattern, value_of in settings:
        if values[label]:
            continue
        found = {value_of(h): h.name for h in hosts}
        values[label] = next(iter(found), "")
        if any(VAULTED in value for value in found):
            problems.append(f"the {label} is encrypted with Ansible Vault: pass {option}")
        elif len(found) > 1 and label == "jump host":
            each = ", ".join(f"{value or 'none'} on {name}" for value, name in found.items())
            problems.append(f"hosts have different {label}s ({each}): pass {option}")
        elif invalid := [v for v in found if v and not re.fullmatch(pattern, v)]:
            problems.append(
                f"`{invalid[0]}` is not a valid {label}, and pawl does not render templates: "
                f"pass {option}"
            )
        elif len(found) > 1:
            values[label] = ""
            varying.add(label)
    encrypted = tuple(dict.fromkeys(file for h in hosts for file in h.encrypted))
    if encrypted and not (values["user"] or "user" in varying or config or problems):
        problems.append(
            f"the user may be set in {encrypted[0]}, which is encrypted: pass --ssh-user"
        )
    keys = {_first(h, _KEYS) for h in hosts}
    if not (given.key or agent or config) and any(map(_UNRESOLVED.search, keys)):
        problems.append(
            "the private key path is templated or encrypted: pass --ssh-key, or use an SSH agent"
        )
    if problems:
        raise ConfigError(str(path), problems)
    key = keys.pop() if len(keys) == 1 else ""
    key_exists = os.path.isfile(os.path.expanduser(key))  # an unknown ~user is left unexpanded
    external = (
        _ssh_destination(h) for h in hosts if h.variables.get("ip", "") not in ("", _address(h))
    )
    return Login(
        user=values["user"],
        port=int(values["port"] or 0),
        jump=values["jump host"],
        key=key * key_exists,
        outside=next((name for name in external if not _UNRESOLVED.search(name)), ""),
        encrypted=encrypted,
        hosts=tuple(
            HostConfig(
                name=h.name,
                address=h.variables.get("ip") or _address(h),
                roles=(),
                ssh_user=_first(h, _USERS) if "user" in varying else "",
                ssh_port=(int(_first(h, _PORTS) or 0) or None) if "port" in varying else None,
            )
            for h in hosts
            if varying
        ),
    )


def _ssh_destination(host: InventoryHost) -> str:
    """Return a host in the format of `ssh -J`: [user@]address[:port]."""
    user, port = _first(host, _USERS), _first(host, _PORTS)
    return f"{user}@" * bool(user) + _address(host) + f":{port}" * bool(port)


def _address(host: InventoryHost) -> str:
    return _first(host, _ADDRESSES) or host.name


def _jump_host(host: InventoryHost) -> str:
    """Return the jump host in a host's SSH arguments, in the format of `ssh -J`, or "" if none.

    If a ProxyCommand is anything other than `ssh -W`, return the entire command.
    """
    for name, value in _options(" ".join(host.variables.get(n, "") for n in _ARGUMENTS))[0]:
        key, command = [*re.split("[ =]+", value, maxsplit=1), ""][:2]
        if name == "-J":
            return value
        if name != "-o" or command in ("", "none"):
            continue
        if key.lower() == "proxyjump":
            return command
        if key.lower() == "proxycommand":
            executable, _, arguments = command.partition(" ")
            options, names = _options(arguments)
            flags = dict(options)
            if PurePath(executable).name != "ssh" or "-W" not in flags or not names:
                return command
            user = f"{flags['-l']}@" if "-l" in flags else ""
            return user + names[0] + (f":{flags['-p']}" if "-p" in flags else "")
    return ""


def _opaque_arguments(host: InventoryHost) -> str:
    """Return SSH arguments that are templated or encrypted, and so may hide a jump host."""
    arguments = (host.variables.get(name, "").strip() for name in _ARGUMENTS)
    return next(filter(_UNRESOLVED.match, arguments), "")


def _options(arguments: str) -> tuple[list[tuple[str, str]], list[str]]:
    """Split `ssh` arguments into (option, value) pairs and positional arguments."""
    try:
        return getopt.gnu_getopt(shlex.split(arguments), _SSH)
    except ValueError, getopt.GetoptError:
        return [], []


def _first(host: InventoryHost, names: Sequence[str]) -> str:
    return next((host.variables[name] for name in names if host.variables.get(name)), "")

"""Read a static Ansible inventory without Ansible: its hosts, groups and variables.

The formats and the variable precedence are those of
https://docs.ansible.com/ansible/latest/inventory_guide/intro_inventory.html. Scripts, plugins and
Jinja expressions are never run. An inventory that Ansible rejects is an error.
"""

import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from pawl.core import user_files
from pawl.core.adapters import yaml_file
from pawl.core.adapters.config import ansible_ini
from pawl.core.formats.encrypted import encryption_notice
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.kubespray import API_SERVER_ARGS

MAX_ENTRIES = 20_000
"""The limit on groups and hosts. YAML aliases and host ranges can make a small file huge."""
MAX_DEPTH = 100
"""The maximum nesting depth of inventory groups, which also stops cycles."""
BASTION = "bastion"
"""The kubespray inventory group that contains the SSH jump host (docs/ansible/inventory.md)."""
_YAML_SUFFIXES = (".yml", ".yaml", ".json")
_IGNORED = re.compile(
    r"\..*|group_vars|host_vars|vars_plugins|artifacts|credentials"
    r"|.*(~|\.(pyc|pyo|swp|bak|rpm|md|txt|rst|orig|cfg|retry|creds|gpg))"
)
"""Entries of an inventory directory that Ansible's defaults or kubespray's ansible.cfg skip."""
_YAML = re.compile(r"""^(?:---|\{|["']?[\w.-]+["']?:(?:\s|$))""", re.MULTILINE)
"""Matches a line that only a YAML inventory has. Such a file needs no extension."""
_INVENTORY_NAME = re.compile(r"(hosts|inventory).*|.*\.ini")
_INVENTORY_LINE = re.compile(
    r"""\A#!|^plugin:|^\[\w|^[\w.-]+\[\w+:\w|^\s+"?(hosts|children|vars)"?:\s*([-#{]|$)""",
    re.MULTILINE,
)
"""Matches a script, a plugin's configuration, an INI section, a range of hosts or a part of a YAML
group."""
_PORT = re.compile(r"(?:\[([0-9a-fA-F:]+)\]|((?:[^:\[\]]|\[[^\]]*\])+)):([0-9]+)")
_RANGE = re.compile(r"\[(?:([0-9]*):([0-9]+)|([a-zA-Z]):([a-zA-Z]))(?::([1-9][0-9]*))?\]")
_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")
_EXPORT = "`ansible-inventory --list --yaml -i` exports a static inventory"
_DYNAMIC = f"is a dynamic inventory, which pawl does not run; {_EXPORT}"

Variables = dict[str, str]


class InventoryHost(msgspec.Struct, frozen=True, kw_only=True):
    """An Ansible inventory host, with the scalar variables that apply to it.

    `encrypted` lists the variable files that apply to the host but could not be read.
    """

    name: str
    variables: Variables
    groups: frozenset[str] = frozenset()
    encrypted: tuple[str, ...] = ()


def read(path: Path, parents: Mapping[str, str] | None = None) -> tuple[InventoryHost, ...]:
    """Return the hosts of an inventory file or directory.

    `parents` maps groups to the parent groups that a playbook adds at run time.

    Raises:
        ConfigError: The inventory is invalid, dynamic, encrypted or empty.
    """
    with yaml_file.invalid_values_as_errors(path):
        inventory = _Inventory(path if path.is_dir() else path.parent, parents or {})
        for source in sources(path):
            inventory.load(source)
        if not inventory.hosts:
            raise ConfigError(str(path), [f"contains no hosts; {_EXPORT}"])
        return inventory.resolve()


def sources(path: Path) -> Iterator[Path]:
    """Yield the inventory files at or below a path, in the order in which Ansible merges them."""
    if not path.is_dir():
        yield path
        return
    for entry in sorted(path.iterdir()):
        if _IGNORED.fullmatch(entry.name):
            continue
        if entry.is_dir() or (entry.is_file() and not _is_unrelated(entry)):
            yield from sources(entry)


def neighbors(path: Path, parents: Mapping[str, str]) -> dict[Path, tuple[InventoryHost, ...]]:
    """Return the hosts of the other static inventories that use an inventory's `group_vars`."""
    found = {}
    for file in () if path.is_dir() else sorted(path.parent.glob("*")):
        if file != path and file.is_file() and not _IGNORED.fullmatch(file.name):
            with suppress(ConfigError):  # Most files are playbooks, scripts or keys.
                found[file] = read(file, parents)
    return found


def _is_unrelated(file: Path) -> bool:
    """Return whether a file in an inventory directory is no inventory, not even a broken one.

    Ansible skips the files that it cannot parse, such as Kubespray's `patches` or Terraform's
    files. Skipping an inventory with an error would lose hosts, so that remains an error.
    """
    data = user_files.read_if_possible(file)
    if not data or encryption_notice(data) or _INVENTORY_NAME.fullmatch(file.name):
        return False
    if _INVENTORY_LINE.search(data.decode(user_files.encoding_of(data), "replace")):
        return False
    try:
        _Inventory(file.parent, {}).load(file)
    except ConfigError:
        return True
    return False


def variable_files(path: Path) -> Iterator[Path]:
    """Yield the variable files at or below an entry of `group_vars` or `host_vars`."""
    if path.is_file():
        yield path
    elif path.is_dir():
        for entry in sorted(path.iterdir()):
            suffixes = ("",) if entry.is_dir() else ("", *_YAML_SUFFIXES)
            if entry.suffix in suffixes and entry.name[0] != "." and entry.name[-1] != "~":
                yield from variable_files(entry)


def _read_mapping(path: Path, expected: str) -> Mapping[Any, Any]:
    document = yaml_file.read_ansible(path)
    if document and not isinstance(document, Mapping):
        raise ConfigError(str(path), [f"line 1: expected YAML with {expected}"])
    return as_mapping(document)


def _entry_error(parent: Mapping[Any, Any], key: object, problem: str) -> ValueError:
    """Return the error for a key of an inventory. The TOML parser gives no line numbers."""
    line = f"line {parent.lines[key]}: " if isinstance(parent, yaml_file.LinedMapping) else ""
    return ValueError(f"{line}`{key}` {problem}")


def _section(parent: Mapping[Any, Any], key: object) -> Mapping[Any, Any]:
    """Return the value of a key, which must be a mapping or empty."""
    value = parent.get(key)
    if value is not None and not isinstance(value, Mapping):
        raise _entry_error(parent, key, "must be a mapping or empty")
    return value or {}


def _names(group: Mapping[Any, Any], key: str) -> Mapping[Any, Any]:
    """Return the `hosts` or `children` of a group, which can also be a single name."""
    return {group[key]: None} if isinstance(group.get(key), str) else _section(group, key)


def _toml_groups(text: str) -> dict[str, Any]:
    """Return a TOML inventory in the form of a YAML inventory, whose children are a mapping."""
    groups = tomllib.loads(text)
    for group in groups.values():
        if isinstance(group, dict) and isinstance(group.get("children"), list):
            group["children"] = dict.fromkeys(map(str, group["children"]))
    return groups


class _VariableDirectory:
    """Loads variables from a `group_vars` or `host_vars` directory."""

    def __init__(self, path: Path) -> None:
        self._entries = {entry.name: entry for entry in path.iterdir()} if path.is_dir() else {}
        self._loaded: dict[str, tuple[Variables, list[str]]] = {}

    def get(self, name: str) -> tuple[Variables, list[str]]:
        """Return the variables of a group or host, and the encrypted files that were skipped."""
        if name not in self._loaded:
            variables: Variables = {}
            encrypted = []
            candidates = (self._entries.get(name + suffix) for suffix in ("", *_YAML_SUFFIXES))
            entry = next(filter(None, candidates), None)  # Ansible reads only the first match
            for file in variable_files(entry) if entry else ():
                if encryption_notice(user_files.read_bytes(file)):
                    encrypted.append(str(file))
                else:
                    variables |= _scalars(_read_mapping(file, "`name: value` lines"))
            self._loaded[name] = variables, encrypted
        return self._loaded[name]


class _Inventory:
    """The hosts and groups of all inventory files that were loaded."""

    def __init__(self, directory: Path, parents: Mapping[str, str]) -> None:
        self._directory = directory
        self._group_vars = _VariableDirectory(directory / "group_vars")
        self._host_vars = _VariableDirectory(directory / "host_vars")
        self.hosts: dict[str, Variables] = {}
        self._memberships: defaultdict[str, set[str]] = defaultdict(set)
        self._parents: defaultdict[str, set[str]] = defaultdict(set)
        self._parents.update({child: {parent} for child, parent in parents.items()})
        self._variables: defaultdict[str, Variables] = defaultdict(dict)
        self._declared = {"all", "ungrouped"}
        self._size = 0

    def load(self, path: Path) -> None:
        """Add an INI, YAML or TOML inventory file."""
        try:
            data = user_files.read_bytes(path)
            if encrypted := encryption_notice(data):
                raise ValueError(encrypted)
            text = user_files.decode(data, path, "replace")
            if text.startswith("#!"):
                raise ValueError(_DYNAMIC)
            if path.suffix == ".toml":
                self._load_groups(_toml_groups(text))
            elif path.suffix in _YAML_SUFFIXES or (not path.suffix and _YAML.search(text)):
                groups = _read_mapping(path, "groups, such as `all:`")
                if isinstance(groups.get("plugin"), str):
                    raise ValueError(_DYNAMIC)
                self._load_groups(groups)
            else:
                self._load_ini(text)
        except OSError as error:
            raise ConfigError(str(path), [f"cannot be read: {error.strerror}"]) from error
        except (ValueError, RecursionError) as error:
            raise ConfigError(str(path), [str(error)]) from error

    def _load_groups(self, groups: Mapping[Any, Any]) -> None:
        for key in groups:
            self._count()
            name, group = str(key), _section(groups, key)
            self._declared.add(name)
            hosts = _names(group, "hosts")
            for pattern in hosts:
                if not isinstance(pattern, str):
                    raise _entry_error(hosts, pattern, "is not a host name; put it in quotes")
                variables = _scalars(_section(hosts, pattern))
                try:
                    self._add_hosts(name, pattern, variables)
                except ValueError as error:
                    raise _entry_error(hosts, pattern, f"is invalid: {error}") from error
            self._variables[name] |= _scalars(_section(group, "vars"))
            children = _names(group, "children")
            for child in children:
                self._parents[str(child)].add(name)
            self._load_groups(children)

    def _load_ini(self, text: str) -> None:
        used: dict[str, int] = {}
        for entry in ansible_ini.entries(text):
            if entry.kind == "group":
                self._declared.add(entry.group)
            elif entry.kind == "vars":
                used.setdefault(entry.group, entry.line)
                self._variables[entry.group] |= _scalars(entry.variables)
            elif entry.kind == "child":
                used.setdefault(entry.name, entry.line)
                self._parents[entry.name].add(entry.group)
            else:
                try:
                    self._add_hosts(entry.group, entry.name, _scalars(entry.variables))
                except ValueError as error:
                    raise ValueError(f"line {entry.line}: {error}") from error
        for group, line in used.items():
            if group not in self._declared:
                raise ValueError(f"line {line}: the group is not defined; add a line `[{group}]`")

    def _add_hosts(self, group: str, pattern: str, variables: Variables) -> None:
        initial = {}
        if found := _PORT.fullmatch(pattern):
            pattern, initial = found[1] or found[2], {"ansible_port": found[3]}
        for name in _expand(pattern):
            if "[" in name or "]" in name:
                raise ValueError("expected a host name, or a range such as node[1:3]")
            self._count()
            self._memberships[name].add(group)
            self.hosts.setdefault(name, dict(initial)).update(variables)

    def _count(self) -> None:
        self._size += 1
        if self._size > MAX_ENTRIES:
            raise ConfigError("the inventory", [f"has more than {MAX_ENTRIES} groups and hosts"])

    def resolve(self) -> tuple[InventoryHost, ...]:
        """Return each host of the Ansible inventory with the variables that apply to it."""
        depths: dict[str, int] = {}
        level = {*self._parents, *(p for parents in self._parents.values() for p in parents)}
        level.discard("all")
        for depth in range(MAX_DEPTH):
            depths |= dict.fromkeys(level, depth)
            level = {child for child, parents in self._parents.items() if parents & level}

        def precedence(group: str) -> tuple[int, int, str]:
            priority = self._variables[group].get("ansible_group_priority", "1")
            return depths.get(group, 0), int(priority), group

        return tuple(
            self._resolve_host(name, sorted(self._groups(name), key=precedence))
            for name in self.hosts
        )

    def _groups(self, host: str) -> set[str]:
        groups: set[str] = set()
        level = self._memberships[host] - {"all", "ungrouped"} or {"ungrouped"}
        while level:
            groups |= level
            level = {p for group in level for p in self._parents.get(group, ())} - groups
        return groups - {"all"}

    def _resolve_host(self, name: str, groups: list[str]) -> InventoryHost:
        layers: list[tuple[Variables, list[str]]] = [  # from the lowest precedence to the highest
            *((self._variables[group], []) for group in ("all", *groups)),
            *map(self._group_vars.get, ("all", *groups)),
            (self.hosts[name], []),
            self._host_vars.get(name),
        ]
        variables = {key: value for layer, _ in layers for key, value in layer.items()}
        scope = variables | {
            "inventory_hostname": name,
            "inventory_dir": str(self._directory.absolute()),
        }
        return InventoryHost(
            name=name,
            variables={
                key: _substitute(value, scope) if key.startswith("ansible_") else value
                for key, value in variables.items()
            },
            groups=frozenset(groups),
            encrypted=tuple(file for _, files in layers for file in files),
        )


def _expand(pattern: str) -> Iterator[str]:
    """Yield the host names of a pattern such as `node[01:20:2]` or `db-[a:f]`."""
    found = _RANGE.search(pattern)
    if found is None:
        yield pattern
        return
    first, last, first_letter, last_letter, step = found.groups()
    start, end = (int(first or 0), int(last)) if last else (ord(first_letter), ord(last_letter))
    if start > end:
        raise ValueError(f"the host range {found[0]} ends before it starts")
    width = len(first) if last and first.startswith("0") else 0
    for number in range(start, end + 1, int(step or 1)):
        item = str(number).zfill(width) if last else chr(number)
        yield from (pattern[: found.start()] + item + r for r in _expand(pattern[found.end() :]))


def _substitute(value: str, scope: Variables) -> str:
    """Expand simple Ansible variable references such as `{{ ssh_user }}`. Any other template
    expression is left unchanged."""
    for _ in range(5):
        if len(value) > 1000:
            break
        value = _REFERENCE.sub(lambda found: scope.get(found[1], found[0]), value)
    return value


def _scalars(variables: object) -> Variables:
    """Return the scalar variables, and Kubespray's API server flags as "name=value" words."""
    found = dict(as_mapping(variables))
    if isinstance(flags := found.get(API_SERVER_ARGS), Mapping):
        words = (f"{name}={value}" for name, value in flags.items() if isinstance(value, str))
        found[API_SERVER_ARGS] = " ".join(words)
    return {
        str(name): "" if value is None else str(value)
        for name, value in found.items()
        if isinstance(value, str | int | float | None)
    }


def as_mapping(value: object) -> Mapping[Any, Any]:
    """Return a YAML value if it is a mapping, and otherwise an empty mapping."""
    return value if isinstance(value, Mapping) else {}

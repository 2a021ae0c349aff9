"""Read a static Ansible inventory without Ansible: its hosts, groups and variables.

The formats and the variable precedence are those of
https://docs.ansible.com/ansible/latest/inventory_guide/intro_inventory.html. Scripts, plugins and
Jinja expressions are never run.
"""

from __future__ import annotations

import re
import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from pawl.core import user_files
from pawl.core.adapters import yaml_file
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
_SECTION = re.compile(r"\[([\w.-]+)(?::(children|vars|hosts))?\]")
_YAML = re.compile(r"^[\w.-]+:\s*$", re.MULTILINE)
"""Matches a group in a YAML inventory. Ansible also accepts such files without an extension."""
_PORT = re.compile(r"(?:\[([0-9a-fA-F:]+)\]|((?:[^:\[\]]|\[[^\]]*\])+)):([0-9]+)")
_RANGE = re.compile(r"\[(?:([0-9]*):([0-9]+)|([a-zA-Z]):([a-zA-Z]))(?::([1-9][0-9]*))?\]")
_LITERAL = re.compile(r"""(?:"(.*)"|'(.*)'|([0-9]+))\s*(?:#.*)?""")
_REFERENCE = re.compile(r"\{\{\s*(\w+)\s*\}\}")
_EXPORT = "`ansible-inventory --list --yaml -i` exports a static inventory"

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
        for source in _sources(path):
            inventory.load(source)
        if not inventory.hosts:
            raise ConfigError(str(path), [f"contains no hosts; {_EXPORT}"])
        return inventory.resolve()


def _sources(path: Path) -> Iterator[Path]:
    """Yield the inventory files at or below a path, in the order in which Ansible merges them."""
    if not path.is_dir():
        yield path
        return
    for entry in sorted(path.iterdir()):
        if not _IGNORED.fullmatch(entry.name) and (entry.is_file() or entry.is_dir()):
            yield from _sources(entry)


def _variable_files(path: Path) -> Iterator[Path]:
    """Yield the variable files at or below an entry of `group_vars` or `host_vars`."""
    if path.is_file():
        yield path
    elif path.is_dir():
        for entry in sorted(path.iterdir()):
            suffixes = ("",) if entry.is_dir() else ("", *_YAML_SUFFIXES)
            if entry.suffix in suffixes and entry.name[0] != "." and entry.name[-1] != "~":
                yield from _variable_files(entry)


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
            for file in _variable_files(entry) if entry else ():
                if encryption_notice(user_files.read_bytes(file)):
                    encrypted.append(str(file))
                else:
                    variables |= _scalars(yaml_file.read_ansible(file))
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
        self._size = 0

    def load(self, path: Path) -> None:
        """Add an INI or YAML inventory file."""
        try:
            data = user_files.read_bytes(path)
        except OSError as error:
            raise ConfigError(str(path), [f"cannot be read: {error.strerror}"]) from error
        if encrypted := encryption_notice(data):
            raise ConfigError(str(path), [encrypted])
        text = data.decode("utf-8-sig", errors="replace")
        dynamic = text.startswith("#!")
        if not dynamic and (path.suffix in _YAML_SUFFIXES or _YAML.search(text)):
            groups = as_mapping(yaml_file.read_ansible(path))
            dynamic = isinstance(groups.get("plugin"), str)
            self._load_yaml(groups)
        elif not dynamic:
            self._load_ini(path, text)
        if dynamic:
            problem = f"is a dynamic inventory, which pawl does not run; {_EXPORT}"
            raise ConfigError(str(path), [problem])

    def _load_yaml(self, groups: Mapping[Any, Any]) -> None:
        for key, value in groups.items():
            self._count()
            name, group = str(key), as_mapping(value)
            for pattern, variables in _names(group.get("hosts")).items():
                self._add_hosts(name, str(pattern), _scalars(variables))
            self._variables[name] |= _scalars(group.get("vars"))
            children = _names(group.get("children"))
            for child in children:
                self._parents[str(child)].add(name)
            self._load_yaml(children)

    def _load_ini(self, path: Path, text: str) -> None:
        group, kind = "ungrouped", None
        for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
            if not line or line[0] in "#;":
                continue
            if section := _SECTION.fullmatch(line.split("#")[0].strip()):
                group, kind = section[1], section[2]
            elif kind == "vars":
                name, _, value = line.partition("=")
                self._variables[group][name.strip()] = _unquoted(value.strip())
            else:
                try:
                    name, *assignments = shlex.split(line, comments=True)
                except ValueError as error:
                    raise ConfigError(str(path), [f"line {number}: {error}"]) from error
                if kind == "children":
                    self._parents[name].add(group)
                else:
                    pairs = (word.partition("=") for word in assignments)
                    self._add_hosts(group, name, {k: _unquoted(v) for k, _, v in pairs})

    def _add_hosts(self, group: str, pattern: str, variables: Variables) -> None:
        initial = {}
        if found := _PORT.fullmatch(pattern):
            pattern, initial = found[1] or found[2], {"ansible_port": found[3]}
        for name in _expand(pattern):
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


def _unquoted(value: str) -> str:
    found = _LITERAL.fullmatch(value)
    return value if found is None else found[1] or found[2] or found[3] or ""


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


def _names(value: object) -> Mapping[Any, Any]:
    """Return the `hosts` or `children` section of an Ansible inventory group as a mapping, even if
    it was written as a single name."""
    return {value: None} if isinstance(value, str) else as_mapping(value)


def as_mapping(value: object) -> Mapping[Any, Any]:
    """Return a YAML value if it is a mapping, and otherwise an empty mapping."""
    return value if isinstance(value, Mapping) else {}

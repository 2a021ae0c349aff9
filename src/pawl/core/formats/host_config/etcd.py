"""Resolve an etcd member's settings from its static pod manifest or its systemd unit."""

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from pawl.core.formats.host_config.static_pod import mounts_of, to_host_path
from pawl.core.formats.host_config.units import (
    ETCD_PREFIX,
    Unit,
    component_of,
    etcd_flag_name,
    flags_of,
)
from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.etcd_settings import EtcdSettings, Setting, Source
from pawl.core.model.facts.flags import MAX_COMMAND_LENGTH
from pawl.core.model.facts.host_config import FlagUse

_EMPTY_NODE = Node(None, 0)
_SECRET = re.compile(r"password|secret")
_TLS_SECTIONS = {"client-transport-security": "--", "peer-transport-security": "--peer-"}
"""The TLS sections of etcd's configuration file, with the prefix of the equivalent flags.

Source: server/embed/config.go, `configJSON`.
"""

Environment = Mapping[str, tuple[str, str]]
"""Maps the name of each environment variable to its value and the file or systemd unit that defines
it."""


class Launch(msgspec.Struct, frozen=True, kw_only=True):
    """The command line, environment and file system layout that an etcd member starts with.

    Attributes:
        settings: The flags and `ETCD_*` variables.
        directory: The working directory, or "" if unknown.
        mounts: Host paths by container path, or None if etcd runs directly on the host.
    """

    settings: tuple[Setting, ...] = ()
    directory: str = ""
    mounts: dict[str, str] | None = None

    def host_path(self, path: str) -> str:
        """Translate a path in etcd's settings to the corresponding path on the host, or return ""
        if there is no such path."""
        absolute = posixpath.normpath(posixpath.join(self.directory, path))
        if not path or not absolute.startswith("/") or not absolute.isprintable():
            return ""
        translated = absolute if self.mounts is None else to_host_path(absolute, self.mounts)
        return translated if translated.startswith("/") and translated.isprintable() else ""


def pod_launch(manifest: Node, path: str) -> Launch:
    """Return the etcd launch configuration in the static pod manifest at `path`."""
    containers = (manifest.get("spec", "containers") or _EMPTY_NODE).items()
    named = [c for c in containers if c.text("name") == "etcd"]
    candidates = named or [c for c in containers if component_of(_command(c)) == "etcd"]
    if not candidates:
        return Launch()
    container = candidates[0]
    environment: dict[str, tuple[str, str]] = {}
    for item in (container.get("env") or _EMPTY_NODE).items():
        if item.get("valueFrom") is None:
            value = _expand(item.text("value"), environment)
            environment[item.text("name")] = value, path
    words = [((_expand(word, environment), 0), path) for word in _command(container)]
    return Launch(
        settings=(*_flags(flags_of("etcd", words)), *_variables(environment)),
        directory=container.text("workingDir") or "/",
        mounts=mounts_of(manifest, container),
    )


def unit_launch(unit: Unit) -> Launch:
    """Return the etcd launch configuration of a systemd unit."""
    environment = {v.name: (v.value, v.path) for v in unit.all_variables()}
    directory = unit.directives.get("WorkingDirectory", [""])[-1].lstrip("-") or "/"
    return Launch(settings=(*_flags(unit.flags()), *_variables(environment)), directory=directory)


def file_settings(document: Node, path: str) -> tuple[Setting, ...]:
    """Return the settings in etcd's configuration file, named as the equivalent flags."""

    def section(node: Node, prefix: str) -> Iterator[Setting]:
        for key, child in node.value.items() if isinstance(node.value, dict) else ():
            if node is document and key in _TLS_SECTIONS:
                yield from section(child, _TLS_SECTIONS[key])
            elif isinstance(child.value, str) and child.value:
                yield _setting(f"{prefix}{key}", child.value, "config-file", path)

    return tuple(section(document, "--"))


def resolve(launch: Launch, from_file: Sequence[Setting] = ()) -> EtcdSettings:
    """Combine an etcd member's flags, environment variables and configuration file into one set of
    settings, with paths translated to paths on the host."""
    settings = EtcdSettings(given=(*launch.settings, *from_file))
    # etcd defaults to NAME.etcd in its working directory (server/etcdmain/etcd.go).
    data = settings.value("--data-dir") or f"{settings.value('--name') or 'default'}.etcd"
    return msgspec.structs.replace(
        settings,
        data_dir=launch.host_path(data),
        member_dir=launch.host_path(f"{data}/member"),
        snap_dir=launch.host_path(f"{data}/member/snap"),
        wal_dir=launch.host_path(settings.value("--wal-dir") or f"{data}/member/wal"),
        files={
            name: path
            for name, setting in settings.effective.items()
            if name.endswith("-file") and (path := launch.host_path(setting.value))
        },
    )


def _command(container: Node) -> list[str]:
    parts = (container.get("command") or _EMPTY_NODE, container.get("args") or _EMPTY_NODE)
    return [item.value for part in parts for item in part.items() if isinstance(item.value, str)]


def _expand(text: str, environment: Environment) -> str:
    """Expand references to environment variables in the text. The length of the result is capped,
    because references can be nested."""
    pieces = re.split(r"(?<!\$)\$\((\w+)\)", text)
    expanded = ""
    for index, piece in enumerate(pieces):
        expanded += environment.get(piece, ("", ""))[0] if index % 2 else piece
        if len(expanded) > MAX_COMMAND_LENGTH:
            break
    return expanded[:MAX_COMMAND_LENGTH]


def _flags(flags: Sequence[FlagUse]) -> Iterator[Setting]:
    for use in flags:
        name, _, value = use.flag.partition("=")
        yield _setting(name, value, "flag", use.path)


def _variables(environment: Environment) -> Iterator[Setting]:
    for variable, (value, where) in environment.items():
        if variable.startswith(ETCD_PREFIX):
            yield _setting(etcd_flag_name(variable), value, "environment", where)


def _setting(name: str, value: str, source: Source, where: str) -> Setting:
    shown = "REDACTED" if value and _SECRET.search(name) else value
    return Setting(name=name, value=shown, source=source, where=where)

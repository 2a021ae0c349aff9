"""Determine the flags that a component gets at its next start."""

import posixpath
from collections.abc import Iterable
from dataclasses import dataclass

from pawl.core.adapters.hosts.snapshot import EMPTY, File
from pawl.core.adapters.hosts.startup.credentials import Inspector
from pawl.core.formats.host_config import static_pod
from pawl.core.formats.host_config.units import Unit, flags_of
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.facts.host_config import FlagUse

_MUST_EXIST = ("File", "Directory", "Socket")
"""The hostPath volume types whose path must already exist, because the kubelet does not create
it."""


@dataclass(frozen=True)
class Value:
    """The value of a setting, and the file that defines it."""

    text: str = ""
    where: str = ""

    @property
    def enabled(self) -> bool:
        return parse_bool(self.text) is True


class Launch:
    """A component's flags by name, without leading dashes.

    Attributes:
        pre_start: The unit's ExecStartPre lines, which may prepare the host.
    """

    def __init__(self, flags: Iterable[FlagUse], pre_start: str = "") -> None:
        self.pre_start = pre_start
        self.values: dict[str, list[Value]] = {}
        for use in flags:
            name, equals, text = use.flag.lstrip("-").partition("=")
            value = Value(text if equals else "true", use.path)
            self.values.setdefault(name.replace("_", "-"), []).append(value)

    def get(self, name: str) -> Value | None:
        """Return a flag's last value, which is the effective one."""
        return self.values[name][-1] if name in self.values else None

    def text(self, name: str) -> str:
        return (self.get(name) or Value()).text


def from_flags(component: str, flags: Iterable[str], where: str) -> Launch:
    """Return a component's startup flags as a `Launch` object, and record the file `where` as the
    source of every flag."""
    return Launch(FlagUse(component=component, flag=flag, path=where) for flag in flags)


def of_pod(inspector: Inspector, manifest: File) -> Launch:
    """Return the flags in a static pod's manifest. Also check that its hostPath volumes exist, and
    store its volume mounts in `inspector`."""
    for volume in (manifest.document.get("spec", "volumes") or EMPTY).items():
        if volume.text("hostPath", "type") in _MUST_EXIST:
            inspector.read("path", volume.text("hostPath", "path"))
    for found in static_pod.components(manifest.document, manifest.path):
        if found.name == inspector.component:
            inspector.mounts = found.mounts
            return Launch(found.flags)
    return Launch(())


def of_unit(inspector: Inspector, name: str) -> Launch:
    """Return a systemd unit's startup flags. Also check that its environment files exist."""
    unit = inspector.files.unit(name, inspector.component)
    if unit is None:
        return Launch(())
    inspector.paths.update(path for path in unit.files if path.isprintable())
    for path in unit.required_files:
        inspector.read("path", path)
    flags = unit.flags() or _process_flags(inspector, unit)  # a wrapper script may add them
    return Launch(flags, "\n".join(unit.directives.get("ExecStartPre", ())))


def _process_flags(inspector: Inspector, unit: Unit) -> tuple[FlagUse, ...]:
    """Return the flags of a unit's main process, or () if that process is not the component."""
    pid = unit.properties.get("MainPID", "0")
    if not pid.isdigit() or pid == "0":
        return ()
    words = inspector.files.get("text", f"/proc/{pid}/cmdline").text.split("\0")
    if posixpath.basename(words[0]) != unit.component:
        return ()
    return flags_of(unit.component, [((word, 0), unit.flags_file) for word in words if word])

"""Read systemd units from a host. Every script that needs a unit includes scripts/unit.sh."""

import base64
import posixpath
from collections import defaultdict

from pawl.core.adapters.hosts import scripts
from pawl.core.formats.host_config.units import Unit

FUNCTIONS = scripts.load("unit")
_FIXED_SPECIFIERS = {"%": "%", "C": "/var/cache", "E": "/etc", "L": "/var/log", "S": "/var/lib"}
"""Specifiers that are the same for all system units (systemd.unit(5), "Specifiers")."""


def parse(output: str, name: str, component: str) -> Unit:
    """Return the unit `name` from the output of a script that calls `print_unit`.

    Raises:
        ValueError: The output is malformed or too large.
    """
    parts: dict[str, dict[str, str]] = defaultdict(dict)
    for row in output.split("\n"):
        if row.startswith(f"unit-part\t{name}\t"):
            _, _, kind, key, value = row.split("\t", 4)
            parts[kind][key] = value
    stem = name.removesuffix(".service")
    prefix, _, instance = stem.partition("@")
    specifiers = _FIXED_SPECIFIERS | parts["specifier"] | {"t": "/run", "h": "/root"}
    specifiers |= {"n": name, "N": stem, "p": prefix, "i": instance}
    specifiers |= {"I": instance.replace("-", "/"), "l": specifiers.get("H", "").partition(".")[0]}
    unit = Unit(component, specifiers)
    unit.properties = parts["property"]
    unit.required_files, unit.unreadable_files = [*parts["required"]], [*parts["unreadable"]]
    # systemd applies drop-ins in the order of their file names, and environment files last.
    drop_ins = {posixpath.basename(path): (path, data) for path, data in parts["drop-in"].items()}
    for path, data in (*parts["fragment"].items(), *(drop_ins[n] for n in sorted(drop_ins))):
        unit.fragment(base64.b64decode(data).decode("utf-8", "replace"), path)
    for path, data in parts["environment"].items():
        unit.environment(base64.b64decode(data).decode("utf-8", "replace"), path)
    return unit

"""Derive the `layout` section of pawl.yaml from how components are installed on the hosts."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from pawl.app.discovery.hosts import DiscoveredHost
from pawl.core.adapters.hosts.reader import components_of
from pawl.core.model.facts.survey import SurveyedComponent
from pawl.core.model.settings.layout import KUBEADM_FLAGS, STATIC_PODS, LayoutConfig

KUBESPRAY_ARGS = "KUBELET_ARGS"
"""The environment variable in which kubespray stores all kubelet flags except the address and log
level (kubespray v2.31, roles/kubernetes/node/templates/kubelet.env.v1beta1.j2)."""


def detect_layout(hosts: Sequence[DiscoveredHost]) -> tuple[dict[str, Any], list[str]]:
    """Detect where the Kubernetes components are installed on the hosts.

    Returns the `layout` settings that differ from the defaults, and an error for each component
    that is installed in a way that pawl does not support.
    """
    components = [
        (m, p)
        for m in hosts
        if m.surveyed
        for p in m.surveyed.components
        if p.component in components_of(m.roles)
    ]
    pods = [(m, p) for m, p in components if not p.unit and m.roles != ("worker",)]
    missing = [
        f"{component} on {m.name} runs neither as a systemd unit nor as a static pod of that name"
        for m in hosts
        for role, component in (("control-plane", "kube-apiserver"), ("etcd", "etcd"))
        if role in m.roles and m.surveyed and not m.find_component(component)
    ]
    if not pods:
        layout, reasons = _systemd_layout(components)
        return layout, [*missing, *reasons]
    manifests = sorted({m.surveyed.manifests for m, _ in pods if m.surveyed})
    binaries, reasons = _binary_overrides(components)
    if len(manifests) > 1:
        reasons.append(f"the hosts use different static pod directories: {', '.join(manifests)}")
    default = LayoutConfig().manifests
    overrides: dict[str, Any] = {"manifests": manifests[0]} if manifests[0] != default else {}
    if binaries:
        overrides["binaries"] = binaries
    return {"kind": "kubeadm", **overrides}, [*missing, *reasons]


def _binary_overrides(
    surveyed: Sequence[tuple[DiscoveredHost, SurveyedComponent]],
) -> tuple[dict[str, dict[str, str]], list[str]]:
    """Return `layout.binaries` entries for the components that differ from a kubeadm install.

    The second value lists the installations that `layout.binaries` cannot describe.
    """
    found: dict[str, dict[str, str]] = {}
    reasons: list[str] = []
    for component in (*STATIC_PODS, "kubelet"):
        variants: dict[str, tuple[str, dict[str, str]]] = {}
        for machine, installation in surveyed:
            if installation.component != component:
                continue
            try:
                unpackaged = machine.surveyed is not None and machine.surveyed.unpackaged
                entry = (
                    _standalone_binary_entry(installation)
                    if _needs_override(installation, unpackaged)
                    else {}
                )
            except ValueError as error:
                where = f"{component} on {machine.name} (unit {installation.unit})"
                reasons.append(f"{where}: {error}")
                continue
            variants.setdefault(repr(entry), (machine.name, entry))
        binaries = {(entry.get("file"), entry.get("unit")) for _, entry in variants.values()}
        if component == "etcd" and len(variants) > 1 and len(binaries) == 1:
            # Only the sources of their settings differ. pawl reads those for each member.
            _, entry = next(iter(variants.values()))
            found[component] = {key: entry[key] for key in ("file", "unit") if key in entry}
        elif len(variants) > 1:
            summary = ", ".join(
                f"{entry.get('file', 'the kubeadm default')} on {name}"
                for name, entry in variants.values()
            )
            reasons.append(
                f"{component} is installed differently across hosts: {summary}; pawl requires the "
                "same layout on all of them"
            )
        elif variants and (entry := next(iter(variants.values()))[1]):
            found[component] = entry
    return found, reasons


def _needs_override(installation: SurveyedComponent, unpackaged: bool) -> bool:
    """Return whether a component is neither a static pod nor a kubelet from an OS package.

    `unpackaged` is true if no OS package owns the kubelet binary.
    """
    has_default_path = installation.start[:1] in ((), ("/usr/bin/kubelet",))
    packaged = installation.component == "kubelet" and has_default_path and not unpackaged
    return bool(installation.unit) and not packaged


def _standalone_binary_entry(installation: SurveyedComponent) -> dict[str, str]:
    """Return the `layout.binaries` entry for a systemd unit that starts a standalone binary.

    Raises:
        ValueError: pawl does not support the unit. The message explains why.
    """
    name, start = installation.component, installation.start
    if not start or posixpath.basename(start[0]) != name:
        raise ValueError(
            f"it starts {start[0] if start else 'nothing'} instead of the {name} binary"
        )
    if installation.read_only:
        raise ValueError(
            f"{start[0]} is part of a read-only image or system extension and does not belong to "
            "a package, so pawl cannot replace it"
        )
    variables = [word.strip("${}") for word in start[1:]]
    unit = {} if installation.unit == f"{name}.service" else {"unit": installation.unit}
    file, variable = KUBEADM_FLAGS
    if (
        file in installation.files and variable in variables
    ):  # kubeadm's own unit, without its package
        return {"file": start[0], "flags": file, "variable": variable, **unit}
    if name == "etcd":
        return {"file": start[0], **_editable_etcd_settings(installation), **unit}
    if len(installation.files) != 1 or any(not word.startswith("$") for word in start[1:]):
        raise ValueError(_environment_file_instructions(installation))
    if len(variables) == 1:
        variable = variables[0]
    elif KUBESPRAY_ARGS in variables:
        variable = KUBESPRAY_ARGS
    else:
        raise ValueError(
            "cannot determine which environment variable holds its flags "
            f"(found: {', '.join(variables) or 'none'})"
        )
    return {"file": start[0], "flags": installation.files[0], "variable": variable, **unit}


def _editable_etcd_settings(installation: SurveyedComponent) -> dict[str, str]:
    """Return the environment file and variable in which pawl may edit etcd's settings.

    pawl reads all of etcd's sources anyway, so a unit without such a file is supported too.
    """
    if len(installation.files) != 1:
        return {}
    (file,) = installation.files
    variables = [word[1:] for word in installation.start[1:] if re.fullmatch(r"\$\w+", word)]
    holds_flags = installation.settings is None or any(
        s.source == "flag" and s.where == file for s in installation.settings.given
    )
    variable = variables[0] if len(variables) == 1 and holds_flags else "ETCD_"
    return {"flags": file, "variable": variable}


def _environment_file_instructions(installation: SurveyedComponent) -> str:
    """Return instructions for moving a systemd unit's flags into a single environment file."""
    start, file = installation.start, f"/etc/{installation.component}.env"
    return (
        f"it is started as `{' '.join(start)}` with {len(installation.files)} environment files, "
        "but "
        f"pawl reads flags from exactly one. Write all flags to {file} on that host as one line, "
        f"`FLAGS=--a=b --c=d`. Then run `systemctl edit {installation.unit}` and add the lines "
        f"`[Service]`, `EnvironmentFile={file}`, `ExecStart=` and `ExecStart={start[0]} $FLAGS`. "
        "This does not restart the service"
    )


def _systemd_layout(
    surveyed: Sequence[tuple[DiscoveredHost, SurveyedComponent]],
) -> tuple[dict[str, str], list[str]]:
    found: dict[str, str] = {}
    reasons: list[str] = []
    for machine, installation in surveyed:
        try:
            parts = dict(_unit_settings(installation))
        except ValueError as error:
            reasons.append(
                f"{installation.component} on {machine.name} (unit {installation.unit}): {error}"
            )
            continue
        for key, value in parts.items():
            if found.setdefault(key, value) != value:
                reasons.append(
                    f"{installation.component} on {machine.name} needs layout.{key} to be "
                    f"{value}, but "
                    f"other units need {found[key]}; pawl requires the same layout for all of them"
                )
    defaults = msgspec.to_builtins(LayoutConfig())
    return {key: value for key, value in found.items() if value != defaults[key]}, reasons


def _unit_settings(installation: SurveyedComponent) -> Iterator[tuple[str, str]]:
    """Yield the `layout` settings that describe a systemd unit, as (key, value) pairs.

    Raises:
        ValueError: pawl does not support the unit. The message explains why.
    """
    name, start = installation.component, installation.start
    ending = f"/{name}/current/{name}"
    if not start or not start[0].endswith(ending):
        raise ValueError(
            f"it starts {start[0] if start else 'an unknown command'}, but pawl switches versions "
            f"with a symlink, so it must start DIRECTORY{ending}"
        )
    variables = [word.strip("${}") for word in start[1:] if word.startswith("$")]
    if len(start) != 2 or len(variables) != 1 or len(installation.files) != 1:
        raise ValueError(_environment_file_instructions(installation))
    yield "root", start[0].removesuffix(ending)
    yield "flags_variable", variables[0]
    if name not in installation.unit:
        raise ValueError(f"the unit's name must contain the component, such as {name}.service")
    yield "unit", installation.unit.replace(name, "{component}")
    if name == "etcd":
        yield "etcd_flags", installation.files[0]
    elif name in installation.files[0]:
        yield "flags", installation.files[0].replace(name, "{component}")
    else:
        raise ValueError(
            f"the path of its flags file, {installation.files[0]}, must contain {name}"
        )

"""How components run on the hosts, as the section `layout`, or why that cannot say it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from pawl.adapters.hosts.reader import components_of
from pawl.app.discovery.hosts import Machine
from pawl.model.facts.survey import ProgramSeen
from pawl.model.settings.layout import KUBEADM_FLAGS, STATIC_PODS, LayoutConfig

KUBESPRAY_ARGS = "KUBELET_ARGS"
"""Of the variables with a kubelet's flags, the one that holds all but the address and the log level
(kubespray v2.31, roles/kubernetes/node/templates/kubelet.env.v1beta1.j2)."""


def layout_of(hosts: Sequence[Machine]) -> tuple[dict[str, Any], list[str]]:
    """Return the section `layout` as far as it differs from the defaults, and what it cannot
    say."""
    seen = [
        (m, p)
        for m in hosts
        if m.seen
        for p in m.seen.programs
        if p.component in components_of(m.roles)
    ]
    pods = [(m, p) for m, p in seen if not p.unit and m.roles != ("worker",)]
    hidden = [
        f"{component} on {m.name} runs neither as a unit nor as a static pod of its own name"
        for m in hosts
        for role, component in (("control-plane", "kube-apiserver"), ("etcd", "etcd"))
        if role in m.roles and m.seen and not m.runs(component)
    ]
    if not pods:
        layout, reasons = _units(seen)
        return layout, [*hidden, *reasons]
    manifests = sorted({m.seen.manifests for m, _ in pods if m.seen})
    programs, reasons = _programs(seen)
    if len(manifests) > 1:
        reasons.append(f"static pods lie in different directories: {', '.join(manifests)}")
    default = LayoutConfig().manifests
    other: dict[str, Any] = {"manifests": manifests[0]} if manifests[0] != default else {}
    if programs:
        other["programs"] = programs
    return {"kind": "kubeadm", **other}, [*hidden, *reasons]


def _programs(
    seen: Sequence[tuple[Machine, ProgramSeen]],
) -> tuple[dict[str, dict[str, str]], list[str]]:
    """Return what runs otherwise than kubeadm has it, as `layout.programs`, and what that cannot
    say."""
    found: dict[str, dict[str, str]] = {}
    reasons: list[str] = []
    for component in (*STATIC_PODS, "kubelet"):
        ways: dict[str, tuple[str, dict[str, str]]] = {}
        for machine, program in seen:
            if program.component != component:
                continue
            try:
                loose = machine.seen is not None and machine.seen.loose
                way = _plain(program) if _is_other(program, loose) else {}
            except ValueError as error:
                where = f"{component} on {machine.name} (unit {program.unit})"
                reasons.append(f"{where}: {error}")
                continue
            ways.setdefault(repr(way), (machine.name, way))
        programs = {(way.get("file"), way.get("unit")) for _, way in ways.values()}
        if component == "etcd" and len(ways) > 1 and len(programs) == 1:
            # Only the sources of their settings differ. pawl reads those for each member.
            _, way = next(iter(ways.values()))
            found[component] = {key: way[key] for key in ("file", "unit") if key in way}
        elif len(ways) > 1:
            told = ", ".join(
                f"{way.get('file', 'as kubeadm has it')} on {name}" for name, way in ways.values()
            )
            reasons.append(f"{component} runs in different ways: {told}; pawl knows one for all")
        elif ways and (way := next(iter(ways.values()))[1]):
            found[component] = way
    return found, reasons


def _is_other(program: ProgramSeen, loose: bool) -> bool:
    """Return whether it is no static pod, nor a kubelet that a package has put there. `loose`: no
    package has its file."""
    place = program.start[:1] in ((), ("/usr/bin/kubelet",))
    packaged = program.component == "kubelet" and place and not loose
    return bool(program.unit) and not packaged


def _plain(program: ProgramSeen) -> dict[str, str]:
    """Return a unit that starts a plain file, as an entry of `layout.programs`. Raises ValueError
    with what pawl would need."""
    name, start = program.component, program.start
    if not start or posixpath.basename(start[0]) != name:
        raise ValueError(f"it starts {start[0] if start else 'nothing'}, and not a program {name}")
    if program.read_only:
        raise ValueError(
            f"{start[0]} is part of a read-only image or system extension, and of no package: pawl "
            "cannot replace it"
        )
    variables = [word.strip("${}") for word in start[1:]]
    unit = {} if program.unit == f"{name}.service" else {"unit": program.unit}
    file, variable = KUBEADM_FLAGS
    if file in program.files and variable in variables:  # kubeadm's own unit, without its package
        return {"file": start[0], "flags": file, "variable": variable, **unit}
    if name == "etcd":
        return {"file": start[0], **_editable_etcd_settings(program), **unit}
    if len(program.files) != 1 or any(not word.startswith("$") for word in start[1:]):
        raise ValueError(_in_one_file(program))
    if len(variables) == 1:
        variable = variables[0]
    elif KUBESPRAY_ARGS in variables:
        variable = KUBESPRAY_ARGS
    else:
        raise ValueError(f"which of {', '.join(variables) or 'no variables'} holds its flags?")
    return {"file": start[0], "flags": program.files[0], "variable": variable, **unit}


def _editable_etcd_settings(program: ProgramSeen) -> dict[str, str]:
    """Return the environment file and variable in which pawl may edit etcd's settings.

    pawl reads all of etcd's sources anyway, so a unit without such a file is supported too.
    """
    if len(program.files) != 1:
        return {}
    (file,) = program.files
    variables = [word[1:] for word in program.start[1:] if re.fullmatch(r"\$\w+", word)]
    holds_flags = program.settings is None or any(
        s.source == "flag" and s.where == file for s in program.settings.given
    )
    variable = variables[0] if len(variables) == 1 and holds_flags else "ETCD_"
    return {"flags": file, "variable": variable}


def _in_one_file(program: ProgramSeen) -> str:
    """Say how a unit is started, and what has to be changed for pawl to find its flags."""
    start, file = program.start, f"/etc/{program.component}.env"
    return (
        f"it is started as `{' '.join(start)}` with {len(program.files)} environment files; pawl "
        f"reads flags from one such file. Write all of them into {file} there, as one line "
        f"`FLAGS=--a=b --c=d`; then `systemctl edit {program.unit}`, with the lines `[Service]`, "
        f"`EnvironmentFile={file}`, `ExecStart=` and `ExecStart={start[0]} $FLAGS`. It goes on "
        "running meanwhile"
    )


def _units(seen: Sequence[tuple[Machine, ProgramSeen]]) -> tuple[dict[str, str], list[str]]:
    found: dict[str, str] = {}
    reasons: list[str] = []
    for machine, program in seen:
        try:
            parts = dict(_unit(program))
        except ValueError as error:
            reasons.append(f"{program.component} on {machine.name} (unit {program.unit}): {error}")
            continue
        for key, value in parts.items():
            if found.setdefault(key, value) != value:
                reasons.append(
                    f"{program.component} on {machine.name}: by it layout.{key} would be {value}, "
                    f"by others {found[key]}; pawl knows one for all"
                )
    defaults = msgspec.to_builtins(LayoutConfig())
    return {key: value for key, value in found.items() if value != defaults[key]}, reasons


def _unit(program: ProgramSeen) -> Iterator[tuple[str, str]]:
    """Yield the settings that a unit stands for. Raises ValueError with what pawl would need."""
    name, start = program.component, program.start
    ending = f"/{name}/current/{name}"
    if not start or not start[0].endswith(ending):
        raise ValueError(
            f"it starts {start[0] if start else 'nothing that systemd tells'}; pawl changes the "
            f"version by a link, so it must start DIRECTORY{ending}"
        )
    variables = [word.strip("${}") for word in start[1:] if word.startswith("$")]
    if len(start) != 2 or len(variables) != 1 or len(program.files) != 1:
        raise ValueError(_in_one_file(program))
    yield "root", start[0].removesuffix(ending)
    yield "flags_variable", variables[0]
    if name not in program.unit:
        raise ValueError(f"its unit should be named after it, such as {name}.service")
    yield "unit", program.unit.replace(name, "{component}")
    if name == "etcd":
        yield "etcd_flags", program.files[0]
    elif name in program.files[0]:
        yield "flags", program.files[0].replace(name, "{component}")
    else:
        raise ValueError(f"its flags are in {program.files[0]}, which should be named after it")

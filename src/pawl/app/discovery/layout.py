"""Derive the `layout` section of pawl.yaml from how components are installed on the hosts."""

import posixpath
from collections.abc import Sequence
from itertools import takewhile
from typing import Any

from pawl.app.discovery.hosts import DiscoveredHost
from pawl.core.adapters.hosts.reader import components_of
from pawl.core.model.commands import suggestion
from pawl.core.model.facts.survey import SurveyedComponent
from pawl.core.model.settings.layout import COMPONENTS, STATIC_PODS, LayoutConfig

_SHELLS = ("sh", "bash", "dash")
_CONTAINER_TOOLS = ("docker", "podman", "nerdctl")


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
    binaries, reasons = _binaries(
        [(m, p) for m, p in components if p.component in (*STATIC_PODS, "kubelet")], kubeadm=True
    )
    if len(manifests) > 1:
        reasons.append(f"the hosts use different static pod directories: {', '.join(manifests)}")
    default = LayoutConfig().manifests
    overrides: dict[str, Any] = {"manifests": manifests[0]} if manifests[0] != default else {}
    if binaries:
        overrides["binaries"] = binaries
    return {"kind": "kubeadm", **overrides}, [*missing, *reasons]


def _binaries(
    surveyed: Sequence[tuple[DiscoveredHost, SurveyedComponent]], *, kubeadm: bool = False
) -> tuple[dict[str, dict[str, str]], list[str]]:
    """Return the `layout.binaries` entries, and an error for each unit that they cannot describe.

    With `kubeadm`, static pods and packaged kubelets need no entry.
    """
    found: dict[str, dict[str, str]] = {}
    reasons: list[str] = []
    for component in COMPONENTS:
        variants: dict[str, tuple[str, dict[str, str]]] = {}
        for machine, installation in surveyed:
            if installation.component != component:
                continue
            is_default = kubeadm and _is_kubeadm_default(machine, installation)
            try:
                entry = {} if is_default else _binary_entry(installation)
            except ValueError as error:
                where = f"{component} on {machine.name} (unit {installation.unit})"
                reasons.append(f"{where}: {error}")
                continue
            label = " in ".join(entry.values()) or "the kubeadm default"
            variants.setdefault(label, (machine.name, entry))
        if len(variants) > 1:
            summary = ", ".join(f"{label} on {name}" for label, (name, _) in variants.items())
            reasons.append(
                f"{component} is installed differently across hosts: {summary}; use the same "
                "binary path and unit name on all of them"
            )
        elif variants and (entry := next(iter(variants.values()))[1]):
            found[component] = entry
    return found, reasons


def _is_kubeadm_default(machine: DiscoveredHost, installation: SurveyedComponent) -> bool:
    """Return whether a component is a static pod or a kubelet from an OS package."""
    unpackaged = machine.surveyed is not None and machine.surveyed.unpackaged
    has_default_path = installation.start[:1] in ((), ("/usr/bin/kubelet",))
    packaged = installation.component == "kubelet" and has_default_path and not unpackaged
    return packaged or not installation.unit


def _binary_entry(installation: SurveyedComponent) -> dict[str, str]:
    """Return the `layout.binaries` entry for a systemd unit that starts a standalone binary.

    Raises:
        ValueError: pawl does not support the unit. The message explains why.
    """
    name, start = installation.component, installation.start or ("nothing",)
    if (tool := posixpath.basename(start[0])) in _CONTAINER_TOOLS:
        raise ValueError(f"it runs in a {tool} container, which pawl cannot upgrade in place")
    # The binary may follow a command such as `ionice -c2`, but is never the value of a flag.
    command = takewhile(lambda word: not word.startswith("--"), start)
    file = next((w for w in command if w.startswith("/") and w.endswith(f"/{name}")), None)
    if file is None or posixpath.basename(start[0]) in _SHELLS:
        raise ValueError(
            suggestion(
                t"it starts {start[0]} instead of the full path of the {name} binary. Set "
                t"`ExecStart=/PATH/{name:raw} FLAGS` with `systemctl edit --full "
                t"{installation.unit}`, which does not restart the service"
            )
        )
    if installation.read_only:
        raise ValueError(
            f"{file} is part of a read-only image or system extension and does not belong to "
            "a package, so pawl cannot replace it"
        )
    unit = {} if installation.unit == f"{name}.service" else {"unit": installation.unit}
    return {"file": file, **unit}


def _systemd_layout(
    surveyed: Sequence[tuple[DiscoveredHost, SurveyedComponent]],
) -> tuple[dict[str, Any], list[str]]:
    """Return the settings for a cluster without static pods. A unit that starts
    ROOT/COMPONENT/current/COMPONENT determines `root` and `unit`, and needs no `binaries` entry."""
    binaries, reasons = _binaries(surveyed)
    defaults, shared = LayoutConfig(), dict[str, str]()
    for name, entry in list(binaries.items()):
        root = entry["file"].removesuffix(f"/{name}/current/{name}")
        unit = entry.get("unit", defaults.unit).replace(name, "{component}")
        settings = {"root": root, "unit": unit}
        if root != entry["file"] and "{component}" in unit and shared in ({}, settings):
            shared = settings
            del binaries[name]
    layout = {key: value for key, value in shared.items() if value != getattr(defaults, key)}
    if "unit" in layout:
        binaries = {name: {"unit": f"{name}.service"} | entry for name, entry in binaries.items()}
    return {**layout, **({"binaries": binaries} if binaries else {})}, reasons

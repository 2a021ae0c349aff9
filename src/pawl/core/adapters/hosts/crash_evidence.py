"""Reads the log of each crashing component on a host, and the times at which its files changed."""

import asyncio
import posixpath
from collections.abc import Collection, Mapping, Sequence
from importlib import resources

from msgspec.structs import replace

from pawl.core.adapters.hosts import scripts
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.formats.log_excerpt import last_error
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Host, Installed
from pawl.core.model.facts.startup import CrashEvidence
from pawl.core.model.settings.layout import LayoutConfig

POD_LOGS = "/var/log/pods"
TIMEOUT_SECONDS = 3
"""The time after which the host ends each command. The diagnosis then has no such evidence."""
SAME_CHANGE_SECONDS = 120.0
"""An upgrade changes files too, so those that change within this time after it are ignored."""
MANUAL_EDIT_SECONDS = 3600.0
_LOG = resources.files("pawl.core.adapters.hosts").joinpath("component_log.sh").read_text()
_TIMES = scripts.load("change_times")
_PACKAGED_KUBELET = "/usr/bin/kubelet"


def log_command(layout: LayoutConfig, node: str, component: str, pod_logs: str) -> list[str]:
    """Return the command that prints the end of a component's log."""
    source = ["unit", layout.unit_of(component)]
    if layout.is_pod(component):
        source = ["pod", f"{pod_logs}/kube-system_{component}-{node}_", component]
    return ["/bin/sh", "-c", _LOG, "sh", *source]


def times_command(layout: LayoutConfig, component: str, files: Collection[str]) -> list[str]:
    """Return the command that prints when these files and a unit's binary or link last changed."""
    link = posixpath.join(layout.root, component, "current")
    return [
        "/bin/sh",
        "-c",
        _TIMES,
        "sh",
        link,
        *sorted({*files, _binary(layout, component)} - {""}),
    ]


def parse_times(output: str, command: Sequence[str]) -> dict[str, float]:
    """Return the Unix times in the output of `times_command`, by path."""
    rows = (line.partition("\t") for line in output.splitlines())
    return {
        path: float(seconds)
        for seconds, _, path in rows
        if seconds.isdecimal() and len(seconds) < 12 and path in command[4:]
    }


async def read(
    connections: Connections,
    host: Host,
    node: str,
    layout: LayoutConfig,
    needed: Mapping[str, Collection[str]],
    pod_logs: str = POD_LOGS,
) -> Host:
    """Return the host with evidence for each component that has crashed. This never fails.

    Args:
        node: The name of the host's node.
        needed: The files that each component reads when it starts.
    """

    async def output_of(argv: Sequence[str]) -> str:
        bounded = ["timeout", str(TIMEOUT_SECONDS), *argv]
        try:
            return (await connections.query(host.name, bounded, timeout=2 * TIMEOUT_SECONDS)).out
        except PawlError:
            return ""

    async def with_evidence(it: Installed) -> Installed:
        if not it.has_crashed:
            return it
        log = await output_of(log_command(layout, node, it.component, pod_logs))
        # The kubelet replaces these certificates by itself.
        files = {*needed.get(it.component, ())} - {c.where for c in host.certificates if c.rotated}
        argv = times_command(layout, "kubelet" if it.pod else it.component, files)
        times = parse_times(await output_of(argv), argv)
        installed_at = max((at for path, at in times.items() if path not in files), default=0.0)
        if it.pod:
            installed_at = _pod_installed_at(host, it, installed_at, times, layout)
        changed = {
            path: at
            for path, at in times.items()
            if path in files and installed_at and at > installed_at + SAME_CHANGE_SECONDS
        }
        error = await asyncio.to_thread(last_error, log)
        evidence = CrashEvidence(error=error, installed_at=installed_at, changed=changed)
        return replace(it, evidence=evidence)

    return replace(host, installed=tuple(await asyncio.gather(*map(with_evidence, host.installed))))


def _binary(layout: LayoutConfig, component: str) -> str:
    is_package = component == "kubelet" and layout.kubelet == "packages"
    return _PACKAGED_KUBELET if is_package else layout.binary_path(component)


def _pod_installed_at(
    host: Host, it: Installed, kubelet_at: float, times: Mapping[str, float], layout: LayoutConfig
) -> float:
    """Return the time at which a static pod got its version.

    That is the last change of its manifest, unless the kubelet got the same version long before. A
    kubelet is upgraded last, so the manifest has then been edited for another reason.
    """
    manifest_at = times.get(layout.manifest_of(it.component), 0.0)
    has_same_version = it.selected_version == host.component("kubelet").selected_version
    is_edited = has_same_version and 0 < kubelet_at < manifest_at - MANUAL_EDIT_SECONDS
    return kubelet_at if is_edited else manifest_at

"""Discover the components on a host for `pawl init`, without changing anything."""

import re

import msgspec

from pawl.core.adapters.hosts import etcd_settings
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.hosts.snapshot import (
    DEFAULT_MANIFESTS,
    EMPTY,
    HostSnapshot,
    decode,
    evaluate,
)
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.flags import normalize
from pawl.core.model.facts.survey import SurveyedComponent, SurveyedHost
from pawl.core.model.settings.layout import STATIC_PODS

_VIP_PODS = ("kube-vip.yaml", "kube-vip.yml", "keepalived.yaml", "keepalived.yml")
_START = re.compile(r"^ExecStart=\{[^;\n]*; argv\[\]=(.*?) ; ", re.MULTILINE)


async def survey(
    connections: Connections, host: str, seconds: float, proc: str = "/proc"
) -> SurveyedHost:
    """Return the components that run on a host. Raises `Unreachable`."""
    return await evaluate(connections, host, lambda files: inspect(files, proc), seconds)


def inspect(files: HostSnapshot, proc: str = "/proc") -> SurveyedHost:
    """Return the components that systemd and the kubelet run, according to a snapshot."""
    rows = files.get("survey", proc).rows
    single = {row[0]: row[1] for row in rows if len(row) == 2}
    read_only = {row[1] for row in rows if row[0] == "read-only"}
    units: dict[tuple[str, str], SurveyedComponent] = {}
    for _, component, unit, words, properties in (row for row in rows if row[0] == "binary"):
        start = _START.search(decode(properties))
        found = SurveyedComponent(
            component=component,
            unit=unit,
            start=tuple(start[1].split()) if start else (),
            flags=normalize(decode(words).splitlines()[1:]),
            read_only=component in read_only,
            settings=etcd_settings.of_unit(files, unit) if component == "etcd" else None,
        )
        units.setdefault((component, unit), found)
    host = SurveyedHost(
        name=single.get("hostname", ""),
        addresses=tuple(row[1] for row in rows if row[0] == "address"),
        vip_service=single.get("vip-service", ""),
        components=tuple(units.values()),
        balancer=files.get("haproxy", single.get("haproxy", "")).text,
        balancer_file=single.get("haproxy", ""),
        socat="socat" in single,
        rpm="rpm" in single,
        unpackaged="unpackaged" in single,
    )
    kubelet = host.component("kubelet")
    return _with_kubelet_files(files, host, kubelet) if kubelet else host


def _with_kubelet_files(
    files: HostSnapshot, host: SurveyedHost, kubelet: SurveyedComponent
) -> SurveyedHost:
    """Add the kubelet's API server URL and static pods. A pod takes precedence over a unit."""
    configured = files.get("text", kubelet.flag("--config")).document.text("staticPodPath")
    directory = (kubelet.flag("--pod-manifest-path") or configured or DEFAULT_MANIFESTS).rstrip("/")
    clusters = files.get("yaml", kubelet.flag("--kubeconfig")).document.get("clusters") or EMPTY
    pods = {
        name: SurveyedComponent(
            component=name,
            flags=_flags(file.text, name),
            settings=etcd_settings.of_pod(files, file.path) if name == "etcd" else None,
        )
        for name in STATIC_PODS
        if (file := files.get("text", f"{directory}/{name}.yaml")).ok
    }
    vip_pods = [path for name in _VIP_PODS if files.get("path", path := f"{directory}/{name}").ok]
    return msgspec.structs.replace(
        host,
        manifests=directory,
        api_server_url=next((each.text("cluster", "server") for each in clusters.items()), ""),
        vip_service=host.vip_service or next(iter(vip_pods), ""),
        components=(*(c for c in host.components if c.component not in pods), *pods.values()),
    )


def _flags(manifest: str, component: str) -> tuple[str, ...]:
    try:
        return Manifest(manifest, component).flags
    except StepFailed:
        return ()

"""All that was seen, as a pawl.yaml."""

from __future__ import annotations

from typing import Any

import msgspec

from pawl.app.discovery.balancer import balancer_of
from pawl.app.discovery.etcd import with_one_etcd
from pawl.app.discovery.hosts import machines
from pawl.app.discovery.layout import layout_of
from pawl.app.discovery.owners import HELPS
from pawl.model.endpoints import host_and_port
from pawl.model.errors import Refused
from pawl.model.facts.survey import Survey
from pawl.model.plural import some
from pawl.model.settings.config import named
from pawl.model.text import line


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A pawl.yaml as data, and what a person should know of it. `etcd_host` and `etcd_files` tell
    where the client certificate is: CA, certificate, key."""

    config: dict[str, Any]
    notes: tuple[str, ...]
    etcd_host: str
    etcd_files: tuple[str, str, str]


def draft(survey: Survey, balancer: tuple[str, str] | None = None) -> Draft:
    """Return a pawl.yaml for the cluster, without the sections `ssh` and `backup`.

    `balancer` is a name and an address that a person gave. Raises `Refused` with everything that
    stands in the way.
    """
    hosts, unclear, others = with_one_etcd(machines(survey))
    planes = [m for m in hosts if "control-plane" in m.roles]
    servers = [(m, p) for m in planes if (p := m.runs("kube-apiserver"))]
    if not servers:
        nobody = (
            "no host runs kube-apiserver as a static pod or a unit: others run this control plane"
        )
        raise Refused([nobody, *HELPS])
    layout, reasons = layout_of(hosts)
    reasons = [*unclear, *reasons]
    strange = [m for m in hosts if m.stranger]
    reasons += [
        f"node {m.name} reports the address of {m.stranger}, which is {' and '.join(m.roles)}. If "
        f"that is its machine, start its kubelet with --hostname-override={m.name}, or list the "
        "hosts yourself (--hosts)"
        for m in strange
        if m.roles != ("worker",)
    ]
    host, server = servers[0]
    files = tuple(server.flag(f"--etcd-{part}file") for part in ("ca", "cert", "key"))
    if not all(files):
        reasons.append(
            f"the API server on {host.name} asks etcd without a client certificate; pawl speaks "
            "only TLS to etcd"
        )
    members = [p for m in hosts if "etcd" in m.roles and (p := m.runs("etcd"))]
    directories = {p.settings.data_dir if p.settings else p.flag("--data-dir") for p in members}
    data = directories.pop() if len(directories) == 1 else ""
    if reasons:
        raise Refused([*reasons, *HELPS])
    api, more, notes = balancer_of(survey, planes, balancer)
    notes += others
    port = host_and_port(server.flag("--etcd-servers").split(",")[0])[1] or 2379
    etcd = {"ca": "pki/etcd-ca.crt", "cert": "pki/etcd-client.crt", "key": "pki/etcd-client.key"}
    by_rpm = [m.seen.rpm for m in hosts if m.seen and m.runs("kubelet")]  # control planes first
    if len(set(by_rpm)) > 1:
        notes.append("some hosts have Debian and others RPM packages: pawl upgrades one kind")
    if strange:
        told = some([f"{m.name} is {m.stranger}" for m in strange])
        notes.append(f"nodes are taken to be the machines at the address that they report: {told}")
    silent = [m.name for m in hosts if m.seen is None]
    if silent:
        notes.append(f"could not be looked at, and count as workers: {', '.join(silent)}")
    if sum("worker" in m.roles for m in hosts) > 1:
        notes.append("all workers are one pool; give some another `pool` to upgrade them apart")
    return Draft(
        config={
            "cluster": named(survey.cluster),
            "hosts": [{"name": m.name, "address": m.address, "roles": list(m.roles)} for m in hosts]
            + more.pop("hosts", []),
            "etcd": etcd
            | ({"client_port": port} if port != 2379 else {})
            | ({"data_dir": data} if data not in ("", "/var/lib/etcd") else {}),
            "api": api,
            **more,
            **({"layout": layout} if layout else {}),
            **({"artifacts": {"package_format": "rpm"}} if any(by_rpm[:1]) else {}),
        },
        notes=tuple(map(line, notes)),
        etcd_host=host.address,
        etcd_files=(files[0], files[1], files[2]),
    )

"""Build a draft pawl.yaml from the data that discovery collected."""

from typing import Any

import msgspec

from pawl.app.discovery.balancer import detect_load_balancer
from pawl.app.discovery.etcd import select_main_etcd
from pawl.app.discovery.hosts import discover_hosts
from pawl.app.discovery.layout import detect_layout
from pawl.app.discovery.methods import UpgradeMethods
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts.survey import Survey
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.core.model.text import single_line

MAX_LISTED_WORKERS = 10
"""In a cluster with more workers, pawl.yaml has `workers.from_api` instead of a list of them."""


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """A generated pawl.yaml, with notes for the operator.

    `etcd_files` holds the paths of the etcd CA certificate, client certificate and client key on
    `etcd_host`, and is empty if pawl cannot access etcd. `kubelet_configs` holds the values of the
    kubelets' `--config` flags.
    """

    config: dict[str, Any]
    notes: tuple[str, ...]
    etcd_host: str
    etcd_files: tuple[str, ...]
    kubelet_configs: frozenset[str]


def draft_config(survey: Survey, balancer: tuple[str, str] | None = None) -> Draft:
    """Return a pawl.yaml for the cluster, without the `ssh` and `backup` sections.

    Args:
        survey: The data collected from the cluster.
        balancer: The load balancer's name and address, if the operator specified them.

    Raises:
        Refused: pawl cannot upgrade this cluster. The error lists every reason.
    """
    hosts, etcd_errors, etcd_notes = select_main_etcd(discover_hosts(survey))
    control_planes = [m for m in hosts if "control-plane" in m.roles]
    servers = [(m, p) for m in control_planes if (p := m.find_component("kube-apiserver"))]
    if not servers:
        reason = (
            "no host runs kube-apiserver as a static pod or a systemd unit, so the control plane "
            "is managed externally"
        )
        raise UpgradeMethods(host_errors=(reason,)).refusal()
    host, server = servers[0]
    files = tuple(server.flag(f"--etcd-{part}file") for part in ("ca", "cert", "key"))
    others = [m for m in hosts if m is not host]
    if not all(files) and server.unit and all(m.roles == ("worker",) for m in others):
        files, hosts = (), [msgspec.structs.replace(host, roles=("control-plane",)), *others]
        etcd_notes.append(
            "etcd does not use TLS client certificates, so pawl will not check, back up or upgrade "
            "it; run `etcdctl snapshot save` before you upgrade Kubernetes"
        )
    layout, reasons = detect_layout(hosts)
    reasons = [*etcd_errors, *reasons]
    mismatched = [m for m in hosts if m.mismatched_hostname]
    reasons += [
        f"node {m.name} reports the address of {m.mismatched_hostname}, which is "
        f"{' and '.join(m.roles)}. If "
        f"that is the same host, start its kubelet with --hostname-override={m.name}, or list the "
        "hosts yourself (--hosts)"
        for m in mismatched
        if m.roles != ("worker",)
    ]
    if not all(files):
        reasons.append(
            f"the API server on {host.name} connects to etcd without a client certificate, but "
            "pawl requires TLS for etcd unless the whole control plane runs as systemd units on "
            "one host"
        )
    members = [p for m in hosts if "etcd" in m.roles and (p := m.find_component("etcd"))]
    directories = {p.settings.data_dir if p.settings else p.flag("--data-dir") for p in members}
    data_dir = directories.pop() if len(directories) == 1 else ""
    if reasons:
        etcd_hosts = [m for m in hosts if "etcd" in m.roles]
        is_stacked = any(m in control_planes for m in etcd_hosts) if etcd_hosts else None
        raise UpgradeMethods(has_stacked_etcd=is_stacked, host_errors=tuple(reasons)).refusal()
    api, sections, notes = detect_load_balancer(survey, control_planes, balancer)
    notes += etcd_notes
    port = host_and_port(server.flag("--etcd-servers").split(",")[0])[1] or 2379
    etcd = (
        {"ca": "pki/etcd-ca.crt", "cert": "pki/etcd-client.crt", "key": "pki/etcd-client.key"}
        | ({"client_port": port} if port != 2379 else {})
        | ({"data_dir": data_dir} if data_dir not in ("", "/var/lib/etcd") else {})
    )
    uses_rpm = [
        m.surveyed.rpm for m in hosts if m.surveyed and m.find_component("kubelet")
    ]  # control planes first
    if len(set(uses_rpm)) > 1:
        notes.append(
            "some hosts use Debian packages and others RPM; pawl supports one format per cluster"
        )
    if mismatched:
        pairs = abbreviate([f"{m.name} is {m.mismatched_hostname}" for m in mismatched])
        notes.append(f"these nodes were matched to hosts by their reported address only: {pairs}")
    unreachable = [m.name for m in hosts if m.surveyed is None]
    if unreachable:
        notes.append(
            f"could not be inspected and are assumed to be workers: {', '.join(unreachable)}"
        )
    workers = sum("worker" in m.roles for m in hosts)
    if workers > MAX_LISTED_WORKERS:
        hosts = [m for m in hosts if m.roles != ("worker",) or m.mismatched_hostname]
        sections["workers"] = {"from_api": True}
        notes.append(
            f"the {workers} workers are read from the API and are in one pool; set "
            "workers.pool_label to upgrade them by a node label"
        )
    elif workers > 1:
        notes.append("all workers are in one pool; set `pool` on some to upgrade them separately")
    return Draft(
        config={
            "cluster": sanitize_cluster_name(survey.cluster),
            "hosts": [{"name": m.name, "address": m.address, "roles": list(m.roles)} for m in hosts]
            + sections.pop("hosts", []),
            **({"etcd": etcd} if files else {}),
            "api": api,
            **sections,
            **({"layout": layout} if layout else {}),
            **({"artifacts": {"package_format": "rpm"}} if any(uses_rpm[:1]) else {}),
        },
        notes=tuple(map(single_line, notes)),
        etcd_host=host.address,
        etcd_files=files,
        kubelet_configs=frozenset(
            p.flag("--config") for m in hosts if (p := m.find_component("kubelet"))
        ),
    )

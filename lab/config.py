"""Generate the pawl.yaml that describes a lab cluster."""

from pathlib import Path
from typing import cast

import msgspec
import yaml

from lab import monitoring
from lab.artifacts import LAB_ARTIFACTS
from lab.kubeadm import kubespray, packages
from lab.machines.cloudinit import USER
from lab.roles.load_balancer import NODE_PORTS
from lab.spec import CLUSTER_ROLES, LabSpec, MachineSpec
from lab.store import LabDir, write
from pawl.core.model.settings.access import ApiConfig, EtcdConfig, SshConfig
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig, Role
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import (
    BackupConfig,
    MetricChecksPolicy,
    PolicyConfig,
    SoakConfig,
)
from pawl.core.model.settings.probes import ProbesConfig, ServiceProbe

# Soak times are short, because a lab tests the order of steps and checks, not long-term health.
HIGH_PROBE_RATES = {
    "api_per_second": 10,
    "service_per_second": 5,
    "etcd_writes_per_second": 50,
    "idle_per_second": 50,
}
"""The probe settings of benchmarks and fault tests, which must detect the briefest failures."""
_SOAK = SoakConfig(etcd=10, control_plane=10, node=5)

# Blocking health checks would need a soak long enough to measure new pods, so they only report.
_METRIC_CHECKS = MetricChecksPolicy(mode="advisory", interval=10)


def _metrics(lab: LabSpec, directory: LabDir) -> MetricsConfig:
    """Return the settings for the lab's Prometheus.

    The lab's workloads need almost no warm-up, so their pods are evaluated earlier than by default.
    """
    return MetricsConfig(
        url=monitoring.url(lab),
        alertmanager=monitoring.url(lab, monitoring.ALERTMANAGER),
        ca=str(directory.pki / "ca.crt"),
        cert=str(directory.pki / "pawl-metrics-client.crt"),
        key=str(directory.pki / "pawl-metrics-client.key"),
        step=max(1.0, lab.scrape),
        # cAdvisor samples every 10 s, so a rate needs a window of at least 30 s to get two samples.
        rate_window=max(30.0, 4 * lab.scrape),
        warm_up=30,
    )


def _artifacts(lab: LabSpec) -> ArtifactsConfig:
    """Return the artifact settings, using the lab's package mirror if it has one."""
    if lab.layout != "kubeadm":
        return LAB_ARTIFACTS
    url = f"http://{lab.network.mirror}/{packages.repository('{minor}')}"
    containerd = (
        f"http://{lab.network.mirror}/{packages.CONTAINERD}" if lab.containerd_target else ""
    )
    return msgspec.structs.replace(LAB_ARTIFACTS, packages=url, containerd_packages=containerd)


def build(lab: LabSpec, directory: LabDir, machines: list[MachineSpec]) -> Config:
    """Return the configuration with absolute paths, so that a copy works anywhere."""

    def roles(m: MachineSpec) -> tuple[Role, ...]:
        return ("control-plane", "etcd") if m.stacked else (cast(Role, m.role),)

    pki = directory.pki
    return Config(
        cluster=lab.name,
        hosts=tuple(
            HostConfig(
                name=m.name,
                address=str(lab.network.address(m.role, m.slot)),
                roles=roles(m),
                pool=m.pool,
            )
            for m in machines
            if m.role in CLUSTER_ROLES
        ),
        ssh=SshConfig(
            user=USER,
            key=str(directory.ssh / "id_ed25519"),
            known_hosts=str(directory.ssh / "known_hosts"),
        ),
        etcd=EtcdConfig(
            ca=str(pki / "etcd-ca.crt"),
            cert=str(pki / "pawl-etcd-client.crt"),
            key=str(pki / "pawl-etcd-client.key"),
        ),
        api=ApiConfig(
            endpoint=f"https://{lab.network.load_balancer}:6443",
            kubeconfig=str(directory.kubeconfig),
        ),
        load_balancer=LoadBalancerConfig(host="lb", drain_timeout=4),
        chaos_provider="lab.chaos_provider:LabChaos",
        artifacts=_artifacts(lab),
        backup=BackupConfig(directory=str(directory.path / "backups")),
        policy=PolicyConfig(
            soak=_SOAK,
            metric_checks=_METRIC_CHECKS if lab.scrape else MetricChecksPolicy(),
        ),
        metrics=_metrics(lab, directory) if lab.scrape else None,
        probes=ProbesConfig(
            services=tuple(
                ServiceProbe(name=name, urls=(f"http://{lab.network.load_balancer}:{port}/",))
                for name, port in NODE_PORTS.items()
                if lab.workers  # the services run only on workers
            )
        ),
        state=str(directory.path / "state"),
        layout=LayoutConfig(
            kind="units" if lab.layout == "pawl" else "kubeadm",
            binaries=kubespray.BINARIES if lab.layout == "kubespray" else {},
        ),
    )


def save(lab: LabSpec, directory: LabDir, machines: list[MachineSpec]) -> None:
    """Write the lab's pawl.yaml. If the file exists, update only its list of hosts."""
    data = msgspec.to_builtins(build(lab, directory, machines))
    try:
        existing = yaml.safe_load(directory.config.read_text())
    except OSError, yaml.YAMLError:
        existing = None
    if isinstance(existing, dict) and existing.get("cluster") == lab.name:
        grouped = {group["role"] for group in existing.get("groups", ())}
        data = {**existing, "hosts": [h for h in data["hosts"] if h["roles"][0] not in grouped]}
    head = f"# Written by `tools/lab` for the lab {lab.name!r}.\n"
    write(directory.config, head + yaml.safe_dump(data, sort_keys=False), 0o600)


def use_high_probe_rates(path: Path) -> None:
    """Add `HIGH_PROBE_RATES` to a pawl.yaml file."""
    settings = yaml.safe_load(path.read_text())
    settings["probes"] = settings.get("probes", {}) | HIGH_PROBE_RATES
    path.write_text(yaml.safe_dump(settings, sort_keys=False))

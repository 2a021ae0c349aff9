"""Prometheus configuration and RBAC for the lab's monitoring.

A dedicated machine outside the cluster runs Prometheus, Alertmanager (both from the host's Debian
packages) and kube-state-metrics, so monitoring continues while an API server is down. Machines are
discovered through files that the lab maintains, and pods through the API.

Prometheus scrapes over mTLS with a certificate that may only read metrics and list pods. etcd is
scraped on its separate metrics port, as with kubeadm, because any certificate from the etcd CA
grants access to all data.
"""

import json
from collections.abc import Iterable
from typing import Any

from lab.spec import LabSpec, MachineSpec
from lab.store import LabDir, write

Object = dict[str, Any]

_RBAC = "rbac.authorization.k8s.io"
ETC = "/etc/prometheus"
PKI = f"{ETC}/pki"
TARGETS = f"{ETC}/targets"
"""The path inside the monitoring machine at which the lab's `targets` directory is mounted."""
PODS = "/var/lib/prometheus/pods.json"
"""Written by the unit pod-discovery: Debian's Prometheus is built without Kubernetes discovery."""
USER, STATE_USER = "pawl-lab:prometheus", "pawl-lab:kube-state-metrics"

PROMETHEUS, ALERTMANAGER, STATE = 9090, 9093, 8080

KEPT = {
    "apiserver": (
        "apiserver_(request_total|request_sl[io]_duration_seconds_(bucket|sum|count)"
        "|request_terminations_total|flowcontrol_rejected_requests_total|current_inflight_requests"
        "|requested_deprecated_apis)|process_(cpu_seconds_total|resident_memory_bytes)"
    ),
    "controller-manager": (
        "workqueue_depth|rest_client_requests_total|node_collector_evictions_total"
        "|process_(cpu_seconds_total|resident_memory_bytes)"
    ),
    "scheduler": (
        "scheduler_(pending_pods|schedule_attempts_total|scheduling_attempt_duration_seconds_.+)"
        "|process_(cpu_seconds_total|resident_memory_bytes)"
    ),
    "etcd": (
        "etcd_(server|disk|network|mvcc_db)_.+|process_(cpu_seconds_total|resident_memory_bytes)"
    ),
    "haproxy": (
        "haproxy_(frontend|backend)_(http_responses_total|http_requests_total|current_sessions"
        "|connection_errors_total|response_errors_total|retry_warnings_total)"
    ),
    "kubelet": (
        "kubelet_(pod_start_(sli_)?duration_seconds_.+|running_pods|running_containers|node_name"
        "|pleg_relist_duration_seconds_.+)|process_(cpu_seconds_total|resident_memory_bytes)"
    ),
    "cadvisor": (
        "container_(cpu_usage_seconds_total|cpu_cfs_(throttled_)?periods_total"
        "|memory_working_set_bytes|oom_events_total|start_time_seconds)"
    ),
}
"""Metric names to keep for each job. An API server exposes about 20,000 series, and the health
checks and alerting rules use a tenth of them."""

RESOURCES = {
    "": ("nodes", "persistentvolumeclaims", "pods"),
    "apps": ("daemonsets", "deployments", "replicasets", "statefulsets"),
    "batch": ("cronjobs", "jobs"),
    "policy": ("poddisruptionbudgets",),
}
"""The resources that kube-state-metrics exports, by API group."""


def url(lab: LabSpec, port: int = PROMETHEUS) -> str:
    return f"https://{lab.network.monitoring}:{port}"


def publish(lab: LabSpec, directory: LabDir, machines: Iterable[MachineSpec]) -> None:
    """Write the Prometheus service discovery files for the lab's machines."""
    ports = {
        "etcd": 2381, "apiserver": 6443, "controller-manager": 10257, "scheduler": 10259,
        "kubelet": 10250, "haproxy": 8404,
    }  # fmt: skip
    found: dict[str, list[Object]] = {job: [] for job in ports}
    for m in machines:
        address = lab.network.address(m.role, m.slot)
        jobs = {
            "control-plane": ("apiserver", "controller-manager", "scheduler"),
            "worker": ("kubelet",),
            "load-balancer": ("haproxy",),
        }.get(m.role, ())
        for job in (*jobs, *(("etcd",) if m.has_etcd else ())):
            # Rules of etcd's mixin count members by all labels but `instance`: no others are added.
            labels = {"node": m.name} if job == "kubelet" else {}
            found[job].append({"targets": [f"{address}:{ports[job]}"], "labels": labels})
    for job, targets in found.items():
        write(directory.targets / f"{job}.json", json.dumps(targets, indent=1), 0o644)


def prometheus(lab: LabSpec) -> Object:
    """prometheus.yml."""
    mine = {
        "ca_file": f"{PKI}/ca.crt",
        "cert_file": f"{PKI}/prometheus.crt",
        "key_file": f"{PKI}/prometheus.key",
    }

    def machines(job: str, source: str = "", *, tls: bool = True, **more: Any) -> Object:
        config: Object = {
            "job_name": job,
            "file_sd_configs": [{"files": [f"{TARGETS}/{source or job}.json"]}],
            **more,
        }
        if tls:
            config |= {"scheme": "https", "tls_config": mine}
        if job in KEPT:
            config["metric_relabel_configs"] = [
                {"source_labels": ["__name__"], "regex": KEPT[job], "action": "keep"}
            ]
        return config

    # Control plane metrics are megabytes in size, so scrape them at most every 5 s.
    slow: Object = {"scrape_interval": _seconds(max(lab.scrape, 5.0))}
    return {
        "global": {
            "scrape_interval": _seconds(lab.scrape),
            "scrape_timeout": _seconds(min(max(lab.scrape, 1.0), 10.0)),
            "evaluation_interval": _seconds(max(lab.scrape, 5.0)),
            "external_labels": {"cluster": lab.name},
        },
        "rule_files": [f"{ETC}/rules.yml"],
        "alerting": {
            "alertmanagers": [
                {
                    "scheme": "https",
                    "tls_config": mine,
                    "static_configs": [{"targets": [f"{lab.network.monitoring}:{ALERTMANAGER}"]}],
                }
            ]
        },
        "scrape_configs": [
            machines("apiserver", **slow),
            machines("controller-manager", **slow),
            machines("scheduler", **slow),
            machines("etcd", tls=False),
            machines("kubelet"),
            machines("cadvisor", "kubelet", metrics_path="/metrics/cadvisor"),
            machines("haproxy", tls=False),
            {
                "job_name": "kube-state-metrics",
                # Keep the exported namespace, pod and node labels. The second port is telemetry.
                "honor_labels": True,
                "static_configs": [{"targets": [f"127.0.0.1:{p}" for p in (STATE, STATE + 1)]}],
            },
            {"job_name": "pods", "file_sd_configs": [{"files": [PODS]}]},
        ],
    }


def alertmanager() -> Object:
    """Return an alertmanager.yml that supports silences but sends no notifications."""
    return {"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]}


def rules() -> Object:
    """Return alerting rules with names that pawl silences while it upgrades a host."""

    def alert(name: str, expr: str, hold: str, summary: str) -> Object:
        return {
            "alert": name,
            "expr": expr,
            "for": hold,
            "labels": {"severity": "critical"},
            "annotations": {"summary": summary},
        }

    return {
        "groups": [
            {
                "name": "lab",
                "rules": [
                    alert("KubeletDown", 'up{job="kubelet"} == 0', "15s", "A kubelet is down."),
                    alert("etcdMembersDown", 'up{job="etcd"} == 0', "15s", "A member is down."),
                    alert("TargetDown", "up == 0", "1m", "A scrape target is down."),
                ],
            }
        ]
    }


def web(name: str) -> Object:
    """Return the settings for mTLS: any certificate of the lab's cluster authority may read."""
    return {
        "tls_server_config": {
            "cert_file": f"{PKI}/{name}.crt",
            "key_file": f"{PKI}/{name}.key",
            "client_ca_file": f"{PKI}/ca.crt",
            "client_auth_type": "RequireAndVerifyClientCert",
        }
    }


def state_flags(kubeconfig: str) -> list[str]:
    named = sorted(r for group in RESOURCES.values() for r in group)
    return [
        f"--kubeconfig={kubeconfig}",
        f"--resources={','.join(named)}",
        "--host=127.0.0.1",
        f"--port={STATE}",
        "--telemetry-host=127.0.0.1",
        f"--telemetry-port={STATE + 1}",
    ]


def access() -> list[Object]:
    """Return least-privilege RBAC objects for Prometheus and kube-state-metrics.

    Neither may read Secrets or write anything.
    """
    see = ["get", "list", "watch"]
    read = [
        {"nonResourceURLs": ["/metrics"], "verbs": ["get"]},
        {"apiGroups": [""], "resources": ["nodes/metrics"], "verbs": ["get"]},
        {"apiGroups": [""], "resources": ["pods"], "verbs": see},
    ]
    listed = [
        {"apiGroups": [group], "resources": list(names), "verbs": ["list", "watch"]}
        for group, names in RESOURCES.items()
    ]
    return [*_granted(USER, read), *_granted(STATE_USER, listed)]


def _granted(user: str, granted: list[Object]) -> list[Object]:
    role = {"apiVersion": f"{_RBAC}/v1", "kind": "ClusterRole", "metadata": {"name": user}}
    return [role | {"rules": granted}, cluster_role_binding(user, user, user)]


def cluster_role_binding(name: str, role: str, user: str) -> Object:
    """Return a ClusterRoleBinding that grants `role` to `user`."""
    return {
        "apiVersion": f"{_RBAC}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": _RBAC, "kind": "User", "name": user}],
    }


def _seconds(given: float) -> str:
    return f"{round(given * 1000)}ms"

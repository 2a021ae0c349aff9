"""Installs Prometheus, Chaos Mesh and Redis clients in a kubeadm lab with two workers."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

import yaml

from lab.cluster import Lab
from lab.sources import operators
from support.lab.ecosystem.cluster import WORKERS, ApplicationCluster
from support.lab.ecosystem.workloads import Object
from support.lab.fault_injection import eventually
from support.lab.runbook import redis
from support.paths import ROOT
from support.pki import Authority
from support.ports import free_ports
from support.third_party import conda_package

PROMETHEUS = "2.34.0"
"""The newest release in conda-forge. Debian's Prometheus lacks Kubernetes service discovery."""
PROMETHEUS_PORT, REDIS_PORT, CLIENTS = 30090, 30379, 12
"""The same values as in objects.yaml."""
SHIPPED = ROOT / "deploy/monitoring/prometheus-operator.yaml"
_OPERATOR_CRDS = ("prometheuses", "servicemonitors", "podmonitors", "probes", "prometheusrules")
_CHAOS_CRDS = "chaos-mesh-crds/*chaos.yaml"
_CHAOS_CONTROLLERS = ("records", "condition", "desiredphase", "initFinalizers", "cleanFinalizers")


class Software:
    """The third-party binaries and manifests, and the Redis client."""

    def __init__(self, directory: Path) -> None:
        self.built = operators.ensure()
        client, source = directory / "redis-client", Path(__file__).with_name("redis_client.go")
        environment = os.environ | {"CGO_ENABLED": "0"}
        subprocess.run(["go", "build", "-o", client, source], env=environment, check=True)
        prometheus = conda_package("prometheus", PROMETHEUS) / "bin/prometheus"
        operator, version = "quay.io/prometheus-operator/prometheus", operators.OPERATOR[1]
        state_metrics = "registry.k8s.io/kube-state-metrics/kube-state-metrics"
        self.binaries = {
            f"{operator}-operator:{version}": self.built / "bin/operator",
            f"{operator}-config-reloader:{version}": self.built / "bin/prometheus-config-reloader",
            f"{state_metrics}:{operators.STATE_METRICS[1]}": self.built / "bin/kube-state-metrics",
            f"quay.io/prometheus/prometheus:v{PROMETHEUS}": prometheus,
            "pawl.lab/redis-client:1": client,
        }
        """The only binary of each image."""

    def crds(self) -> list[Object]:
        operator = (f"operator-crds/*_{name}.yaml" for name in _OPERATOR_CRDS)
        return self._read(*operator, _CHAOS_CRDS)

    def objects(self) -> list[Object]:
        """Return upstream's operator and kube-state-metrics, and the objects in objects.yaml."""
        items = self._read("operator/prometheus-operator/*", "kube-state-metrics/[!k]*")
        items += self._read("operator/prometheus/prometheus-*")
        for item in items:
            if item["metadata"]["name"] == "prometheus-operator" and item["kind"] == "Deployment":
                # The binaries are not optimized, and all nodes share the host's CPUs.
                [container] = item["spec"]["template"]["spec"]["containers"]
                del container["resources"]["limits"]
                container["args"] += [f"--config-reloader-{r}-limit=0" for r in ("cpu", "memory")]
        own = Path(__file__).with_name("objects.yaml").read_text()
        return [
            *(item for item in items if item["kind"] != "ServiceMonitor"),
            *yaml.safe_load_all(own.replace("PROMETHEUS_VERSION", PROMETHEUS)),
        ]

    def _read(self, *patterns: str) -> list[Object]:
        paths = (path for each in patterns for path in sorted(self.built.glob(f"manifests/{each}")))
        return [yaml.load(path.read_text(), yaml.CSafeLoader) for path in paths]

    def chaos_controller(self, kubeconfig: Path, directory: Path) -> AbstractContextManager[None]:
        """Run the Chaos Mesh controller on this host. pod-kill needs no daemon."""
        # The controller skips all remaining kinds of experiment after the first disabled one.
        kinds = [crd["spec"]["names"]["singular"] for crd in self._read(_CHAOS_CRDS)]
        controllers = [f"{kind}-{name}" for kind in kinds for name in _CHAOS_CONTROLLERS]
        Authority(directory).issue("tls")
        webhook_port, metrics_port = free_ports(2)
        environment = {
            **{"KUBECONFIG": str(kubeconfig), "CERTS_DIR": str(directory)},
            "ENABLED_CONTROLLERS": ",".join(controllers),
            "ENABLE_LEADER_ELECTION": "false",
            **{"WEBHOOK_HOST": "127.0.0.1", "WEBHOOK_PORT": str(webhook_port)},
            **{"METRICS_HOST": "127.0.0.1", "METRICS_PORT": str(metrics_port)},
        }
        binary = self.built / "bin/chaos-controller-manager"
        return _background([binary], directory / "chaos-mesh.log", environment)


class RunbookCluster(ApplicationCluster):
    """The cluster. Its observers connect to NodePorts of the control plane node.

    `pawl serve` runs on this host, as the only endpoint of the Service in deploy/web-ui.

    Attributes:
        settings: The sections of pawl.yaml for the metric checks and the web UI.
    """

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, directory)
        self.address, network = str(lab.machine("cp-1").address()), lab.spec.network
        self._host, self._url = str(network.gateway), f"http://{self.address}:{PROMETHEUS_PORT}"
        self.settings: dict[str, Any] = {
            "metrics": {"url": self._url},
            "web_ui": {"listen": f"{self._host}:8484", "scrapers": [str(network.hosts)]},
        }

    def install(self, software: Software) -> None:
        """Install everything. Redis and Prometheus start on worker-1, so that both drains move
        them."""
        self.kubectl("-npawl-lab", "delete", "deploy,pdb,svc", "-lapp=backend")
        for reference, binary in software.binaries.items():
            self.publish_image(reference, {f"/bin/{binary.name}": binary}, WORKERS)
        self.apply(software.crds())
        eventually("the CRDs are established", self._are_crds_established)
        self.kubectl("cordon", "worker-2")
        self.kubectl("-npawl-lab", "delete", "pod", "redis-0")
        self.apply([*software.objects(), *self._web_ui_service()])
        self.kubectl("apply", "-f", str(SHIPPED))
        for worker in WORKERS:  # This host has no route to the pods.
            self.ssh(worker, f"iptables -w -t nat -A POSTROUTING -d {self._host} -j MASQUERADE")
        for query in ("kube_pod_info", "apiserver_request_total"):
            self.wait_for_series(query)
        eventually(
            "all clients are connected",
            lambda: len(redis.read_connections(self.address, REDIS_PORT)) >= 2 * CLIENTS,
        )
        self.kubectl("uncordon", "worker-2")

    def _are_crds_established(self) -> bool:
        # `kubectl wait` fails if the conditions of a new CRD are still null.
        return all(
            any((c["type"], c["status"]) == ("Established", "True") for c in conditions or ())
            for conditions in (crd["status"].get("conditions") for crd in self.get("crds"))
        )

    def _web_ui_service(self) -> list[Object]:
        service = next(yaml.safe_load_all((ROOT / "deploy/web-ui/web-ui.yaml").read_text()))
        del service["spec"]["selector"]
        subset = {"addresses": [{"ip": self._host}], "ports": [{"name": "metrics", "port": 8484}]}
        endpoints = {"kind": "Endpoints", "metadata": service["metadata"], "subsets": [subset]}
        namespace = {"kind": "Namespace", "metadata": {"name": service["metadata"]["namespace"]}}
        return [{"apiVersion": "v1", **item} for item in (namespace, service, endpoints)]

    def web_ui(self, config: Path) -> AbstractContextManager[None]:
        """Run `pawl serve`."""
        command = [sys.executable, "-m", "pawl", "serve", str(config)]
        return _background(command, config.with_name("serve.log"), os.environ)

    def prometheus(self, path: str, **parameters: str) -> Any:
        """Return the `data` of a response from Prometheus, or raise OSError."""
        url = f"{self._url}/api/v1/{path}?{urlencode(parameters)}"
        with build_opener(ProxyHandler({})).open(url, timeout=10) as response:
            return json.load(response)["data"]

    def wait_for_series(self, query: str) -> None:
        """Wait until Prometheus responds and the query returns a series."""

        def has_series() -> bool:
            try:
                return bool(self.prometheus("query", query=query)["result"])
            except OSError:
                return False

        eventually(f"Prometheus returns {query}", has_series)


@contextmanager
def _background(
    command: Sequence[str | Path], log: Path, environment: Mapping[str, str]
) -> Iterator[None]:
    with (
        log.open("wb") as output,
        subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            yield
        finally:
            process.kill()

"""Measure the minimum duration of each step type, as a baseline for pawl's overhead.

Each operation runs on an upgraded lab in a tight loop, as fast as possible without failing a
request. The stops, starts, drains and boots are the same as pawl's, but there is no plan, fencing,
journal or verification. Where an operation can run three times, the median is used.
"""

import http.client
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from lab.artifacts import FETCH
from lab.labs import LAB_COMMAND
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.machines import HostConfig

Command = Callable[[HostConfig, str], list[str]]
POLL_SECONDS = 0.02
BACKING_SERVICES = "app=redis"
"""Label selector for the pods that other pods depend on."""
WORKLOAD_TEMPLATE = (
    "go-template={{range .items}}-n {{.metadata.namespace}} {{.kind}}/{{.metadata.name}}\n{{end}}"
)
PORTS = {"kube-controller-manager": 10257, "kube-scheduler": 10259}


def timed(action: Callable[[], object]) -> float:
    started_at = time.monotonic()
    action()
    return time.monotonic() - started_at


def shell(command: Command, host: HostConfig, line: str) -> str:
    result = subprocess.run(command(host, line), check=True, text=True, stdout=subprocess.PIPE)
    return result.stdout


class StepBaseline:
    """Times each type of step on a lab, without pawl."""

    def __init__(self, config: Config, kubernetes: str, command: Command, lab: str) -> None:
        self.config, self.kubernetes, self.command, self.lab = config, kubernetes, command, lab
        self.etcd = config.with_role("etcd")
        self.control = config.with_role("control-plane")

    def wait_until_ready(self, host: HostConfig, port: int, path: str) -> None:
        """Wait until the component returns HTTP 200 at its own address."""
        context = current_context(Path(self.config.api.kubeconfig)).tls()
        self.wait_for_200(host, port, path, context)

    @staticmethod
    def wait_for_200(host: HostConfig, port: int, path: str, context: ssl.SSLContext) -> None:
        while True:
            connection = http.client.HTTPSConnection(host.address, port, context=context, timeout=2)
            try:
                connection.request("GET", path)
                if connection.getresponse().status == 200:
                    return
            except OSError, http.client.HTTPException:
                pass
            finally:
                connection.close()
            time.sleep(POLL_SECONDS)

    def haproxy_command(self, line: str) -> str:
        balancer = self.config.load_balancer
        assert balancer is not None
        [host] = (h for h in self.config.hosts if h.name == balancer.host)
        return shell(self.command, host, f"echo '{line}' | socat - {balancer.socket}")

    def restart_etcd(self, host: HostConfig) -> None:
        shell(self.command, host, "systemctl stop etcd; systemctl start etcd")
        e = self.config.etcd
        assert e is not None
        context = etcd_context(Path(e.ca), Path(e.cert), Path(e.key))
        self.wait_for_200(host, e.client_port, "/health", context)

    def restart_api_server(self, host: HostConfig) -> None:
        backend = self.config.load_balancer.backend if self.config.load_balancer else ""
        self.haproxy_command(f"set server {backend}/{host.name} state drain")
        time.sleep(1.0)
        shell(self.command, host, "systemctl stop kube-apiserver; systemctl start kube-apiserver")
        self.wait_until_ready(host, self.config.api.port, "/readyz")
        self.haproxy_command(f"set server {backend}/{host.name} state ready")

    def restart_controller(self, host: HostConfig, component: str) -> None:
        shell(self.command, host, f"systemctl stop {component}; systemctl start {component}")
        self.wait_until_ready(host, PORTS[component], "/healthz")

    def stage(self, host: HostConfig, component: str) -> None:
        """Measure the time to copy a component's binaries to the host and checksum them."""
        directory = f"{self.config.layout.root}/{component}"
        with tempfile.NamedTemporaryFile() as file:
            read = self.command(host, f"cat {directory}/current/*")
            subprocess.run(read, check=True, stdout=file)
            file.seek(0)
            target = f"{directory}/.baseline"
            line = f"cat > {target} && sha256sum {target} && rm {target}"
            started_at = time.monotonic()
            subprocess.run(
                self.command(host, line), check=True, stdin=file, stdout=subprocess.DEVNULL
            )
            self.staging_seconds.append(time.monotonic() - started_at)

    def measure(self) -> dict[str, float]:
        self.staging_seconds: list[float] = []
        seconds: dict[str, float] = {}
        self.stage(self.etcd[0], "etcd")
        for component in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
            self.stage(self.control[0], component)
        seconds["stage-binaries"] = statistics.mean(self.staging_seconds)
        seconds["upgrade-etcd-member"] = self.median(
            [partial(self.restart_etcd, h) for h in self.etcd]
        )
        api_server_seconds = self.median(
            [partial(self.restart_api_server, h) for h in self.control]
        )
        seconds["upgrade-api-server"] = seconds["finalize-api-server"] = api_server_seconds
        seconds["upgrade-controller"] = self.median(
            [partial(self.restart_controller, h, c) for h in self.control for c in PORTS]
        )
        seconds["replace-machine"] = self.time_node_replacement()
        seconds["backup-etcd"] = self.time_backup()
        return seconds

    def time_backup(self) -> float:
        host = self.etcd[0]
        root = f"{self.config.layout.root}/etcd/current"
        pki = "/etc/etcd/pki"
        member = f"--cacert={pki}/ca.crt --cert={pki}/member.crt --key={pki}/member.key"
        line = (
            f"set -e; d=$(mktemp -d); cd $d; {root}/etcdctl --endpoints=https://127.0.0.1:2379 "
            f"{member} snapshot save s.db >/dev/null 2>&1; {root}/etcdutl snapshot restore s.db "
            "--data-dir restored >/dev/null 2>&1; cd /; rm -rf $d"
        )
        return timed(lambda: shell(self.command, host, line))

    def time_node_replacement(self) -> float:
        """Return the seconds to add a Ready node, and to drain and remove an old node."""
        with tempfile.TemporaryDirectory() as directory:
            pawl = (sys.executable, "-m", "pawl")
            run = subprocess.run
            fetch = (*pawl, *FETCH, "kubectl", self.kubernetes, "--into", directory)
            run(fetch, check=True, capture_output=True)
            kubectl = (f"{directory}/kubectl", f"--kubeconfig={self.config.api.kubeconfig}")
            name, lab = "worker-baseline", ("--name", self.lab)
            image = ("--role", "worker", "--kubernetes", self.kubernetes)
            quiet: Any = {"check": True, "text": True, "capture_output": True}

            def add() -> None:
                run((*LAB_COMMAND, "machine", "add", name, *image, *lab), check=True)
                wait = ("wait", "--for=condition=Ready", f"node/{name}", "--timeout=5s")
                while run((*kubectl, *wait), capture_output=True).returncode:
                    time.sleep(0.1)
                # Services are reachable once kube-proxy has found its node.
                list_sockets = ("--", "ss", "-Hltn", "sport", "=", ":10256")
                while not run(
                    (*LAB_COMMAND, "ssh", *lab, name, *list_sockets), **quiet
                ).stdout.strip():
                    time.sleep(0.1)

            def retire() -> None:
                """Drain and remove a node, moving backing services first, with no soak time."""
                nodes = run((*kubectl, "get", "nodes", "-o", "name"), **quiet)
                old = next(n for n in nodes.stdout.split() if name not in n).split("/")[1]
                drain = (*kubectl, "drain", old, "--ignore-daemonsets", "--delete-emptydir-data")
                for pods in (("--pod-selector", BACKING_SERVICES), ()):
                    run((*drain, "--timeout=120s", *pods), **quiet)
                    selector = (
                        "-A",
                        *(("-l", BACKING_SERVICES) if pods else ()),
                        "-o",
                        WORKLOAD_TEMPLATE,
                    )
                    workloads = run(
                        (*kubectl, "get", "deployments,statefulsets", *selector), **quiet
                    )
                    for workload in workloads.stdout.splitlines():
                        run(
                            (*kubectl, "rollout", "status", *workload.split(), "--timeout=60s"),
                            **quiet,
                        )
                run((*kubectl, "delete", "node", old), **quiet)
                run((*LAB_COMMAND, "machine", "remove", old, *lab), check=True)

            return timed(add) + timed(retire)

    @staticmethod
    def median(actions: list[Callable[[], object]]) -> float:
        return statistics.median(timed(a) for a in actions)


def measure(config: Config, kubernetes: str, command: Command, lab: str) -> dict[str, float]:
    """Return the baseline seconds by step type, omitting steps that only read, wait or decide."""
    return StepBaseline(config, kubernetes, command, lab).measure()

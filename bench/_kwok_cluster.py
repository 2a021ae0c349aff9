"""A real control plane whose kubelets are KWOK, and a watcher of its PodDisruptionBudgets (PDBs).

Nothing in this module uses pawl's Kubernetes client.
"""

import copy
import json
import os
import ssl
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx2
import yaml

from lab.sources import kwok
from support.binaries import binaries
from support.kube_apiserver import Api, api_server

REPLICAS, ZONES, NAMESPACES = 10, 3, 20
START_SECONDS, SLOW_START_SECONDS, STOP_SECONDS = 20, 60, 5
SLOW_ONE_IN = 20
CLIENT_LIMITS = ("--kube-api-qps=100", "--kube-api-burst=100")
"""The default of 20 requests per second would make the controllers the only limit."""
LEASE_SECONDS, GO_GC_PERCENT = 200, 400
"""With the defaults (40 and 100), the Leases of 1,000 nodes and the garbage collectors of the Go
programs use most of a two-core host. pawl does not read these Leases."""
Json = dict[str, Any]


@contextmanager
def control_plane(directory: Path, version: str) -> Iterator[Api]:
    """Run etcd, the API server, the controller manager, the scheduler and KWOK."""
    built = kwok.ensure()
    os.environ["GOGC"] = str(GO_GC_PERCENT)
    (directory / "stages.yaml").write_text(yaml.safe_dump_all(_stages(built / "stages")))
    manager, scheduler = (
        binaries(name, version, directory / "bin") / name
        for name in ("kube-controller-manager", "kube-scheduler")
    )
    single = ("--leader-elect=false", "--secure-port=0", *CLIENT_LIMITS)
    commands = {
        # One KWOK process renews all Leases, so its delays on a busy host affect every node.
        manager: (*single, "--node-monitor-grace-period=5m"),
        scheduler: single,
        built / "kwok": (
            *(
                "--manage-all-nodes",
                f"--node-lease-duration-seconds={LEASE_SECONDS}",
                "--cidr=10.0.0.0/8",
            ),
            f"--config={directory}/stages.yaml",
        ),
    }
    with api_server(directory, version=version) as api, ExitStack() as stack:
        for binary, flags in commands.items():
            log = stack.enter_context((directory / f"{binary.name}.log").open("wb"))
            command = [str(binary), f"--kubeconfig={api.kubeconfig}", *flags]
            if binary.name == "kwok":  # If it falls behind, it processes all pods again and again.
                command = ["nice", "-n", "-10", *command]
            process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(process.kill)
        yield api


def _stages(defaults: Path) -> list[Json]:
    """Return KWOK's default stages, with the start and stop times of this benchmark's pods."""
    node, heartbeat, ready, delete = (
        yaml.safe_load((defaults / f"{name}.yaml").read_text())
        for name in (
            "node/fast/node-initialize",
            "node/heartbeat-with-lease/node-heartbeat-with-lease",
            "pod/fast/pod-ready",
            "pod/fast/pod-delete",
        )
    )
    # A kubelet sets the start time when the pod is scheduled, not when it becomes Ready.
    scheduled = "startTime: {{ (index .status.conditions 0).lastTransitionTime | Quote }}"
    status = ready["spec"]["next"]["statusTemplate"]
    ready["spec"]["next"]["statusTemplate"] = status[: status.index("startTime:")] + scheduled
    slow = copy.deepcopy(ready)
    slow["metadata"]["name"] = "pod-ready-slowly"
    ready["spec"]["weight"], slow["spec"]["weight"] = SLOW_ONE_IN - 1, 1
    delays = (ready, START_SECONDS), (slow, SLOW_START_SECONDS), (delete, STOP_SECONDS)
    for stage, seconds in delays:
        stage["spec"]["delay"] = {"durationMilliseconds": 1000 * seconds}
    return [node, heartbeat, ready, slow, delete]


def connect(api: Api) -> httpx2.Client:
    """Return an administrator's client, which raises an exception for each error response."""
    context = ssl.create_default_context(cafile=api.authority.ca)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(api.crt.with_name("admin.crt"), api.crt.with_name("admin.key"))
    hooks = {"response": [httpx2.Response.raise_for_status]}
    return httpx2.Client(
        base_url=api.url, verify=context, trust_env=False, timeout=None, event_hooks=hooks
    )


def create_nodes(client: httpx2.Client, addresses: dict[str, str], version: str) -> None:
    """Create a Node for each name and address, with as many images as a typical node lists."""
    images = [
        {"names": [f"registry.example/base-{n}@sha256:{n:064x}", f"registry.example/base-{n}:1"]}
        for n in range(30)
    ]
    resources = {"cpu": "8", "memory": "32Gi", "pods": "110"}
    for number, (name, address) in enumerate(addresses.items()):
        zone = f"zone-{number % ZONES}"
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        status = {
            "nodeInfo": {"kubeletVersion": f"v{version}"},
            "addresses": [{"type": "InternalIP", "address": address}],
            "allocatable": resources,
            "capacity": resources,
            "images": images,
        }
        metadata = {"name": name, "labels": labels}
        client.post("/api/v1/nodes", json={"metadata": metadata, "status": status})


def create_workloads(client: httpx2.Client, apps: Sequence[str]) -> None:
    """Create a Deployment for each name, with a PDB that allows one unavailable pod."""
    for number in range(NAMESPACES):
        client.post("/api/v1/namespaces", json={"metadata": {"name": f"team-{number}"}})
    for number, app in enumerate(apps):
        namespace, labels = f"namespaces/team-{number % NAMESPACES}", {"app": app}
        container = {
            "name": "main",
            "image": f"registry.example/{app}:1",
            "env": [{"name": f"SETTING_{n}", "value": f"value-{n}"} for n in range(12)],
            "resources": {"requests": {"cpu": "200m", "memory": "256Mi"}},
        }
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        specs: dict[str, Json] = {
            f"apps/v1/{namespace}/deployments": {"replicas": REPLICAS, "template": template},
            f"policy/v1/{namespace}/poddisruptionbudgets": {"maxUnavailable": 1},
        }
        for path, spec in specs.items():
            spec["selector"] = {"matchLabels": labels}
            client.post(f"/apis/{path}", json={"metadata": {"name": app}, "spec": spec})


def report_kubelet(client: httpx2.Client, node: str, version: str) -> None:
    """Update a Node's status as a restarted kubelet does."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    status = {
        "nodeInfo": {"kubeletVersion": f"v{version}"},
        "conditions": [{"type": "Ready", "lastHeartbeatTime": now}],
    }
    headers = {"Content-Type": "application/strategic-merge-patch+json"}
    client.patch(f"/api/v1/nodes/{node}/status", json={"status": status}, headers=headers)


class BudgetWatcher:
    """Counts the serving pods of each Deployment: those that are Ready and not terminating.

    Attributes:
        violations: The name of each pod whose change left fewer serving pods than its PDB needs.
        created: The number of pods that were created.
    """

    def __init__(self, client: httpx2.Client) -> None:
        self._client = client
        self._serving: dict[str, set[str]] = defaultdict(set)
        self._version = client.get("/api/v1/pods").json()["metadata"]["resourceVersion"]
        self.violations: list[str] = []
        self.created = 0

    def serving(self) -> int:
        return sum(map(len, list(self._serving.values())))

    def watch(self) -> None:
        """Process all pod events until the API server stops. Fail if any event is lost."""
        while True:
            query = {"watch": "1", "resourceVersion": self._version}
            with self._client.stream("GET", "/api/v1/pods", params=query) as response:
                for line in response.iter_lines():
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        raise RuntimeError(f"the watch of the pods failed: {event['object']}")
                    self._record(event["type"], event["object"])

    def _record(self, kind: str, pod: Json) -> None:
        metadata, conditions = pod["metadata"], pod["status"].get("conditions", ())
        self._version = metadata["resourceVersion"]
        self.created += kind == "ADDED"
        serving, name = self._serving[metadata["labels"]["app"]], metadata["name"]
        is_ready = any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
        if is_ready and kind != "DELETED" and "deletionTimestamp" not in metadata:
            serving.add(name)
        elif name in serving:
            serving.remove(name)
            if len(serving) < REPLICAS - 1:
                self.violations.append(name)

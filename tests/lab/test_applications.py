"""Applications on a real kubeadm cluster, as seen by a client that shares no code with pawl."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import pytest

from lab.kubeadm.releases import PAUSE
from support.binaries import binaries
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster, eventually
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker
from support.lab.pawl_process import PawlRun
from support.versions import OLD

WORKERS = ("worker-1", "worker-2")
NODE_PORTS = {"store": 30090, "single": 30091, "pair": 30092}
SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: %s}
spec: {type: NodePort, selector: {app: %s}, ports: [{port: 8080, nodePort: %d}]}
"""
VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: NODE}
spec:
  storageClassName: local
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  local: {path: /srv/store}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]
"""
WORKLOADS = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  replicas: 2
  serviceName: store
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: store}}
  template:
    metadata: {labels: {app: store}}
    spec:
      containers:
      - name: store
        image: pawl.lab/web:1
        volumeMounts: [{name: data, mountPath: /data}]
        env: [{name: DRAIN, value: 10s}]
        readinessProbe:
          {httpGet: {path: /readyz, port: 8080}, initialDelaySeconds: 30, periodSeconds: 1}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      storageClassName: local
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: single}
spec:
  selector: {matchLabels: {app: single}}
  template:
    metadata: {labels: {app: single}}
    spec:
      containers:
      - name: single
        image: pawl.lab/web:1
        env: [{name: DRAIN, value: 10s}]
        readinessProbe:
          {httpGet: {path: /readyz, port: 8080}, initialDelaySeconds: 3, periodSeconds: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pair}
spec:
  replicas: 2
  selector: {matchLabels: {app: pair}}
  template:
    metadata: {labels: {app: pair}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: pair}}}
      containers:
      - name: pair
        image: pawl.lab/web:1
        env: [{name: DRAIN, value: 10s}]
        readinessProbe:
          {httpGet: {path: /readyz, port: 8080}, initialDelaySeconds: 3, periodSeconds: 1}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: single}
spec: {minAvailable: 1, selector: {matchLabels: {app: single}}}
"""
"""A terminating pod serves for another 10 s, so that kube-proxy has time to remove it."""
UNPUBLISHED_IMAGE = "127.0.0.1:1/database"
"""An image without a registry."""
DATABASE = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database, namespace: kube-system}
spec:
  serviceName: database
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 999, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: database
        image: %s
        imagePullPolicy: IfNotPresent
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
"""
CNI = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: cni, namespace: default}
spec:
  selector: {matchLabels: {app: cni}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  template:
    metadata: {labels: {app: cni}}
    spec:
      hostNetwork: true
      containers: [{name: cni, image: "pawl.lab/cni:%s"}]
      initContainers:
      - name: configure
        image: registry.k8s.io/kube-proxy:v%s
        command: [iptables, -w, -t, mangle, -P, FORWARD, %s]
        securityContext: {privileged: true}
"""
CNI_RELEASES = {"1.0.0": CNI % ("1.0.0", OLD, "ACCEPT"), "2.0.0": CNI % ("2.0.0", OLD, "DROP")}
"""A network add-on whose second release drops forwarded packets. The kubelet's probes are not
forwarded, so all pods stay Ready."""


def kubectl(cluster: Cluster, *words: str) -> str:
    return cluster.ssh("cp-1", *KUBECTL, *words)


def pods(cluster: Cluster) -> list[Any]:
    return list(json.loads(kubectl(cluster, "get", "pods", "-o", "json"))["items"])


def are_pods_ready(cluster: Cluster) -> bool:
    """Return whether the seven pods of `store`, `single`, `pair` and `cni` are Ready."""
    statuses = (s for pod in pods(cluster) for s in pod["status"].get("containerStatuses", ()))
    return [status["ready"] for status in statuses] == [True] * 7


def request(cluster: Cluster, application: str) -> str:
    """Send one request through the control plane node, and return "200" or the error."""
    address = str(cluster.lab.machine("cp-1").address())
    try:
        with closing(HTTPConnection(address, NODE_PORTS[application], timeout=5)) as connection:
            connection.request("GET", "/")
            return str(connection.getresponse().status)
    except (OSError, HTTPException) as error:
        return f"{time.strftime('%X')} {error!r}"


def forget_unanswered_connections(cluster: Cluster) -> None:
    """Delete the conntrack entries of earlier requests that timed out.

    Such an entry lasts 120 s (nf_conntrack_tcp_timeout_syn_sent). A request that happens to use
    the same source port goes to the same pod, even if that pod no longer exists.
    """
    unanswered = ("--proto", "tcp", "--state", "SYN_SENT", "--dst-nat")
    if cluster.ssh("cp-1", "conntrack", "--dump", *unanswered):
        cluster.ssh("cp-1", "conntrack", "--delete", *unanswered)


@contextmanager
def client(cluster: Cluster, application: str) -> Iterator[set[str]]:
    """Send five requests per second without retries, and collect the distinct results."""
    results: set[str] = set()
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(0.2):
            results.add(request(cluster, application))

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield results
    finally:
        stop.set()
        thread.join()


@pytest.fixture(scope="module")
def shared_cluster(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    lab = lab_maker("apps", layout="kubeadm", kubernetes=OLD, workers=2)
    cluster = Cluster(lab, tmp_path_factory.mktemp("apps"))
    # Moving the sample workloads would give `store` the time to start.
    kubectl(cluster, "-n", "pawl-lab", "delete", "deploy,sts,pdb,svc", "--all")
    level = "pod-security.kubernetes.io/enforce=restricted"
    kubectl(cluster, "label", "namespace", "kube-system", level)
    for worker in WORKERS:
        cluster.ssh(worker, "mkdir", "-p", "/srv/store")
        images = (f"registry.k8s.io/pause:{PAUSE}", *(f"pawl.lab/cni:{v}" for v in CNI_RELEASES))
        cluster.ssh(worker, "ctr", "-n", "k8s.io", "images", "tag", "--force", *images)
    return cluster


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    """Return the cluster with a working network and applications, even after a failed test."""
    cluster = shared_cluster
    documents = [VOLUME.replace("NODE", worker) for worker in WORKERS]
    documents += [SERVICE % (name, name, port) for name, port in NODE_PORTS.items()]
    documents += [WORKLOADS, CNI_RELEASES["1.0.0"]]
    cluster.write("cp-1", "/root/applications.yaml", "---".join(documents))
    kubectl(cluster, "apply", "-f", "/root/applications.yaml")
    kubectl(cluster, "uncordon", *WORKERS)
    eventually("all pods are Ready", lambda: are_pods_ready(cluster))
    eventually("all respond", lambda: {request(cluster, name) for name in NODE_PORTS} == {"200"})
    forget_unanswered_connections(cluster)
    return cluster


def test_add_on_that_breaks_the_pod_network_pauses_the_run_and_is_rolled_back(
    cluster: Cluster, tmp_path: Path
) -> None:
    for version, manifest in CNI_RELEASES.items():
        (tmp_path / f"cni-{version}.yaml").write_text(manifest)
    binary = binaries("kubectl", OLD, tmp_path / "bin") / "kubectl"
    add_on = {
        "workload": "default/DaemonSet/cni",
        "version": "2.0.0",
        "install": [str(binary), "apply", "-f", "cni-{version}.yaml"],
        "dry_run": ["--dry-run=server"],
    }
    pawl = initialized_pawl(cluster.lab, tmp_path, add_ons=[add_on])
    pawl.plan("--to", OLD, "--etcd", "keep")

    run = PawlRun(pawl, "--no-probe")
    assert run.until(lambda e: e["event"] == "run-ended")["outcome"] == "paused", run.diagnostics()
    assert run.finish() != 0
    assert "pod-to-pod traffic across nodes fails on" in run.why()
    assert "A rollback is available" in run.why()
    assert are_pods_ready(cluster)
    assert request(cluster, "store") != "200"
    leftovers = ("get", "pods,services", "-A", "-l", "pawl.dev/network-check", "-o", "name")
    eventually("the test pods are gone", lambda: kubectl(cluster, *leftovers) == "")

    pawl("rollback", "--yes", "--no-probe")
    assert {request(cluster, name) for name in NODE_PORTS} == {"200"}


def nodes_of_pair(cluster: Cluster) -> set[str]:
    replicas = [pod for pod in pods(cluster) if pod["metadata"]["labels"].get("app") == "pair"]
    live = [pod for pod in replicas if "deletionTimestamp" not in pod["metadata"]]
    return {pod["spec"]["nodeName"] for pod in live}


def test_slow_stateful_set_and_single_replica_keep_serving_while_all_workers_are_drained(
    cluster: Cluster, tmp_path: Path
) -> None:
    hook = {"name": "noop", "when": "after_drain", "run_on": "host", "command": ["true"]}
    pawl = initialized_pawl(cluster.lab, tmp_path, hooks=[hook])
    pawl.plan_maintenance("--hook", "noop", "--pool", "default")
    before = {pod["metadata"]["uid"] for pod in pods(cluster)}
    spread_before = nodes_of_pair(cluster)

    with (
        client(cluster, "store") as store,
        client(cluster, "single") as single,
        client(cluster, "pair") as pair,
    ):
        run = PawlRun(pawl)
        run.assert_completes()

    effects = [
        f"{time.strftime('%X', time.localtime(event['at']))} {event['effect']} {event['target']}"
        for event in run.seen
        if event["event"] == "effect-done"
    ]
    assert store == single == pair == {"200"}, f"{store=}, {single=}, {pair=}, {effects=}"
    report = pawl("report", ok=(0, 1))
    has_lost_spread = len(nodes_of_pair(cluster)) < len(spread_before)
    assert ("Spread the replicas of default/Deployment/pair" in report) is has_lost_spread, effects
    kept = [pod["metadata"] for pod in pods(cluster) if pod["metadata"]["uid"] in before]
    assert {metadata["labels"]["app"] for metadata in kept} == {"cni"}
    assert set(WORKERS) <= set(run.done("test-network"))
    assert "Not checked on" not in report


def test_only_pod_is_not_evicted_until_its_destination_has_its_image(
    cluster: Cluster, tmp_path: Path
) -> None:
    def provide_image(worker: str) -> None:
        names = (f"registry.k8s.io/pause:{PAUSE}", f"{UNPUBLISHED_IMAGE}:latest")
        cluster.ssh(worker, "ctr", "-n", "k8s.io", "images", "tag", "--force", *names)

    def ready_on(worker: str) -> bool:
        fields = "jsonpath={..nodeName},{..containerStatuses[0].ready}"
        found = kubectl(cluster, "get", "pods", "-A", "-l", "app=database", "-o", fields)
        return found.strip() == f"{worker},true"

    provide_image("worker-1")
    kubectl(cluster, "cordon", "worker-2")
    cluster.write("cp-1", "/root/database.yaml", DATABASE % UNPUBLISHED_IMAGE)
    kubectl(cluster, "apply", "-f", "/root/database.yaml")
    eventually("the database is Ready", lambda: ready_on("worker-1"))
    kubectl(cluster, "uncordon", "worker-2")
    hook = {"name": "noop", "when": "after_drain", "run_on": "host", "command": ["true"]}
    pawl = initialized_pawl(cluster.lab, tmp_path, hooks=[hook])
    pawl.plan_maintenance("--hook", "noop", "--node", "worker-1")

    run = PawlRun(pawl, "--no-probe")
    assert run.until(lambda e: e["event"] == "run-ended")["outcome"] == "paused", run.diagnostics()
    assert run.finish() != 0
    assert "worker-2 cannot start a copy of it: container database" in run.why()
    assert UNPUBLISHED_IMAGE in run.why()
    assert ready_on("worker-1")
    assert not run.done("evict")

    provide_image("worker-2")
    run = PawlRun(pawl, "--no-probe")
    assert run.finish() == 0, run.diagnostics()
    assert ready_on("worker-2")
    assert kubectl(cluster, "get", "pods", "-A", "-l", "pawl.dev/image-check", "-o", "name") == ""
    events = kubectl(cluster, "-n", "kube-system", "get", "events").splitlines()
    reasons = {line.split()[2] for line in events if "pod/pawl-image-check-" in line}
    assert reasons & {"Pulled", "Started"} == {"Pulled"}

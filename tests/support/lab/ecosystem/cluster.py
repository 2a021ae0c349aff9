"""Installs the third-party software and the applications in a kubeadm lab with two workers."""

import json
import secrets
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

import yaml

from lab.cluster import Lab
from lab.kubeadm import mirror, registry
from lab.shell import run
from support.binaries import binaries
from support.lab.ecosystem import clients, images, workloads
from support.lab.ecosystem.workloads import Object
from support.lab.fault_injection import Cluster, eventually
from support.versions import OLD

WORKERS = ("worker-1", "worker-2")
NODES = ("cp-1", *WORKERS)
START_SECONDS = 600
VXLAN_MTU = 1450


class ApplicationCluster(Cluster):
    """A kubeadm lab in which a test installs its own images and manifests."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, directory)
        self._kubectl = binaries("kubectl", OLD, directory / "bin") / "kubectl"

    def kubectl(self, *words: str, stdin: str | None = None) -> str:
        command = [str(self._kubectl), f"--kubeconfig={self.lab.dir.kubeconfig}", *words]
        return run(command, stdin=stdin, timeout=START_SECONDS)

    def get(self, kinds: str, *options: str) -> list[Object]:
        return list(json.loads(self.kubectl("get", kinds, "-A", "-ojson", *options))["items"])

    def apply(self, objects: list[Object], *options: str) -> None:
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.kubectl("apply", "--server-side", "--force-conflicts", "-f-", *options, stdin=text)

    def publish_image(self, reference: str, files: images.Files, nodes: Iterable[str]) -> None:
        """Serve an image from the lab's mirror, and make the nodes pull it from there."""
        root = Path(f"/proc/{self.lab.machine('mirror').leader()}/root", mirror.IMAGES)
        hosts = f'[host."http://{self.lab.spec.network.mirror}"]\n'
        host, _, image = reference.partition("/")
        registry.publish(root, image, files)
        for node in nodes:
            self.write(node, f"/etc/containerd/certs.d/{host}/hosts.toml", hosts)


class Ecosystem(ApplicationCluster):
    """The cluster and its clients, which connect to NodePorts of the control plane node."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, directory)
        address = lab.machine("cp-1").address()
        self.database = clients.Database(address)
        self.requests: dict[str, clients.Request] = {"db/Cluster/pg": self.database.write}
        """One request for each application, by "namespace/Kind/name"."""
        for name, workload in workloads.HTTP_WORKLOADS.items():
            self.requests[workload] = partial(clients.http_get, address, f"/{name}")

    def install(self, software: Path) -> None:
        """Install everything from `software`, the result of `lab.sources.ecosystem.ensure`."""
        self.kubectl("-n", "pawl-lab", "delete", "deploy,sts,pdb,svc", "--all")
        manifests = self._read_manifests(software / "manifests")
        postgres = f"pawl.lab/postgresql:{images.postgres_major()}"
        references = {c["image"] for objects in manifests.values() for c in _containers(objects)}
        self._publish_images(software / "bin", {postgres, *references})
        self._remove_static_routes()
        for worker in WORKERS:
            self.ssh(worker, "mkdir", "-p", "/srv/pg", "/srv/store")
            self.apply([workloads.local_volume(name, worker) for name in ("pg", "store")])
        for name in ("shop", "db", "ingress", "argocd"):
            self.apply([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}])
        for namespace, objects in manifests.items():
            self.apply(objects, f"--namespace={namespace}")
        self.apply(workloads.shop())
        self._wait_for_pods()
        self.apply([*workloads.database(postgres), *workloads.argocd_application()])
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        """Wait until every controller reports a healthy state and every application responds."""
        for namespace, name, condition in (
            ("db", "cluster/pg", "jsonpath={.status.readyInstances}=2"),
            ("db", "cluster/pg", "condition=Ready"),
            ("argocd", "application/gitops", "jsonpath={.status.sync.status}=Synced"),
            ("shop", "hpa/web", "condition=ScalingActive"),
        ):
            self.kubectl("wait", "-n", namespace, name, f"--for={condition}", "--timeout=-1s")
        self._wait_for_pods()
        for name, request in self.requests.items():
            eventually(f"{name} responds", partial(clients.succeeds, request))

    def _wait_for_pods(self) -> None:
        for workload in self.get("daemonsets,deployments,statefulsets"):
            name = f"{workload['kind']}/{workload['metadata']['name']}"
            self.kubectl("rollout", "status", "-n", workload["metadata"]["namespace"], name)

    def _read_manifests(self, directory: Path) -> dict[str, list[Object]]:
        """Return the upstream manifests by namespace, adapted to the lab."""
        pods = str(self.lab.spec.network.pods)
        texts = {
            "kube-flannel": (directory / "flannel").read_text().replace("10.244.0.0/16", pods),
            "cnpg-system": (directory / "cloudnative-pg").read_text(),
            "argocd": (directory / "argocd").read_text(),
            "ingress": Path(__file__).with_name("traefik.yaml").read_text(),
            "kube-system": self.kubectl(
                "kustomize", f"{directory}/metrics-server/overlays/release"
            ),
        }
        return {
            namespace: [
                _adapt(item)
                for item in yaml.load_all(text, yaml.CSafeLoader)
                if item and "applicationset" not in item["metadata"]["name"]
            ]
            for namespace, text in texts.items()
        }

    def _publish_images(self, built: Path, references: set[str]) -> None:
        """Serve the images from the lab's mirror, under their upstream names."""
        gitops = yaml.safe_dump_all(workloads.web_server("gitops", 1))
        contents = images.contents(built, self._directory / "images", gitops)
        for reference in references:
            name = reference.partition(":")[0].rpartition("/")[2]
            self.publish_image(reference, contents[name], NODES)

    def _remove_static_routes(self) -> None:
        """Leave all pod traffic between nodes to flannel's VXLAN overlay.

        The nodes keep calling the bridge CNI plugin directly. flannel's own CNI plugin only passes
        the node's subnet and the MTU to that plugin.
        """
        network, path = self.lab.spec.network, "/etc/cni/net.d/10-lab.conflist"
        for node in (m for m in self.lab.dir.machines() if m.name in NODES):
            patch = {"spec": {"podCIDR": str(network.node_pods(node.role, node.slot))}}
            self.kubectl("patch", "node", node.name, "--patch", json.dumps(patch))
            self.ssh(node.name, "ip", "route", "flush", "root", str(network.pods), "dev", "eth0")
            cni = json.loads(self.ssh(node.name, "cat", path))
            cni["plugins"][0]["mtu"] = VXLAN_MTU
            self.write(node.name, path, json.dumps(cni))


def _containers(objects: list[Object]) -> Iterator[Object]:
    for item in objects:
        if item["apiVersion"] == "apps/v1":
            yield from item["spec"]["template"]["spec"]["containers"]


def _adapt(item: Object) -> Object:
    name = item["metadata"]["name"]
    if name == "argocd-cm":  # With this default of Argo CD 2, pods have the tracking label too.
        item["data"]["application.resourceTrackingMethod"] = "label"
    if name == "argocd-secret":  # The core installation has no API server to generate this key.
        item["stringData"] = {"server.secretkey": secrets.token_hex()}
    for container in _containers([item]):
        # The binaries are not optimized, and all nodes share the host's CPUs.
        container.setdefault("resources", {"requests": {"cpu": "50m"}}).pop("limits", None)
        for probe in container.keys() & {"startupProbe", "readinessProbe", "livenessProbe"}:
            container[probe]["timeoutSeconds"] = 5
        if name.startswith("argocd-"):  # The official image sets this user.
            container["securityContext"]["runAsUser"] = 999
        if name == "metrics-server":
            container["args"].append("--kubelet-insecure-tls")
        if name in ("kube-flannel-ds", "argocd-repo-server"):
            del item["spec"]["template"]["spec"]["initContainers"]  # They install unused plugins.
    return item

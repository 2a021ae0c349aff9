"""A host on which the real kubeadm runs through sshd, against a real API server."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.paths import namespaced_path
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kubeadm.port import LiveKubeadm
from pawl.core.model.actions import AnyAction, SyncKubeadmConfig, UpgradeAddOns
from pawl.core.model.binaries import Binaries
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import ArtifactError
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ArtifactFile
from pawl.core.ports.hosts import HostRelease
from support.binaries import binaries
from support.kube_apiserver import Api
from support.sshd import sshd

Json = dict[str, Any]
HOST = "admin"
"""kubeadm takes the node name from the client certificate in kubelet.conf."""
CORE = "/api/v1/namespaces/kube-system"
SOCKET = {"kubeadm.alpha.kubernetes.io/cri-socket": "unix:///run/crio/crio.sock"}
ENDPOINT = {"kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint": "198.18.0.11:8443"}
KUBELET = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: {}\n"
NODE_LABELS = {
    "kubernetes.io/hostname": HOST,
    "node-role.kubernetes.io/control-plane": "",
    "node.kubernetes.io/exclude-from-external-load-balancers": "",
}
ISOLATE = """\
set -e
mkdir -p "$1/etc/kubernetes" "$1/lib/kubelet"
cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/alternatives /etc/ld.so.cache "$1/etc"
sed "s,ca.crt,${2%/*}/&," "$2" | tee "$1/etc/kubernetes/admin.conf" \
    >"$1/etc/kubernetes/kubelet.conf"
mount --bind "$1/etc" /etc
mount --bind "$1/lib" /var/lib
"""
"""Gives sshd's mount namespace its own /etc/kubernetes and /var/lib/kubelet."""
_INIT = """\
set -e
cat >"$2"
"$1" init phase upload-config all --config "$2"
"$1" init phase bootstrap-token --config "$2"
"$1" init phase addon all --config "$2"
"""
_KINDS = (
    "Deployment",
    "DaemonSet",
    "Service",
    "ServiceAccount",
    "ConfigMap",
    "Role",
    "RoleBinding",
)


def path_of(subject: str) -> str:
    *namespace, kind, name = subject.split("/")
    return f"{namespaced_path(namespace[0], kind) if namespace else PATHS[kind]}/{name}"


def upgrade_steps(*versions: str, host: str = HOST) -> list[AnyAction]:
    """Return the actions that upgrade kubeadm's objects to each of these versions in turn."""
    old: Json = dict.fromkeys(KUBEADM_ADD_ONS, ())
    return [
        action
        for version in versions
        for action in (
            SyncKubeadmConfig(host=host, target=version),
            UpgradeAddOns(host=host, target=version, old=old),
        )
    ]


class Cache(dict[str, Path]):
    """The workstation's kubeadm binaries by version. Implements the `Artifacts` interface."""

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        return tuple(map(Version.parse, self))

    async def fetch(self, component: str, version: Version | str, **_: Any) -> Artifact:
        if str(version) not in self:
            raise ArtifactError(f"{component} {version} is not in the cache")
        files = (ArtifactFile(name="kubeadm", path=self[str(version)], sha256="", size=0),)
        parsed = Version.parse(str(version))
        return Artifact(component=component, version=parsed, files=files, source="test")


@dataclass
class Node:
    """One control plane node and its cluster."""

    client: KubeClient
    hosts: SshHosts
    kubeadm: LiveKubeadm
    directory: Path
    cache: Cache
    staged: dict[str, HostRelease] = field(default_factory=dict)

    async def stage(self, version: str, script: str = "") -> HostRelease:
        """Stage the real kubeadm of a version, or a script in its place."""
        binary = self.directory / f"opt/kubelet/{version}/kubeadm"
        binary.parent.mkdir(parents=True, exist_ok=True)
        binary.unlink(missing_ok=True)
        if script:
            binary.write_text(f"#!/bin/sh\n{script}\n")
            binary.chmod(0o755)
        else:
            await asyncio.to_thread(binaries, "kubeadm", version, binary.parent)
        digest = hashlib.sha256(binary.read_bytes()).hexdigest()
        release = HostRelease(component="kubelet", version=version, files={"kubeadm": digest})
        self.staged[version] = release
        return release

    async def put(self, collection: str, name: str, body: Json, **metadata: Any) -> None:
        await self.client.done("DELETE", f"{collection}/{name}", None, 404)
        body = {**body, "metadata": {"name": name, **metadata}}
        await self.client.send("POST", collection, body, IgnoredResponse)

    async def data(self, name: str) -> Json:
        return dict((await self.client.get(f"{CORE}/configmaps/{name}", Json))["data"])

    async def get(self, subject: str) -> Json:
        return await self.client.get(path_of(subject), Json)

    async def patch(self, subject: str, body: Json) -> None:
        await self.client.send("PATCH", path_of(subject), body, IgnoredResponse, patch=True)

    async def init(self, version: str) -> None:
        """Replace the cluster's objects with those of `kubeadm init`, and stage that kubeadm."""
        for subject in await self.objects():
            await self.client.done("DELETE", path_of(subject), None)
        await self.put("/api/v1/nodes", HOST, {}, annotations=SOCKET, labels=NODE_LABELS)
        await self.stage(version)
        api = f"kubeadm.k8s.io/v1beta{3 if version < '1.31' else 4}"
        cluster = {
            "apiVersion": api,
            "kind": "ClusterConfiguration",
            "kubernetesVersion": f"v{version}",
            "networking": {"serviceSubnet": "198.18.128.0/24"},
        }
        node = {
            "apiVersion": api,
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": "198.18.0.11"},
            "nodeRegistration": {"name": HOST, "criSocket": next(iter(SOCKET.values()))},
        }
        config = yaml.safe_dump_all([cluster, node]) + f"---\n{KUBELET.format(111)}"
        paths = (f"{self.directory}/opt/kubelet/{version}/kubeadm", f"{self.directory}/init.yaml")
        argv = ["sh", "-c", _INIT, "sh", *paths]
        result = await self.hosts.connections.run(HOST, argv, timeout=600, stdin=config)
        assert result.code == 0, result.err
        await self.client.done("DELETE", f"{CORE}/secrets", None)
        await self.client.done("DELETE", f"{CORE}/pods", {"gracePeriodSeconds": 0})
        # kubeadm reads the node's address from the API server's mirror pod.
        await self.put(
            f"{CORE}/pods",
            f"kube-apiserver-{HOST}",
            {"spec": {"nodeName": HOST, "containers": [{"name": "a", "image": "a"}]}},
            labels={"component": "kube-apiserver", "tier": "control-plane"},
            annotations=ENDPOINT,
        )
        flags = 'KUBELET_KUBEADM_ARGS="--v=2 --container-runtime=remote"\n'
        for path, text in ((KUBELET_CONFIG, KUBELET.format(99)), (kubeadm_flags.FILE, flags)):
            await self.hosts.write_file(HOST, path, await self.hosts.read_file(HOST, path), text, 1)

    async def objects(self) -> dict[str, Json]:
        """Return every object that kubeadm has created, by subject."""
        found = {}
        for kind in (*_KINDS, "ClusterRole", "ClusterRoleBinding"):
            for item in await self.client.list_all(PATHS[kind], Json):
                meta = item["metadata"]
                if {f["manager"] for f in meta.get("managedFields", ())} != {"kube-apiserver"}:
                    subject = "/".join(filter(None, (meta.get("namespace"), kind, meta["name"])))
                    found[subject] = await self.get(subject)
        return found

    def plan(self, target: str, *actions: AnyAction) -> Plan:
        return Plan(
            cluster="test",
            target=Target(kubernetes=target),
            source=Source(taken_at=0.0, fingerprint="", versions={}),
            binaries=tuple(
                Binaries(component="kubelet", version=version, files=release.files)
                for version, release in self.staged.items()
            ),
            steps=tuple(Step(id=str(n), phase="add-ons", action=a) for n, a in enumerate(actions)),
        )

    async def preview(
        self, target: str, *actions: AnyAction, ssh: bool = True
    ) -> list[ObjectUpdate]:
        """Return what a plan with these actions does to the objects."""
        plan = self.plan(target, *actions)
        return await self.kubeadm.preview(plan, plan.steps, [HOST] if ssh else [])

    async def upgrade(self, version: str) -> None:
        """Perform kubeadm's steps for a staged version."""
        for action in upgrade_steps(version):
            for update in await self.preview(version, action):
                part: Any = update.part
                await self.kubeadm.upgrade(HOST, part, self.staged[version], 1, update)
                assert await self.kubeadm.differences(update) == []
            await ApiKube(self.client).set_kubeadm_version(version)
        await self.kubeadm.upgrade(HOST, "node", self.staged[version], 1)

    async def run_kubeadm(self, version: str, *arguments: str) -> None:
        """Run `kubeadm upgrade` itself, without its phases for static pods and add-ons."""
        skipped = "--skip-phases=preflight,control-plane,addon"
        binary = f"{self.directory}/opt/kubelet/{version}/kubeadm"
        await self.hosts.run(HOST, [binary, "upgrade", *arguments, skipped], seconds=600)


@asynccontextmanager
async def kubeadm_node(api: Api, tmp_path: Path) -> AsyncIterator[Node]:
    layout = LayoutConfig(
        kind="kubeadm",
        manifests=f"{tmp_path}/manifests",
        root=f"{tmp_path}/opt",
        epoch_file=f"{tmp_path}/var/epoch",
    )
    (tmp_path / "manifests").mkdir()
    container = {
        "name": "kube-apiserver",
        "image": "k8s.gcr.io/kube-apiserver:v1.24.0",
        "command": ["kube-apiserver", "--advertise-address=198.18.0.11", "--secure-port=8443"],
    }
    pod = {"metadata": {"annotations": ENDPOINT}, "spec": {"containers": [container]}}
    manifest = yaml.safe_dump({"kind": "Pod", **pod})
    (tmp_path / "manifests/kube-apiserver.yaml").write_text(manifest)
    (tmp_path / "sshd").mkdir()
    with sshd(tmp_path / "sshd") as server:
        host = HostConfig(name=HOST, address="127.0.0.1", roles=("control-plane",))
        connections = Connections(server, Inventory([host]))
        hosts = SshHosts(connections, layout, TimeoutConfig())
        client = KubeClient(api.kubeconfig, api.url, 60.0)
        await hosts.run(HOST, ["sh", "-c", ISOLATE, "sh", str(tmp_path), str(api.kubeconfig)])
        cache = Cache()
        kubeadm = LiveKubeadm(hosts, client, cache, layout, TimeoutConfig())
        yield Node(client, hosts, kubeadm, tmp_path, cache)
        await client.aclose()
        await connections.aclose()

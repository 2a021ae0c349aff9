"""The desired state of a kOps cluster: its Cluster, its InstanceGroups and its add-on objects."""

import copy
import json
from typing import Any, NamedTuple

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.model.names import Name

_API_GROUP = "kops.k8s.io/"
_ASG_SUFFIXES = {"Master": ".masters", "ControlPlane": ".masters", "APIServer": ".apiservers"}
"""The part of an Auto Scaling group's name that its role determines (pkg/model/names.go)."""


class _Metadata(msgspec.Struct):
    name: Name
    generation: int = 0


class EtcdCluster(msgspec.Struct):
    """An entry of `spec.etcdClusters`. `version` is "" unless it is pinned."""

    name: Name
    version: str = ""


class _Autoscaler(msgspec.Struct):
    enabled: bool = False


class _ClusterSpec(msgspec.Struct, rename="camel"):
    kubernetes_version: str
    etcd_clusters: list[EtcdCluster]
    cluster_autoscaler: _Autoscaler = msgspec.field(default_factory=_Autoscaler)


class Cluster(msgspec.Struct):
    """The fields of a Cluster object that pawl reads."""

    metadata: _Metadata
    spec: _ClusterSpec


class _GroupSpec(msgspec.Struct):
    role: str
    manager: str = ""


class _InstanceGroup(msgspec.Struct):
    metadata: _Metadata
    spec: _GroupSpec


class InstanceGroup(NamedTuple):
    """An instance group. Its Auto Scaling group and its launch template are both named `asg`."""

    name: str
    asg: str
    has_api_server: bool
    has_etcd: bool
    uses_karpenter: bool


class Spec:
    """The output of `kops get all --output=json`.

    Raises:
        msgspec.MsgspecError: The text is not that of one cluster.
    """

    def __init__(self, text: str) -> None:
        clusters: list[dict[str, Any]] = []
        self._groups: dict[str, dict[str, Any]] = {}
        self._add_ons: list[dict[str, Any]] = []
        for item in decode_json(text, list[dict[str, Any]]):
            is_own = str(item.get("apiVersion")).startswith(_API_GROUP)
            if is_own and item.get("kind") == "Cluster":
                clusters.append(item)
            elif is_own and item.get("kind") == "InstanceGroup":
                self._groups[msgspec.convert(item, _InstanceGroup).metadata.name] = item
            else:
                self._add_ons.append(item)
        if len(clusters) != 1:
            raise msgspec.ValidationError(f"expected one Cluster, got {len(clusters)}")
        self._cluster = clusters[0]
        self.cluster = msgspec.convert(self._cluster, Cluster)
        self.name = self.cluster.metadata.name
        self.version = self.cluster.spec.kubernetes_version
        self.groups = [self._describe(item) for item in self._groups.values()]

    def group_of(self, asg: str) -> InstanceGroup | None:
        return next((group for group in self.groups if group.asg == asg), None)

    def store_files(self, version: str) -> dict[str, str]:
        """Return the files of a state store with this cluster at another Kubernetes version.

        The paths are those of pkg/client/simple/vfsclientset. The copy has no keys or secrets,
        which kOps reads from the cluster's `configBase`, and it writes the boot files there too.
        """
        cluster = copy.deepcopy(self._cluster)
        if version != self.version:
            cluster["spec"]["kubernetesVersion"] = version
            # `kops edit` does the same, and kOps copies the number to a file that it compares.
            cluster["metadata"]["generation"] = self.cluster.metadata.generation + 1
        files = {f"{self.name}/config": json.dumps(cluster)}
        for name, group in self._groups.items():
            files[f"{self.name}/instancegroup/{name}"] = json.dumps(group)
        if self._add_ons:
            documents = "\n---\n".join(json.dumps(item) for item in self._add_ons)
            files[f"{self.name}/clusteraddons/default"] = documents
        return files

    def _describe(self, item: dict[str, Any]) -> InstanceGroup:
        group = msgspec.convert(item, _InstanceGroup)
        name, suffix = group.metadata.name, _ASG_SUFFIXES.get(group.spec.role, "")
        return InstanceGroup(
            name=name,
            asg=f"{name}{suffix}.{self.name}",
            has_api_server=bool(suffix),
            has_etcd=suffix == ".masters",
            uses_karpenter=group.spec.manager == "Karpenter",
        )

"""Finds the objects that use in-tree volume plugins, read variables from a file, or pass the
IPv6DualStack feature gate."""

from collections import defaultdict
from collections.abc import Iterator

import msgspec

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.api_common import BriefMeta
from pawl.core.model.kube.api_pods import ContainerPart
from pawl.core.model.kube.kinds import PATHS

_PLUGINS = {
    "awsElasticBlockStore": "aws-ebs",
    **{n: n for n in ("cephfs", "cinder", "flocker", "glusterfs", "quobyte", "rbd", "storageos")},
}
"""The name of each in-tree plugin, by its volume source field."""
_MIGRATIONS = {"ebs.csi.aws.com": "aws-ebs", "cinder.csi.openstack.org": "cinder"}
"""The in-tree plugin whose volumes each CSI driver takes over (k8s.io/csi-translation-lib)."""
_WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "Pod")


class _Workload(msgspec.Struct, rename="camel"):
    """A workload, or one of the nested objects down to its pod spec."""

    metadata: BriefMeta | None = None
    spec: _Workload | None = None
    template: _Workload | None = None
    job_template: _Workload | None = None
    volumes: tuple[dict[str, msgspec.Raw], ...] | None = None
    containers: tuple[ContainerPart, ...] | None = None
    init_containers: tuple[ContainerPart, ...] | None = None

    def features(self) -> Iterator[str]:
        if nested := self.spec or self.template or self.job_template:
            yield from nested.features()
        for volume in self.volumes or ():
            yield from (_PLUGINS[field] for field in volume if field in _PLUGINS)
        for container in (*(self.init_containers or ()), *(self.containers or ())):
            if any(each.value_from and each.value_from.file for each in container.env or ()):
                yield "fileKeyRef"
            if "IPv6DualStack=" in " ".join(container.command_line):
                yield "IPv6DualStack"


class _StorageObject(msgspec.Struct):
    metadata: BriefMeta
    spec: dict[str, msgspec.Raw] | None = None
    provisioner: str = ""


async def legacy_features(client: KubeClient) -> dict[str, list[str]] | None:
    """Return the value of `ApiFacts.legacy_features`, or None if a list could not be read."""
    users: defaultdict[str, list[str]] = defaultdict(list)
    try:
        for kind in ("PersistentVolume", "StorageClass"):
            for item in await client.list_all(PATHS[kind], _StorageObject):
                for field, plugin in _PLUGINS.items():
                    if field in (item.spec or ()) or item.provisioner == f"kubernetes.io/{plugin}":
                        users[plugin].append(f"{kind} {item.metadata.name}")
        for kind in _WORKLOADS:
            async for page in client.pages(PATHS[kind], _Workload):
                for workload in page:
                    for feature in set(workload.features()):
                        metadata = workload.metadata or BriefMeta()
                        users[feature].append(f"{kind} {metadata.namespace}/{metadata.name}")
        for driver in await client.list_all(PATHS["CSIDriver"], _StorageObject):
            users.pop(_MIGRATIONS.get(driver.metadata.name, ""), None)
    except PawlError:
        return None
    return dict(users)

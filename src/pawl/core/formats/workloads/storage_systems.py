"""The table of storage systems that keep replicas on the disks of nodes.

Their PersistentVolumes have no node affinity, so only their own resources show where the data is
stored and whether it is healthy. The fields are from the API types of longhorn/longhorn-manager,
rook/rook, openebs/mayastor-control-plane, openebs/api, piraeusdatastore/piraeus-operator and
libopenstorage/operator. The Ceph conditions are from
https://docs.ceph.com/en/latest/rados/operations/health-checks/.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from pawl.core.model.kube.facts import HOSTNAME
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.text import single_line


class StorageResource(NamedTuple):
    """One resource of a storage system. A field is a path such as "spec nodeID", and "|" separates
    alternatives.

    Attributes:
        group: The API group whose presence shows that the system is installed.
        resource: The plural name in that group, or "pods" for the pods that `selector` matches.
        noun: The name of an object in messages. The replicas of a "volume" are tracked one by one.
        name: The field with the object's name.
        node: The field with the node that stores the data.
        failed: A field that is set if the replica is out of date.
        synced: A field that is empty while the replica is being rebuilt.
        state: The field with the health, as a string or as the keys of a mapping.
        unhealthy: The states in which replicas are missing.
        healthy: Instead of `unhealthy`, the only good state. A missing state is then unhealthy too.
        checked: A field that changes whenever a periodically updated state is refreshed.
    """

    system: str
    group: str
    resource: str
    noun: str
    selector: str = ""
    name: str = "metadata name"
    node: str = ""
    failed: str = ""
    synced: str = ""
    state: str = ""
    unhealthy: str = ""
    healthy: str = ""
    checked: str = ""


STORAGE_RESOURCES = (
    StorageResource("Longhorn", "longhorn.io", "replicas", "volume", name="spec volumeName",
                    node="spec nodeID", failed="spec failedAt", synced="spec healthyAt"),
    StorageResource("Longhorn", "longhorn.io", "volumes", "volume",
                    state="status robustness", unhealthy="degraded faulted"),
    StorageResource("Rook Ceph", "ceph.rook.io", "pods", "daemon",
                    selector="app in (rook-ceph-osd,rook-ceph-mon),portable!=true,!pvc_name",
                    node=f"spec nodeName|spec nodeSelector {HOSTNAME}"),
    StorageResource("Rook Ceph", "ceph.rook.io", "cephclusters", "cluster",
                    state="status ceph details|status ceph health",
                    unhealthy="PG_DEGRADED PG_AVAILABILITY OBJECT_UNFOUND OSD_DOWN MON_DOWN error "
                    "HEALTH_WARN HEALTH_ERR", checked="status ceph lastChecked"),
    StorageResource("Mayastor", "openebs.io", "diskpools", "pool", node="spec node",
                    state="status pool_status|status status|status state", healthy="Online"),
    StorageResource("cStor", "cstor.openebs.io", "cstorpoolinstances", "pool",
                    node="spec hostName"),
    StorageResource("cStor", "cstor.openebs.io", "cstorvolumes", "volume",
                    state="status phase", healthy="Healthy"),
    StorageResource("LINSTOR", "piraeus.io", "linstorsatellites", "satellite",
                    node="metadata name"),
    StorageResource("Portworx", "core.libopenstorage.org", "storagenodes", "node",
                    node="metadata name", state="status phase", healthy="Online"),
)  # fmt: skip

KNOWN_DRIVERS = (
    # The systems above. Rook prefixes Ceph's drivers with its namespace.
    "driver.longhorn.io", "csi.ceph.com", "io.openebs.csi-mayastor", "cstor.csi.openebs.io",
    # Cloud disks, file servers and storage arrays.
    "csi.aws.com", "csi.azure.com", "csi.storage.gke.io", "csi.openstack.org",
    "csi.vsphere.vmware.com", "csi.hetzner.cloud", "nfs.csi.k8s.io", "smb.csi.k8s.io",
    "csi.trident.netapp.io", "csi.digitalocean.com", "csi.linode.com", "csi.scaleway.com",
    "csi.vultr.com", "csi.exoscale.com", "csi.oraclecloud.com", "diskplugin.csi.alibabacloud.com",
    "nasplugin.csi.alibabacloud.com", "csi.nutanix.com", "csi.hpe.com", "csi.san.synology.com",
    "csi.proxmox.sinextra.dev", "csi.kubevirt.io", "driver.harvesterhci.io",
)  # fmt: skip
"""The CSI drivers, or their domains, for which pawl knows whether they store data on nodes."""
OPERATED_DRIVERS = {"linstor.csi.linbit.com": "LINSTOR", "pxd.portworx.com": "Portworx"}
"""The drivers of systems that can also run without their operator. Their resources then do not
exist, and pawl does not know where the data is."""


def storage_items(row: StorageResource, item: dict[str, Any]) -> Iterator[StorageItem]:
    """Yield the location of an API object's data, and each of its unhealthy states."""

    def text(path: str) -> str:
        return single_line(str(_field(item, path) or ""))

    key = "/".join(filter(None, (text("metadata namespace"), text(row.name))))
    name = f"{row.noun} {key}"
    if node := text(row.node):
        is_stale = bool(text(row.failed)) or _field(item, row.synced) == ""
        yield StorageItem(system=row.system, name=name, node=node, is_stale=is_stale)
    if checked := text(row.checked):
        yield StorageItem(system=row.system, name=name, checked=checked)
    if row.healthy and text(row.state) != row.healthy:
        yield StorageItem(system=row.system, name=name, state=text(row.state) or "no status")
    states = _field(item, row.state)
    for state in states if isinstance(states, dict) else [states]:
        if state in row.unhealthy.split():
            yield StorageItem(system=row.system, name=name, state=state)


def _field(item: dict[str, Any], paths: str) -> Any:
    value: Any = None
    for path in paths.split("|"):
        value = item
        for key in path.split(" "):
            value = value.get(key) if isinstance(value, dict) else None
        if value:
            break
    return value

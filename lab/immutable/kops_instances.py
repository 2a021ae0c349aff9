"""Runs a lab machine for each instance of a kOps cluster.

Neither nodeup nor etcd-manager runs. A machine takes its role from the user data and its version
from nodeup's configuration, and then boots the lab's own image. etcd has a machine outside AWS.
"""

from typing import Any

from lab.cluster import Lab
from lab.immutable import kops
from lab.immutable.elb import Elb
from lab.immutable.instances import Instances

_ROLES = {"ControlPlane": "control-plane", "Node": "worker"}


class KopsInstances(Instances):
    def __init__(self, lab: Lab, elb: Elb) -> None:
        super().__init__(lab, elb)
        # As in kOps, this flag does not rule out that etcd runs on the control plane (PAWL-G017).
        urls = ",".join(f"https://{name}:2379" for name in self._members.values())
        self._flags = {"kube-apiserver": (f"--etcd-servers={urls}",)}

    def _role(self, instance: Any) -> Any:
        return _ROLES[kops.boot_settings(str(instance.user_data))["InstanceGroupRole"]]

    def _node_name(self, instance: Any) -> str:
        return str(instance.id)  # as in kOps

    def _versions(self, instance: Any) -> dict[str, str]:
        version = kops.boot_version(self._s3, str(instance.user_data))
        return {"kubernetes": version} if version else {}

"""Sets up pawl for a lab with the `immutable` layout, and inspects that lab without pawl."""

import re
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import yaml

from lab.artifacts import LAB_ARTIFACTS
from lab.cluster import Lab
from lab.immutable.account import Account
from lab.probe import Prober
from lab.versions import ETCD, KUBERNETES
from support.lab import discovery
from support.lab.fault_injection import eventually, merged
from support.lab.health import wait_until_healthy
from support.lab.pawl_process import Pawl

OLD, NEW = KUBERNETES["1.30"], KUBERNETES["1.31"]
OLD_ETCD, NEW_ETCD = ETCD["3.4"], ETCD["3.5"]
_SOAKS = dict.fromkeys(("etcd", "control_plane", "node"), 5)
_OTHER_INSTANCES = re.compile("bastion|cfssl")
"""Matches the names of the instances of a public module that are not part of the cluster."""
_GROUP_SETTINGS = ("MinSize", "MaxSize", "DesiredCapacity", "SuspendedProcesses", "Tags")


class ImmutableCluster:
    """A lab with the `immutable` layout. pawl needs `account.environment` in its environment."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.account = lab, Account(lab.dir)
        self.ec2, self.scaling = map(self.account.client, ("ec2", "autoscaling"))

    def initialized_pawl(self, directory: Path, **over: Any) -> Pawl:
        """Run `pawl init --terraform`, and add artifact sources, short soaks and `over`."""
        wait_until_healthy(self.lab)
        directory.mkdir(exist_ok=True)
        pki, module = self.lab.dir.pki, self.account.module
        discovery.pawl(
            directory,
            *("init", f"--terraform={module}", f"--kubeconfig={self.lab.dir.kubeconfig}"),
            f"--etcd-ca={pki}/etcd-ca.crt",
            f"--etcd-cert={pki}/pawl-etcd-client.crt",
            f"--etcd-key={pki}/pawl-etcd-client.key",
        )
        config = directory / "pawl.yaml"
        settings = yaml.safe_load(config.read_text())
        assert not {"ssh", "hosts"} & settings.keys()
        assert settings["load_balancer"]["kind"] in ("aws-elb", "aws-nlb")
        assert all(group["terraform"]["variable"] for group in settings["groups"])
        additions = {
            "artifacts": msgspec.to_builtins(LAB_ARTIFACTS),
            "policy": {"soak": _SOAKS},
            "state": str(directory / "state"),
        }
        config.write_text(yaml.safe_dump(merged(settings, merged(additions, over))))
        pawl = Pawl(self.lab, config)
        pawl.minors = ("1.30", "1.31")
        pawl.waive_control_plane_skew()
        return pawl

    def instances(self) -> dict[str, Any]:
        """Return the cluster's EC2 instances that are not terminated, by ID."""
        found = {}
        for reservation in self.ec2.describe_instances()["Reservations"]:
            for instance in reservation["Instances"]:
                names = {tag["Value"] for tag in instance.get("Tags", ()) if tag["Key"] == "Name"}
                is_other = any(map(_OTHER_INSTANCES.search, names))
                if instance["State"]["Name"] != "terminated" and not is_other:
                    found[instance["InstanceId"]] = instance
        return found

    def terraform_files(self) -> dict[str, bytes]:
        """Return the content of the root module's state and variables files."""
        module = self.account.module
        return {
            f.name: f.read_bytes() for f in (*module.glob("*.tfvars*"), *module.glob("*.tfstate"))
        }

    def group_settings(self) -> dict[str, Any]:
        groups = self.scaling.describe_auto_scaling_groups()["AutoScalingGroups"]
        return {g["AutoScalingGroupName"]: {k: g.get(k) for k in _GROUP_SETTINGS} for g in groups}

    def list_objects(self, path: str) -> list[Any]:
        spec = self.lab.spec
        with closing(Prober(spec, self.lab.pki)) as client:
            return list(client.request(str(spec.network.load_balancer), "GET", path)["items"])

    def nodes(self) -> dict[str, Any]:
        """Return the Node objects by instance ID."""
        nodes = self.list_objects("/api/v1/nodes")
        return {node["spec"]["providerID"].rpartition("/")[2]: node for node in nodes}

    def assert_settled(self, kubernetes: str) -> None:
        """Assert that the cluster is healthy, with no extra machine, Node, cordon or taint."""
        spec = self.lab.spec
        size = spec.control_planes + spec.workers
        eventually("no extra instance", lambda: len(self.instances()) == size + spec.etcd_members)
        nodes = self.nodes()
        assert len(nodes) == size
        assert nodes.keys() <= self.instances().keys()
        wait_until_healthy(self.lab)
        for node in self.nodes().values():
            assert node["status"]["nodeInfo"]["kubeletVersion"] == f"v{kubernetes}"
            taints = {taint["key"] for taint in node["spec"].get("taints", ())}
            assert taints <= {"node-role.kubernetes.io/master"}

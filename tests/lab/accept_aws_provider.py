"""Manual acceptance test of the deploy/aws module with the real AWS provider (see
docs/how-to/aws.md).

moto emulates AWS, and each moto instance is backed by a lab machine that runs etcd. Terraform
must be able to download the provider from its registry, or from a mirror configured in
TF_CLI_CONFIG_FILE.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from base64 import b64decode
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
import pytest
from _forge import Forge
from moto.ec2.models.instances import InstanceBackend

from lab.cluster import Lab
from support.lab.fault_injection import OLD, Cluster
from support.lab.gitops import assert_merge_replaces_each_member, reset_to_old_version
from support.moto_server import REGION, moto
from support.paths import ROOT

SHIPPED = ROOT / "deploy" / "aws"


class Machines:
    """Backs moto's EC2 instances with lab machines.

    EC2 responds before an instance has booted, so a background thread creates and terminates the
    machines in the order of the API calls.
    """

    def __init__(self, lab: Lab, patch: pytest.MonkeyPatch) -> None:
        self._lab, self._thread = lab, ThreadPoolExecutor(1)
        self._names: dict[str, str] = {}
        self._begun: list[Future[None]] = []
        run, terminate = InstanceBackend.run_instances, InstanceBackend.terminate_instances

        def run_instances(*words: Any, **named: Any) -> Any:
            reservation = run(*words, **named)
            self._begun += [self._thread.submit(self._make, i) for i in reservation.instances]
            return reservation

        def terminate_instances(backend: Any, instances: list[str]) -> Any:
            self._begun += [self._thread.submit(self._end, i) for i in instances]
            return terminate(backend, instances)

        patch.setattr(InstanceBackend, "run_instances", run_instances)
        patch.setattr(InstanceBackend, "terminate_instances", terminate_instances)

    def settled(self) -> None:
        """Wait for the background operations and raise any exception that occurred in them."""
        for done in self._begun:
            done.result()

    def _make(self, instance: Any) -> None:
        """Boot a machine with the version in the instance's tags and the epoch in its user data.

        A running machine that already has this version is kept, so that an existing lab can be
        adopted.
        """
        tags = {tag["key"]: tag["value"] for tag in instance.get_tags()}
        name = self._names[instance.id] = tags["pawl:name"]
        versions = {"etcd": tags["pawl:etcd"]}
        machine = self._lab.machine(name)
        if not machine.running() or machine.dir.read().versions["etcd"] != versions["etcd"]:
            first_boot = json.loads(b64decode(str(instance.user_data)).partition(b"\n")[2])
            self._lab.replace(name, versions=versions, epoch=int(first_boot["bootcmd"][0][-1]))

    def _end(self, instance: str) -> None:
        self._lab.power_off(self._names[instance])


def variables(aws: str, cluster: Cluster) -> dict[str, Any]:
    """Create the module's prerequisite AWS resources, and return its input variables."""
    ec2, zone, block = boto3.client("ec2", endpoint_url=aws), f"{REGION}a", "198.18.0.0/16"
    vpc = ec2.create_vpc(CidrBlock=block)["Vpc"]["VpcId"]
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock=block, AvailabilityZone=zone)["Subnet"]
    group = ec2.create_security_group(GroupName="etcd", Description="etcd", VpcId=vpc)["GroupId"]
    place = {"subnet": subnet["SubnetId"], "zone": zone}
    members = {h: {**place, "address": cluster.lab.machine(h).address()} for h in cluster.hosts()}
    return {
        "cluster": "shop", "members": members, "security_groups": [group], "ami": "ami-1",
        "instance_type": "t3.small", "instance_profile": "", "bucket": "releases",
        "sha256sums": "",
    }  # fmt: skip


def test_real_aws_provider_replaces_each_member(
    etcd_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reset_to_old_version(etcd_cluster)
    machines = Machines(etcd_cluster.lab, monkeypatch)
    with moto() as aws:
        forge = Forge(tmp_path)
        pawl = etcd_cluster.operator(state=tmp_path / "state" / "dev")
        shutil.copytree(SHIPPED / "boot", forge.work / "envs" / "boot")
        module = Path(shutil.copytree(SHIPPED / "etcd", tmp_path / "module"))
        unasked = ("credentials_validation", "metadata_api_check", "requesting_account_id")
        provider = {f"skip_{u}": True for u in unasked} | {"endpoints": [{"ec2": aws}]}
        (module / "provider.tf.json").write_text(json.dumps({"provider": {"aws": provider}}))
        forge.declare("dev", pawl.config, OLD, module, variables(aws, etcd_cluster))
        there = forge.checkout() / "envs" / "dev"
        for verb in ("init", "apply -auto-approve"):  # pawl does not accept an empty state
            command = ["terraform", f"-chdir={there}", *verb.split(), "-input=false"]
            subprocess.run(command, env=forge.environment, check=True)
        assert_merge_replaces_each_member(etcd_cluster, forge)
    machines.settled()

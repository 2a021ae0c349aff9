"""The module of deploy/aws with the real AWS provider: no part of the suite, run by hand, as
docs/aws.md shows.

moto answers in the place of AWS, and behind each of its instances is a machine of the lab that runs
etcd. Terraform must get the provider: from its registry, or from a mirror that TF_CLI_CONFIG_FILE
names.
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
from faulty import OLD, Cluster
from merge_rig import back_to_old, rolls_each_once
from moto.ec2.models.instances import InstanceBackend

from pawl.lab.cluster import Lab
from support_moto import REGION, moto

SHIPPED = Path(__file__).parents[2] / "deploy" / "aws"


class Machines:
    """Those of a lab as instances of EC2. It answers before a machine has booted, so they are made
    and ended by a thread, in the order of the calls."""

    def __init__(self, lab: Lab, patch: pytest.MonkeyPatch) -> None:
        self._lab, self._thread = lab, ThreadPoolExecutor(1)
        self._names: dict[str, str] = {}
        self._begun: list[Future[None]] = []
        run, terminate = InstanceBackend.run_instances, InstanceBackend.terminate_instances

        def run_instances(*words: Any, **named: Any) -> Any:
            made = run(*words, **named)
            self._begun += [self._thread.submit(self._make, i) for i in made.instances]
            return made

        def terminate_instances(backend: Any, instances: list[str]) -> Any:
            self._begun += [self._thread.submit(self._end, i) for i in instances]
            return terminate(backend, instances)

        patch.setattr(InstanceBackend, "run_instances", run_instances)
        patch.setattr(InstanceBackend, "terminate_instances", terminate_instances)

    def settled(self) -> None:
        """Raise what went wrong in the thread."""
        for done in self._begun:
            done.result()

    def _make(self, instance: Any) -> None:
        """Boot it with the version of its tags and the epoch of its first-boot data, unless there
        is such a machine: so a lab can be adopted."""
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
    """Make what must be there before the module, and return what it wants to know."""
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


def test_the_real_provider_makes_each_member_anew(
    etcd_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    back_to_old(etcd_cluster)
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
        for verb in ("init", "apply -auto-approve"):  # pawl takes no empty state for a cluster
            command = ["terraform", f"-chdir={there}", *verb.split(), "-input=false"]
            subprocess.run(command, env=forge.environment, check=True)
        rolls_each_once(etcd_cluster, forge)
    machines.settled()

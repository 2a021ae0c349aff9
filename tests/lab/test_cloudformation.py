"""Run deploy/aws/trial, which upgrades and rolls back a cluster in a CloudFormation stack.

pawl, the trial's code and template, etcd, Kubernetes and the machines are real. EC2, Auto Scaling
and the target group are moto, CloudFormation is lab/immutable/cloudformation, and HAProxy forwards
the connections. The machines take only their role and version from the trial's user data, so its
boot script does not run.
"""

import shutil
from pathlib import Path

import boto3
import msgspec
import pytest

from deploy.aws.trial import command, credentials
from deploy.aws.trial.results import Results
from deploy.aws.trial.stack import WORKERS, Stack
from deploy.aws.trial.upgrade import Upgrade
from lab.artifacts import LAB_ARTIFACTS
from lab.immutable.account import REGION
from support.lab import journal_checks
from support.lab.fault_injection import Cluster, Writer, eventually
from support.lab.health import wait_until_healthy
from support.lab.immutable import ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.service_user import ServiceUser

pytestmark = pytest.mark.conda
SETTINGS = {
    "api": {"direct": False},  # `pawl init` sets this outside the VPC, where a trial runs.
    "artifacts": msgspec.to_builtins(LAB_ARTIFACTS),
    "policy": {"soak": {"control_plane": 5, "node": 5}},
    "load_balancer": {"drain_delay": 5, "drain_timeout": 10},  # The lab's delay is 3 seconds.
}


def test_trial_upgrades_and_rolls_back_a_stack_without_a_lost_write(
    lab_maker: LabMaker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = lab_maker(
        "stack", layout="immutable", kubernetes=command.OLD, workers=WORKERS, cloudformation=True
    )
    aws = ImmutableCluster(lab)
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    credentials.create(tmp_path)
    for name in ("ca.crt", "admin.crt", "admin.key"):  # The machines use the lab's CA.
        shutil.copy(lab.dir.pki / name, tmp_path)
    journal_checks.CONFIGS.add(tmp_path / "pawl.yaml")
    stack = Stack(boto3.Session(region_name=REGION), poll_seconds=0.5)

    def upgrade(results: Results) -> None:
        lab.await_stack()
        wait_until_healthy(lab)
        cluster, settings = Cluster(lab, tmp_path), aws.group_settings()
        with cluster.api_user(), Writer(cluster) as writer, ServiceUser(lab) as services:
            Upgrade(stack, tmp_path, results, SETTINGS).run(command.OLD, command.NEW)
            aws.assert_settled(command.OLD)
        assert writer.acknowledged
        assert writer.lost() == set()
        assert services.failures["web"] == []
        assert aws.group_settings() == settings
        print(f"etcd acknowledged {len(writer.acknowledged)} writes")

    assert command.run(stack, tmp_path, command.OLD, upgrade) == 0

    eventually("every instance is terminated", lambda: not aws.instances())
    launched = sum(len(r["Instances"]) for r in aws.ec2.describe_instances()["Reservations"])
    assert launched == 1 + 3 * (1 + WORKERS), "each node was replaced twice, and etcd never"

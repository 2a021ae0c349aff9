"""Refuse utilitywarehouse/tf_kube_aws, and upgrade it after the changes that the refusal names.

Each test continues with the cluster of the previous one.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from support.lab import public_modules
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl
from support.lab.tf_kube_aws import follow_advice, prepare_root_module

pytestmark = pytest.mark.conda
TARGET = ("--to", NEW, "--etcd", NEW_ETCD)


@pytest.fixture(scope="module")
def aws(
    lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ImmutableCluster]:
    checkouts, directory = public_modules.provided_checkouts(), tmp_path_factory.mktemp("code")
    root = prepare_root_module(checkouts, directory / "root", OLD, OLD_ETCD)
    with public_modules.applied(lab_maker, root, api_port=443) as aws:
        yield aws


@pytest.fixture(scope="module")
def pawl(aws: ImmutableCluster, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    return aws.initialized_pawl(tmp_path_factory.mktemp("pawl"))


def test_first_refusal_names_every_change_that_the_module_needs(
    aws: ImmutableCluster, pawl: Pawl
) -> None:
    settings = yaml.safe_load(pawl.config.read_text())
    assert settings["load_balancer"]["kind"] == "aws-nlb"
    assert {g["terraform"]["resource"] for g in settings["groups"]} == {
        "module.cluster.aws_instance.etcd",
        *(f"module.cluster.aws_autoscaling_group.{n}" for n in ("master", "worker", "worker-spot")),
    }
    files, instances = aws.terraform_files(), aws.instances()

    refused = pawl.when_healthy("plan", *TARGET)

    refusal = refused.stdout + refused.stderr
    assert refused.returncode == 2, refusal
    assert "terraform.acknowledged" not in refusal
    assert aws.terraform_files() == files
    assert aws.instances() == instances
    aws.account.tofu("plan", "-detailed-exitcode")
    follow_advice(aws.account.module, refusal)
    public_modules.protect_members(aws.account.module / "tf_kube_aws/etcd.tf", refusal)
    pawl.create_plan(*TARGET)


def test_changed_module_is_upgraded(aws: ImmutableCluster, pawl: Pawl, tmp_path: Path) -> None:
    assert pawl.digest, "the previous test created no plan"
    public_modules.assert_upgrades(aws, pawl, tmp_path, "tf_kube_aws")


def test_completed_upgrade_is_rolled_back(
    aws: ImmutableCluster, pawl: Pawl, tmp_path: Path
) -> None:
    public_modules.assert_rolls_back(aws, pawl, tmp_path)

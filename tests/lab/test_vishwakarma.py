"""Upgrade and roll back getamis/vishwakarma's modules, after the one change that pawl names.

The second test continues with the cluster of the first.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from support.lab import public_modules
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl
from support.lab.vishwakarma import prepare_example

pytestmark = pytest.mark.conda


@pytest.fixture(scope="module")
def aws(
    lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ImmutableCluster]:
    checkouts, directory = public_modules.provided_checkouts(), tmp_path_factory.mktemp("code")
    root = prepare_example(checkouts, directory, OLD, OLD_ETCD)
    with public_modules.applied(lab_maker, root) as aws:
        yield aws


@pytest.fixture(scope="module")
def pawl(aws: ImmutableCluster, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    return aws.initialized_pawl(tmp_path_factory.mktemp("pawl"))


def test_init_leads_to_a_complete_upgrade(
    aws: ImmutableCluster, pawl: Pawl, tmp_path: Path
) -> None:
    groups = yaml.safe_load(pawl.config.read_text())["groups"]
    assert {g["name"]: g["terraform"]["resource"] for g in groups} == {
        "etcd": "module.master.module.etcd.aws_instance.etcd",
        "master": "module.master.module.master.aws_autoscaling_group.master",
        "worker-on-demand": "module.worker_on_demand.aws_autoscaling_group.worker",
        "worker-spot": "module.worker_spot.aws_autoscaling_group.worker",
    }
    assert {g["terraform"]["value"] for g in groups} == {"v{version}"}

    files = aws.terraform_files()
    refused = pawl.when_healthy("plan", "--to", NEW, "--etcd", NEW_ETCD)
    etcd = aws.account.module.parents[1] / "modules/aws/kube-etcd/main.tf"
    public_modules.protect_members(etcd, refused.stdout + refused.stderr)
    pawl.create_plan("--to", NEW, "--etcd", NEW_ETCD)
    publishes = [step["why"] for step in pawl.steps if step["id"].endswith("/publish")]
    assert len(publishes) == len(groups)
    assert all(why.startswith("Sets the Terraform variable") for why in publishes)
    assert aws.terraform_files() == files

    public_modules.assert_upgrades(aws, pawl, tmp_path, "vishwakarma")


def test_completed_upgrade_is_rolled_back(
    aws: ImmutableCluster, pawl: Pawl, tmp_path: Path
) -> None:
    public_modules.assert_rolls_back(aws, pawl, tmp_path)

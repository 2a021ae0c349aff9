"""Plan an upgrade of getamis/vishwakarma's unchanged modules, with the real AWS provider.

The instances run the lab's own machines, not the modules' Ignition files.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import yaml

from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.vishwakarma import prepare_example

pytestmark = pytest.mark.conda


def test_init_leads_to_a_plan_without_a_terraform_blocker(
    lab_maker: LabMaker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checkouts = Path(os.environ.get("PAWL_TEST_VISHWAKARMA", "")).resolve()
    assert (checkouts / "plugins").is_dir(), "Set PAWL_TEST_VISHWAKARMA (see docs/project/lab.md)."
    root = prepare_example(checkouts, tmp_path / "code", OLD, OLD_ETCD)
    fields = {"etcd_members": 3, "workers": 2, "real_provider": True, "root_module": str(root)}
    aws = ImmutableCluster(
        lab_maker("amis", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **fields)
    )
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    files = {name: (root / name).read_bytes() for name in ("terraform.tfvars", "terraform.tfstate")}

    pawl = aws.initialized_pawl(tmp_path / "pawl")
    groups = yaml.safe_load(pawl.config.read_text())["groups"]
    assert {g["name"]: g["terraform"]["resource"] for g in groups} == {
        "etcd": "module.master.module.etcd.aws_instance.etcd",
        "master": "module.master.module.master.aws_autoscaling_group.master",
        "worker-on-demand": "module.worker_on_demand.aws_autoscaling_group.worker",
        "worker-spot": "module.worker_spot.aws_autoscaling_group.worker",
    }
    assert {g["terraform"]["value"] for g in groups} == {"v{version}"}

    pawl.create_plan("--to", NEW, "--etcd", NEW_ETCD)
    publishes = [step["why"] for step in pawl.steps if step["id"].endswith("/publish")]
    assert len(publishes) == len(groups)
    assert all(why.startswith("Sets the Terraform variable") for why in publishes)
    assert files == {name: (root / name).read_bytes() for name in files}

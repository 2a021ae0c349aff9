"""Reading and changing the versions in a user's Terraform code."""

from __future__ import annotations

import pytest

from pawl.app.gitops import versions_file
from pawl.core.model.errors import ConfigError

MODULES = """
module "master" {
  kubernetes_version = "v1.30.4" # see the release notes
  etcd_version       = "3.4.37"
  # etcd_version = "3.3.0"
  /*
  etcd_version = "3.2.0"
  */
}
module "workers" {
  kubernetes_version = "v1.30.4"
  etcd_version       = "${local.etcd}"
}
"""
VARIABLES = '{\n  "kubernetes_version": "v1.30.4",\n  "etcd": "3.4.37"\n}\n'


@pytest.mark.parametrize(("name", "text"), [("main.tf", MODULES), ("a.tfvars.json", VARIABLES)])
def test_only_the_version_is_rewritten(name: str, text: str) -> None:
    assert versions_file.parse(text, name) == {"kubernetes": "1.30.4", "etcd": "3.4.37"}
    new = versions_file.with_versions(text, {"kubernetes": "1.31.1", "etcd": "3.4.37"}, name)
    assert new == text.replace("1.30.4", "1.31.1")


def test_conflicting_versions_are_rejected() -> None:
    with pytest.raises(ConfigError, match="kubernetes_version: is set to different versions"):
        versions_file.parse(MODULES.replace("1.30.4", "1.31.1", 1), "main.tf")

"""Reading and changing the versions in a user's Terraform code."""

import subprocess

import pytest

from pawl.app.gitops import versions_file
from pawl.core.model.errors import ConfigError
from pawl.infra.git import Git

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


def test_provider_version_is_not_the_kubernetes_version() -> None:
    providers = 'terraform {\n  required_providers {\n    kubernetes = "2.35.1"\n  }\n}\n'
    assert versions_file.parse(providers + MODULES, "main.tf")["kubernetes"] == "1.30.4"


def test_version_that_is_set_only_in_a_map_is_not_skipped() -> None:
    text = 'etcd_version = "3.4.37"\ncluster = {\n  kubernetes_version = "1.30.4"\n}\n'
    with pytest.raises(ConfigError, match=r"line 3: .* move it out of the map"):
        versions_file.parse(text, "a.tfvars")


@pytest.mark.parametrize(
    ("other", "advice"),
    [
        ('versions = {\n  etcd = "3.6.14"\n}', "move it out of the map"),
        ('Etcd = "v3.6.14"', "did you mean `etcd`"),
        ("etcd = 3.6", "set it to a quoted version"),
    ],
)
def test_version_under_the_short_name_is_not_skipped(other: str, advice: str) -> None:
    with pytest.raises(ConfigError, match=advice):
        versions_file.parse(f'kubernetes = "1.30.4"\n{other}\n', "a.tfvars")


@pytest.mark.parametrize(
    "other",
    ["etcd = 3", 'tags {\n  Etcd = "true"\n}', 'charts = { etcd = "10.2.1" }', "etcd = var.hosts"],
)
def test_other_value_under_the_short_name_is_no_version(other: str) -> None:
    text = f'kubernetes = "1.30.4"\n{other}\n'
    assert versions_file.parse(text, "main.tf") == {"kubernetes": "1.30.4"}


@pytest.mark.parametrize(("comment", "encoding"), [("\ufeff# é", "utf-8"), ("# é", "latin-1")])
def test_proposed_commit_changes_no_other_byte(tmp_path, comment: str, encoding: str) -> None:
    def git(*words: str) -> bytes:
        return subprocess.check_output(["git", "-C", tmp_path, *words])

    old = f'{comment}\r\nkubernetes_version = "1.30.4"\r\n'.encode(encoding)
    (file := tmp_path / "a.tfvars").write_bytes(old)
    git("init", "-q")
    git("config", "user.name", "test")
    git("config", "user.email", "test@example.com")
    git("add", ".")
    git("commit", "-qm", "Add the versions")
    repository = Git(tmp_path)
    text = versions_file.with_versions(repository.text(file), {"kubernetes": "1.31.1"}, file.name)
    repository.propose("next", file, text, "Upgrade")
    assert git("show", "next:a.tfvars") == old.replace(b"1.30.4", b"1.31.1")


def test_conflicting_versions_are_rejected() -> None:
    with pytest.raises(ConfigError, match="kubernetes_version: is set to different versions"):
        versions_file.parse(MODULES.replace("1.30.4", "1.31.1", 1), "main.tf")

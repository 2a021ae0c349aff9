"""Prepares utilitywarehouse/tf_kube_aws from a checkout that the tester provides.

docs/project/lab.md describes the directory.
"""

import re
import shutil
from pathlib import Path

from support.paths import ROOT

CREATE = """#!/bin/sh -e
export GOGC=400
echo "lab_network = \\"$1\\"" >network.auto.tfvars
tofu init -no-color -plugin-dir=plugins
# No machine depends on its boot file, so a single apply could start a machine too early.
tofu apply -no-color -auto-approve >create.log \\
  $(printf ' -target=module.cluster.aws_s3_object.%s' etcd master worker)
tofu apply -no-color -auto-approve >>create.log
"""


def prepare_root_module(checkouts: Path, root: Path, kubernetes: str, etcd: str) -> Path:
    """Create and return a root module that calls the unchanged module."""
    shutil.copytree(ROOT / "tests/fixtures/tf_kube_aws", root)
    ignored = shutil.ignore_patterns(".git")
    shutil.copytree(checkouts / "tf_kube_aws", root / "tf_kube_aws", ignore=ignored)
    (root / "plugins").symlink_to(checkouts / "plugins")
    versions = f'kubernetes_version = "v{kubernetes}"\netcd_version = "v{etcd}"\n'
    (root / "terraform.tfvars").write_text(versions)
    (root / "create").write_text(CREATE)
    (root / "create").chmod(0o755)
    return root


def follow_advice(root: Path, refusal: str) -> None:
    """Make the module changes that the refusal names, and fail if it does not name one of them.

    Each checksum is a URL fragment, so that the template for the user data stays unchanged.
    """

    def edit(advice: str, file: str, pattern: str, replacement: str) -> None:
        assert advice in " ".join(refusal.split()), refusal
        path = root / "tf_kube_aws" / file
        text, count = re.subn(pattern, replacement, path.read_text())
        assert count, f"{file} does not contain {pattern}"
        path.write_text(text)

    for kind, name in (("aws_s3_object", "key"), ("aws_launch_template", "name")):
        lifecycle = f"lifecycle {{ ignore_changes = [{name}] }}"
        edit(lifecycle, "etcd.tf", f'resource "{kind}" "etcd" {{', rf"\g<0>\n  {lifecycle}")
    edit(
        "build the file's URL from its `key` attribute, and add a checksum of its content",
        "etcd.tf",
        r"/etcd-config-.*\.json",
        "/${aws_s3_object.etcd[count.index].key}#${sha1(var.etcd_user_data[count.index])}",
    )
    edit(
        "set `version` in the `launch_template` block to the template's `latest_version`",
        "etcd.tf",
        r"id = (aws_launch_template\.etcd\[count\.index\])\.id",
        r"\g<0>\n    version = \1.latest_version",
    )
    for role in ("master", "worker"):
        edit(
            "Add a checksum of the file's content to the user data",
            f"{role}s.tf",
            rf"/{role}-config\.json",
            rf"\g<0>#${{sha1(var.{role}_user_data)}}",
        )

"""Prepares vishwakarma's example cluster from checkouts that the tester provides.

docs/project/lab.md describes the directory. Only the example changes, not the modules.
"""

import re
import shutil
from pathlib import Path

from lab.immutable.account import REGION

ETCD_IMAGE = (
    'override_containers = { etcd = { repo = "quay.io/coreos/etcd", tag = var.etcd_version } }'
)
CREATE = """#!/bin/sh -e
export GOGC=400
GIT_CONFIG_GLOBAL=$PWD/gitconfig tofu init -no-color -plugin-dir=plugins
# The workers read a file that the control plane's module writes.
tofu apply -no-color -auto-approve -target=module.network -target=module.master >create.log
tofu apply -no-color -auto-approve >>create.log
"""


def prepare_example(checkouts: Path, directory: Path, kubernetes: str, etcd: str) -> Path:
    """Return a root module in `directory` with three etcd members, for `LabSpec.root_module`."""
    shutil.copytree(checkouts / "vishwakarma/modules", directory / "modules")
    root = directory / "examples" / "cluster"
    shutil.copytree(checkouts / "vishwakarma/examples/kubernetes-cluster-aws-vpc", root)
    (root / "plugins").symlink_to(checkouts / "plugins")
    main, count = re.subn(
        r"(etcd_instance_config = \{\s*count\s*=) 1",
        rf"{ETCD_IMAGE}\n\1 3",
        (root / "main.tf").read_text(),
    )
    assert count == 1
    files = {
        "main.tf": f'{main}\nvariable "etcd_version" {{}}\n',
        "version.tf": f'provider "aws" {{ region = "{REGION}" }}\n',  # without version pins
        "terraform.tfvars": f'kubernetes_version = "v{kubernetes}"\netcd_version = "v{etcd}"\n'
        'key_pair_name = "lab"\n',
        "gitconfig": "".join(
            f'[url "{checkout}"]\ninsteadOf = https://github.com/{owner}/{checkout.name}.git\n'
            for checkout in checkouts.iterdir()
            for owner in ("getamis", "terraform-aws-modules")
        ),
        "create": CREATE,
    }
    for name, text in files.items():
        (root / name).write_text(text)
    (root / "create").chmod(0o755)
    return root

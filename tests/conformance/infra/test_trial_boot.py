"""The real kubeadm writes a machine's files from the user data of deploy/aws/trial.

The rest of the boot script needs Ubuntu and the internet, and does not run.
"""

import os
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path

import pytest
import yaml

from deploy.aws.trial import credentials
from deploy.aws.trial.stack import template
from lab.immutable.cloudformation import templates
from support.binaries import binaries
from support.versions import NEW, OLD

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="`kubeadm --rootfs` needs root")
ENDPOINT = "pawl-t-Balan-Ab1Cd-0123456789abcdef.elb.example.com"
"""CloudFormation generates names with capitals, which DNS names keep (aws/aws-cdk#17230)."""
ADDRESS = "198.18.0.5"
_MAIN = 'if [ "$ROLE" = etcd ]'
_MACHINE = f"""
hostname() {{ [ $# = 0 ] && command hostname || echo {ADDRESS}; }}
kubeadm() (
    for word; do shift; set -- "$@" "${{word#./root}}"; done
    ./kubeadm --rootfs root "$@"
)
"""
"""Makes the directory `root` the machine's file system for kubeadm."""


def write_files(directory: Path, resource: str, version: str) -> Path:
    """Run `write_files` of a launch template's user data, and return its /etc/kubernetes."""
    credentials.create(directory)
    binaries("kubeadm", version, directory)
    files = {"CaCertificate": "ca.crt", "CaKey": "ca.key", "ServiceAccountKey": "sa.key"}
    values = {key: b64encode((directory / f).read_bytes()).decode() for key, f in files.items()}
    values |= dict.fromkeys(("ControlPlaneVersion", "WorkerVersion"), version)
    values |= {"Zone": "eu-central-1a", "Balancer.DNSName": ENDPOINT, "Etcd.PrivateIp": "10.0.0.9"}
    parsed = templates.parse(template())
    data = parsed["Resources"][resource]["Properties"]["LaunchTemplateData"]["UserData"]
    script = b64decode(templates.evaluate(data, parsed, values.__getitem__)).decode()
    functions, _ = script.split(_MAIN)
    for path in ("/etc/kubernetes", "/var/lib/cloud"):
        functions = functions.replace(path, f"./root{path}")
    (directory / "root/var/lib/cloud/data").mkdir(parents=True)
    (directory / "root/var/lib/cloud/data/instance-id").write_text("i-1\n")
    command = ["sh", "-c", f"{_MACHINE}{functions}write_files"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return directory / "root/etc/kubernetes"


def server(kubeconfig: Path) -> str:
    return str(yaml.safe_load(kubeconfig.read_text())["clusters"][0]["cluster"]["server"])


@pytest.mark.parametrize("version", [OLD, NEW])
def test_worker_connects_to_the_load_balancer(tmp_path: Path, version: str) -> None:
    files = write_files(tmp_path, "WorkerTemplate", version)
    assert server(files / "kubelet.conf") == f"https://{ENDPOINT.lower()}:6443"


@pytest.mark.parametrize("version", [OLD, NEW])
def test_control_plane_gets_its_version_and_the_keys(tmp_path: Path, version: str) -> None:
    files = write_files(tmp_path, "ControlPlaneTemplate", version)
    pod = yaml.safe_load((files / "manifests/kube-apiserver.yaml").read_text())
    (container,) = pod["spec"]["containers"]
    assert container["image"].endswith(f":v{version}")
    assert "--etcd-servers=http://10.0.0.9:2379" in container["command"]
    assert server(files / "admin.conf") == f"https://{ENDPOINT.lower()}:6443"
    for name in ("ca.crt", "sa.key"):
        assert (files / "pki" / name).read_bytes() == (tmp_path / name).read_bytes()

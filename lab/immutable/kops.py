"""Creates a kOps cluster in an emulated AWS account, and reads what its instances would boot.

The `kops` command is real. It has a local channel file and placeholder checksums for its own
binaries, and a proxy setting keeps it from reaching any host but the emulator.
"""

import hashlib
import re
import shlex
import subprocess
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import boto3
import yaml

from lab.sources import kops as release
from lab.spec import LabSpec
from lab.store import write
from pawl.core.model.errors import PawlError

CLUSTER = "shop.example.com"
BUCKET = "kops"
STATE_STORE = f"s3://{BUCKET}/state"
_BINARIES = ("nodeup", "protokube", "channels")
_IMAGES = (
    *("kops-utils-cp", "kops-controller", "kops-channels"),
    *("dns-controller", "kube-apiserver-healthcheck"),
)
_BOOT_SETTING = re.compile(r"^(InstanceGroupName|InstanceGroupRole|NodeupConfigHash): (\S+)$", re.M)
_DIRECTORIES = {"ControlPlane": "control-plane", "Node": "node"}
"""The directory below igconfig/ for each role."""


class KopsCluster:
    """A kOps cluster at the emulator `url`. `directory` gets a `kops` script that uses it."""

    def __init__(self, directory: Path, url: str, region: str) -> None:
        self.directory, self._url, self._region = directory, url, region

    def run(self, *arguments: str) -> str:
        """Run kOps for this cluster and return its output. Raises `PawlError` on failure."""
        command = [str(self.directory / "kops"), *arguments, f"--name={CLUSTER}"]
        done = subprocess.run(
            [*command, f"--state={STATE_STORE}"], capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise PawlError(f"`kops {' '.join(arguments)}` failed:\n{done.stdout}{done.stderr}")
        return done.stdout

    def define(self, kubernetes: str, *options: str) -> None:
        """Create the state store and the cluster's spec, with `options` of `kops create`."""
        self.directory.mkdir(exist_ok=True)
        self._write_script()
        write(self.directory / "channel", "spec: {}\n")
        session = boto3.Session("lab", "lab", region_name=self._region)
        _create_store(session.client("s3", endpoint_url=self._url), self._region)
        ec2 = session.client("ec2", endpoint_url=self._url)
        image = ec2.register_image(Name="kops", Architecture="x86_64")["ImageId"]
        self.run(
            *("create", "cluster", "--cloud=aws", f"--zones={self._region}a", "--dns=none"),
            *(f"--kubernetes-version={kubernetes}", f"--channel=file://{self.directory}/channel"),
            *(f"--image={image}", "--node-size=t3.medium", "--control-plane-size=t3.medium"),
            *("--networking=kubenet", *options),
        )

    def create_for(self, lab: LabSpec) -> None:
        """Create a lab's cluster, with one group per control plane node and one for the workers."""
        self.define(
            lab.versions["kubernetes"],
            f"--network-cidr={lab.network.hosts.supernet(new_prefix=16)}",
            f"--control-plane-count={lab.control_planes}",
            f"--node-count={lab.workers}",
            # Its lifecycle hook would delay each termination, because the add-on does not run.
            "--set=spec.cloudProvider.aws.nodeTerminationHandler.enabled=false",
        )
        self.apply()

    def apply(self) -> None:
        self.run("update", "cluster", "--create-kube-config=false", "--yes")

    def _write_script(self) -> None:
        variables = {
            "HOME": str(self.directory),
            "AWS_ENDPOINT_URL": self._url,
            "AWS_REGION": self._region,
            "AWS_ACCESS_KEY_ID": "kops",
            "AWS_SECRET_ACCESS_KEY": "lab",
            "AWS_EC2_METADATA_DISABLED": "true",
            "S3_ENDPOINT": self._url,
            "S3_REGION": self._region,
            "S3_ACCESS_KEY_ID": "kops",
            "S3_SECRET_ACCESS_KEY": "lab",
            "KOPS_BASE_URL": f"{self._url}/{BUCKET}/{release.VERSION}",
            "KOPS_FEATURE_FLAGS": "ClusterAddons",
            "GOGC": "400",  # The command is short-lived, and shares the CPUs with the lab.
            "HTTP_PROXY": self._url,  # Go does not use a proxy for loopback addresses.
            "HTTPS_PROXY": self._url,
        }
        words = [f"{name}={value}" for name, value in variables.items()]
        command = shlex.join(("env", "-i", *words, str(release.ensure() / "kops")))
        write(self.directory / "kops", f'#!/bin/sh\nexec {command} "$@"\n', 0o755)


def _create_store(s3: Any, region: str) -> None:
    s3.create_bucket(Bucket=BUCKET, CreateBucketConfiguration={"LocationConstraint": region})
    for architecture in ("amd64", "arm64"):
        files = [f"linux/{architecture}/{name}" for name in _BINARIES]
        files += [f"images/{name}-{architecture}.tar.gz" for name in _IMAGES]
        for file in files:
            key = f"{release.VERSION}/{file}.sha256"
            s3.put_object(Bucket=BUCKET, Key=key, Body="0" * 64, ACL="public-read")


def boot_settings(user_data: str) -> dict[str, str]:
    """Return the instance group, its role and the configuration's hash from base64 user data."""
    return dict(_BOOT_SETTING.findall(b64decode(user_data).decode()))


def boot_version(s3: Any, user_data: str) -> str | None:
    """Return the Kubernetes version that nodeup would install, or None if it would refuse to start
    because its configuration has another hash than the user data (upup/pkg/fi/nodeup)."""
    settings = boot_settings(user_data)
    directory = f"{_DIRECTORIES[settings['InstanceGroupRole']]}/{settings['InstanceGroupName']}"
    key = f"state/{CLUSTER}/igconfig/{directory}/nodeupconfig.yaml"
    content = s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    if b64encode(hashlib.sha256(content).digest()).decode() != settings["NodeupConfigHash"]:
        return None
    return str(yaml.safe_load(content)["KubernetesVersion"])

"""Builds the AWS cloud controller manager, and configures it for a lab's emulated AWS account.

As in lab/sources/ecosystem.py, the releases are unmodified, but share the newest version of each
library and are not optimized. The manifests are upstream's example.
"""

import hashlib
import shutil
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from lab.immutable.account import REGION, Account
from lab.kubeadm import mirror, registry
from lab.sources.ecosystem import BUILD_FLAGS, build_once
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from lab.spec import LabSpec
from lab.workloads import Object
from pawl.core.adapters.files import cache_home

RELEASES = {"1.30": "1.30.3", "1.31": "1.31.0"}
"""The release for each Kubernetes minor version, oldest first."""
NAME = "aws-cloud-controller-manager"
_MODULE = "k8s.io/cloud-provider-aws"
_IMAGE = "provider-aws/cloud-controller-manager"
_MASTER_TAINT = "node-role.kubernetes.io/master"
# With a VPC, a subnet and a cluster ID, the controller does not look up its own instance.
_CLOUD_CONFIG = """\
[Global]
Region = {region}
VPC = {subnet[VpcId]}
SubnetID = {subnet[SubnetId]}
KubernetesClusterID = {cluster}

[ServiceOverride "ec2"]
Service = ec2
Region = {region}
SigningRegion = {region}
URL = {url}
"""


def ensure() -> Path:
    """Return the directory with bin/RELEASE and manifests/. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
    """
    key = hashlib.sha256(repr((RELEASES, BUILD_FLAGS)).encode()).hexdigest()[:20]
    return build_once(cache_home() / "cloud-controller" / key, _build)


async def _build(builds: GoModules, draft: Path) -> None:
    go = await builds.toolchain(draft / "work")
    newest = f"v{[*RELEASES.values()][-1]}"
    source = await go.download(_MODULE, newest)
    shutil.copytree(source / "examples/existing-cluster/base", draft / "manifests")
    go_mod = pinned_go_mod((source / "go.mod").read_text(), {_MODULE: newest})
    (draft / "work/go.mod").write_text(go_mod)
    for release in reversed(RELEASES.values()):
        # go.mod keeps the library versions that the first build selects.
        await go.run("mod", "edit", f"-require={_MODULE}@v{release}")
        binary = str(draft / "bin" / release)
        await go.run("build", *BUILD_FLAGS, "-o", binary, f"{_MODULE}/cmd/{NAME}")


def publish_images(mirror_root: Path) -> None:
    """Add an image of each release to the mirror whose root file system is `mirror_root`."""
    for release in RELEASES.values():
        files = {f"/bin/{NAME}": ensure() / "bin" / release}
        registry.publish(mirror_root / mirror.IMAGES, f"{_IMAGE}:v{release}", files)


def objects(lab: LabSpec, account: Account, minor: str) -> list[Object]:
    """Return the objects that install the release for a Kubernetes minor version, such as
    "1.30"."""
    paths = sorted(ensure().glob("manifests/*.yaml"))
    items = [yaml.safe_load(path.read_text()) for path in paths if path.stem != "kustomization"]
    [daemon_set] = [item for item in items if item["kind"] == "DaemonSet"]
    items.remove(daemon_set)
    pod = daemon_set["spec"]["template"]["spec"]
    pod["nodeSelector"] = {"node.kubernetes.io/role": "master"}
    pod["tolerations"].append({"key": _MASTER_TAINT, "effect": "NoSchedule"})
    pod["volumes"] = [{"name": "config", "configMap": {"name": NAME}}]
    [container] = pod["containers"]
    container["image"] = f"registry.k8s.io/{_IMAGE}:v{RELEASES[minor]}"
    container["args"].append("--cloud-config=/etc/aws/cloud.conf")
    container["volumeMounts"] = [{"name": "config", "mountPath": "/etc/aws"}]
    url = f"http://{lab.network.gateway}:{urlsplit(account.environment['AWS_ENDPOINT_URL']).port}"
    container["env"] = [
        {"name": "AWS_ACCESS_KEY_ID", "value": "lab"},
        {"name": "AWS_SECRET_ACCESS_KEY", "value": "lab"},
        {"name": "AWS_EC2_METADATA_SERVICE_ENDPOINT", "value": url},
    ]
    return [*items, _config_map(lab, account, url), daemon_set]


def _config_map(lab: LabSpec, account: Account, url: str) -> Object:
    subnets = account.client("ec2").describe_subnets()["Subnets"]
    text = _CLOUD_CONFIG.format(
        region=REGION,
        subnet=next(subnet for subnet in subnets if not subnet["DefaultForAz"]),
        cluster=lab.name,
        url=url,
    )
    metadata = {"namespace": "kube-system", "name": NAME}
    data = {"cloud.conf": text}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}

"""Runs the recipes in deploy/ with the real tools against moto. CI does not install these tools.

    tools/setup python sh -c "PYTHONPATH=.:src:tests python -m support.recipes RECIPE"

`kops` needs kOps 1.36, and rewrites
tests/fixtures/kops. No machine boots, so it does not test Kubernetes, nodeup or etcd-manager.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import anyio
from anyio.lowlevel import checkpoint
from moto.autoscaling.responses import AutoScalingResponse
from moto.core import DEFAULT_ACCOUNT_ID
from moto.core.responses import ActionResult
from moto.ec2.models import ec2_backends

from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.aws.discovery import discover
from pawl.infra.aws.driver import AsgDriver
from support.moto_server import REGION, Account, moto
from support.paths import FIXTURES, ROOT

OLD, NEW = "1.33.4", "1.34.3"
CLUSTER = "shop.example.com"


def run(*argv: object) -> str:
    print("+", *argv, flush=True)
    return subprocess.run([*map(str, argv)], check=True, stdout=subprocess.PIPE, text=True).stdout


def driver_of(account: Account, config: GroupConfig, recipe: str, *arguments: str) -> AsgDriver:
    async def publish(version: str, gate: Gate) -> None:
        await gate()
        run(ROOT / "deploy" / recipe / "publish", *arguments, version)

    return AsgDriver(config, account.aws, publish)


async def roll_out(driver: AsgDriver) -> None:
    """Publish the new version, replace every instance, and publish again without effect."""
    before = await driver.describe(fresh=True)
    assert before.active
    assert {p.kind for p in before.problems} <= {"interference"}, before.problems
    await driver.publish(NEW, checkpoint)
    published = await driver.describe()
    assert [(m.id, m.outdated) for m in published.active] == [(m.id, True) for m in before.active]
    await driver.hold()
    for machine in before.active:
        if before.surges:
            await driver.surge(before.size + 1, checkpoint)
        await driver.retire(machine.id, machine.name, checkpoint, shrink=before.surges)
    await driver.restore(before.settings, before.size + 1)
    await driver.publish(NEW, checkpoint)
    after = await driver.describe()
    assert [m.outdated for m in after.active] == [False] * before.size
    assert (after.revision, after.settings) == (published.revision, before.settings)


def create_kops_cluster(account: Account, home: Path) -> None:
    """Create a cluster whose assets are placeholders, so that kOps downloads nothing."""
    (home / "channel").write_text("spec: {}\n")
    images = (
        "kops-utils-cp",
        "kops-controller",
        "kops-channels",
        "dns-controller",
        "kube-apiserver-healthcheck",
    )
    s3 = account.client("s3")
    s3.create_bucket(Bucket="kops", CreateBucketConfiguration={"LocationConstraint": REGION})
    for arch in ("amd64", "arm64"):
        files = [f"linux/{arch}/{name}" for name in ("nodeup", "protokube", "channels")]
        for file in (*files, *(f"images/{name}-{arch}.tar.gz" for name in images)):
            key = f"1.36.2/{file}.sha256"
            s3.put_object(Bucket="kops", Key=key, Body="0" * 64, ACL="public-read")
    os.environ |= {
        "HOME": str(home),
        "KUBECONFIG": str(home / "kubeconfig"),
        "AWS_REGION": REGION,
        "S3_ENDPOINT": account.url,
        "S3_REGION": REGION,
        "S3_ACCESS_KEY_ID": "nobody",
        "S3_SECRET_ACCESS_KEY": "nothing",
        "KOPS_STATE_STORE": "s3://kops/state",
        "KOPS_BASE_URL": f"{account.url}/kops/1.36.2",
    }
    image = account.image
    ec2_backends[DEFAULT_ACCOUNT_ID][REGION].amis[image].architecture = "x86_64"
    run(
        *("kops", "create", "cluster", CLUSTER, "--cloud=aws", f"--zones={REGION}a", "--dns=none"),
        *(f"--kubernetes-version={OLD}", f"--channel=file://{home}/channel", f"--image={image}"),
        *("--networking=kubenet", "--node-count=2", "--node-size=t3.medium"),
        "--control-plane-size=t3.medium",
    )
    run("kops", "update", "cluster", CLUSTER, "--create-kube-config=false", "--yes")


async def record(account: Account, nodes: dict[str, Any]) -> list[GroupConfig]:
    """Save the AWS responses that `pawl init` and `pawl plan` read, and return the groups."""
    responses = {}

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        response = await account.aws(service, operation, **arguments)
        del response["ResponseMetadata"]
        for version in response.get("LaunchTemplateVersions", ()):
            data = version["LaunchTemplateData"]  # The user data is kOps's own boot script.
            data["UserData"] = hashlib.sha256(data["UserData"].encode()).hexdigest()
        responses[f"{operation} {json.dumps(arguments)}"] = response
        return response

    found = await discover(lambda _: aws, nodes, "", 443)
    groups = [GroupConfig(**entry) for entry in found.sections["groups"]]
    for group in groups:
        await AsgDriver(group, aws, lambda _: checkpoint()).describe()
    text = json.dumps({"nodes": nodes, "responses": responses}, default=str)
    (FIXTURES / "kops/aws.json").write_text(text + "\n")
    return groups


async def kops(account: Account) -> None:
    # moto fails if the group does not exist yet.
    AutoScalingResponse.describe_warm_pool = lambda _: ActionResult({})
    with tempfile.TemporaryDirectory() as home:
        create_kops_cluster(account, Path(home))
        spec = run("kops", "get", "cluster", "--name", CLUSTER, "--output", "yaml")
        (FIXTURES / "kops/cluster.yaml").write_text(spec.replace(home, ""))
        run(ROOT / "deploy/kops/publish", CLUSTER, "control-plane", NEW)
        listed = run(
            "kops",
            "get",
            "instances",
            "--name",
            CLUSTER,
            "--output=json",
            "--api-server=https://127.0.0.1:1",
        )
        (FIXTURES / "kops/instances.json").write_text(listed)
        nodes = {
            f"aws:///{REGION}a/{i['id']}": "worker"
            if "nodes" in i["instanceGroup"]
            else "control-plane"
            for i in json.loads(listed)
        }
        for group in await record(account, nodes):
            scope = group.name if group.role == "worker" else group.role
            await roll_out(driver_of(account, group, "kops", CLUSTER, scope))
        run("kops", "update", "cluster", CLUSTER, "--create-kube-config=false", "--prune", "--yes")
        assert "NeedsUpdate" not in run("kops", "rolling-update", "cluster", CLUSTER, "--cloudonly")


if __name__ == "__main__":
    with moto() as url:
        os.environ["AWS_ENDPOINT_URL"] = url
        anyio.run({"kops": kops}[sys.argv[1]], Account(url))
    print("passed")

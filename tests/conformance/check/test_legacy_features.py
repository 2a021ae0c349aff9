"""The objects of a cluster decide some release notes."""

from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from pawl.check.adapters.legacy_features import legacy_features
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.kube.kinds import PATHS
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio


async def test_users_are_found_unless_a_csi_driver_serves_them(tmp_path: Path) -> None:
    template = {"template": {"spec": {"volumes": [{"name": "rbd", "cephfs": {}}]}}}
    env = [{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "p", "key": "A"}}}]
    objects = {
        "Job": [{"spec": {"template": {"spec": {"initContainers": [{"env": env}]}}}}],
        "PersistentVolume": [{"spec": {"cinder": {}}}, {"spec": {"awsElasticBlockStore": {}}}],
        "StorageClass": [{"provisioner": "kubernetes.io/glusterfs"}, {"provisioner": "a.io/rbd"}],
        "CSIDriver": [{"metadata": {"name": "ebs.csi.aws.com"}}],
        "CronJob": [{"spec": {"jobTemplate": {"spec": template}}}],
        "Pod": [{"spec": {"containers": [{"args": ["--feature-gates=IPv6DualStack=true"]}]}}],
    }
    named = {"metadata": {"namespace": "shop", "name": "a"}}
    routes: dict[str, Any] = {
        path: (200, {"items": [named | item for item in objects.get(kind, ())]})
        for kind, path in PATHS.items()
    }
    async with (
        fake_api(tmp_path, routes) as (_, path),
        aclosing(KubeClient(path, "", 60.0)) as client,
    ):
        assert await legacy_features(client) == {
            "cinder": ["PersistentVolume a"],
            "glusterfs": ["StorageClass a"],
            "cephfs": ["CronJob shop/a"],
            "fileKeyRef": ["Job shop/a"],
            "IPv6DualStack": ["Pod shop/a"],
        }
        routes[PATHS["Pod"]] = (403, {})
        assert await legacy_features(client) is None

"""The rollback readiness checks and the rehearsal each find what real old binaries lose."""

import asyncio
import json
import subprocess
from collections.abc import Iterable
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.rehearsals.inputs import as_rollback
from pawl.check.adapters.rollback import check_objects
from pawl.check.adapters.scan import storage_versions
from pawl.check.adapters.scan.live import LiveObjects
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.rollback.versions import Downgrade
from pawl.core.adapters.etcd.gateway import Gateway
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.findings import Finding
from pawl.core.model.settings.access import EtcdConfig
from pawl.core.release_data.store import default_release_data
from pawl.rehearsal.launcher import rehearse
from support.ports import free_ports
from support.sandbox import needs_sandbox
from support.source_cluster import (
    Creation,
    Source,
    control_plane,
    inputs_for,
    named,
    save_snapshot,
)
from support.versioned_apiserver import api_server

pytestmark = [needs_sandbox, pytest.mark.conda, pytest.mark.full]
CONTAINER = {"name": "app", "image": "registry.invalid/app:1"}
RESTARTS = {"R003 StatefulSet shop/db0", "R003 StatefulSet shop/db1"}
"""1.33 restarts StatefulSets whose revision 1.34 created (see kubernetes/kubernetes#134773)."""
JOB = (
    "/apis/batch/v1/namespaces/shop/jobs",
    named(
        "job", spec={"template": {"spec": {"restartPolicy": "Never", "containers": [CONTAINER]}}}
    ),
)


def deployment(name: str, **pod: Any) -> Creation:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [CONTAINER], **pod}}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return "/apis/apps/v1/namespaces/shop/deployments", named(name, spec=spec)


def summarize(found: Iterable[Finding]) -> set[str]:
    print(*(each.sentence() for each in found), "", sep="\n")
    return {f"{each.code[5:]} {each.subject} {each.about.part}".strip() for each in found}


async def scan(at: Path, url: str, etcd: str, downgrade: Downgrade) -> list[Finding]:
    ca, cert, key = (str(at / name) for name in ("ca.crt", "admin.crt", "admin.key"))
    kubeconfig = {
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": ca}}],
        "users": [{"name": "test", "user": {"client-certificate": cert, "client-key": key}}],
    }
    (at / "kubeconfig").write_text(json.dumps(kubeconfig))
    async with (
        aclosing(KubeClient(at / "kubeconfig", url, 60)) as client,
        aclosing(Gateway(EtcdConfig(ca=ca, cert=cert, key=key), 60)) as gateway,
    ):
        stored = partial(storage_versions.read, gateway, [etcd], storage_versions.StorageLayout())
        return await check_objects(LiveObjects(client, url, stored), ObjectCheck(downgrade))


def findings(
    at: Path, new: str, old: str, *extra: Creation, flags: tuple[str, ...] = ()
) -> tuple[set[str], set[str]]:
    """Create a cluster, and return the findings from the release data and from the rehearsal."""
    source = Source(version=new, apps=1, extra=extra, api_server_flags=flags)
    inputs = inputs_for(save_snapshot(source, at / "snapshot.db"), new)
    downgrade = Downgrade(default_release_data(), new[:4], old[:4], flags)
    restore = [inputs.etcdutl, "snapshot", "restore", inputs.snapshot, f"--data-dir={at}/etcd"]
    subprocess.run(restore, check=True, capture_output=True)
    binaries, (port,) = (Path(inputs.current.api_server.binary), Path(inputs.etcd)), free_ports(1)
    services = "--service-cluster-ip-range=198.19.0.0/16"
    with api_server(*binaries, at, services, *flags, etcd_port=port) as api:
        url = str(api.base_url).rstrip("/")
        scanned = summarize(asyncio.run(scan(at, url, f"http://127.0.0.1:{port}", downgrade)))
    inputs = replace(
        inputs, current=control_plane(new, flags), defaulted_fields=downgrade.defaulted_fields
    )
    result = asyncio.run(rehearse(as_rollback(inputs, control_plane(old, flags))))
    print([(stage.name, stage.status, stage.seconds) for stage in result.stages])
    assert not result.reason
    return scanned, summarize(result.findings)


def test_1_31_cannot_decode_a_newer_storage_version(tmp_path: Path) -> None:
    scanned, rehearsed = findings(
        tmp_path,
        "1.32.3",
        "1.31.4",
        ("/apis/resource.k8s.io/v1alpha3/deviceclasses", named("gpu", spec={})),
        flags=("--feature-gates=DynamicResourceAllocation=true", "--runtime-config=api/all=true"),
    )
    assert scanned == {"B001 resource deviceclasses.resource.k8s.io"}
    assert scanned <= rehearsed


def test_1_32_hides_a_service_range_drops_a_field_and_rejects_a_value(tmp_path: Path) -> None:
    scanned, rehearsed = findings(
        tmp_path,
        "1.33.4",
        "1.32.3",
        ("/apis/networking.k8s.io/v1/servicecidrs", named("more", spec={"cidrs": ["10.9.0.0/24"]})),
        deployment("labeled", securityContext={"seLinuxChangePolicy": "Recursive"}),
        deployment("search", dnsConfig={"searches": ["_sip.example.com"]}),
    )
    both = {"B002 ServiceCIDR more", "B003 Deployment shop/labeled seLinuxChangePolicy"}
    assert scanned == {*both, "B003 Deployment shop/search searches"}
    assert rehearsed == {*both, "B007 Deployment shop/search"}


def test_1_33_hides_a_device_class_and_drops_pod_level_resources(tmp_path: Path) -> None:
    scanned, rehearsed = findings(
        tmp_path,
        "1.34.3",
        "1.33.4",
        ("/apis/resource.k8s.io/v1/deviceclasses", named("gpu", spec={})),
        deployment("limited", resources={"limits": {"memory": "64Mi"}}),
    )
    assert scanned == {"B002 DeviceClass gpu", "B003 Deployment shop/limited resources"}
    assert rehearsed == scanned | RESTARTS


@pytest.mark.parametrize(
    ("new", "old"), [("1.34.3", "1.33.4"), ("1.33.4", "1.32.3"), ("1.31.4", "1.30.3")]
)
def test_cluster_that_uses_nothing_new_has_no_blocker(tmp_path: Path, new: str, old: str) -> None:
    defaults = deployment("defaults", hostUsers=True)
    restarts = RESTARTS if new == "1.34.3" else set()
    assert findings(tmp_path, new, old, JOB, defaults) == (set(), restarts)

"""Roll back a completed kubeadm upgrade under load, from a workstation without its journal."""

import json
from pathlib import Path
from typing import Any

import pytest

from lab.kubeadm.releases import PAUSE
from lab.versions import RECENT_UPGRADES, resolve
from support.lab.api_user import CONFIG_MAPS, ApiUser
from support.lab.census import Key, lost_objects, take_census
from support.lab.discovery import workstation
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, assert_runs
from support.lab.machines import LabMaker
from support.lab.operations import ListedPlan
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.version_results import assert_no_user_impact, record

DEVICE_CLASS = Key("deviceclasses.resource.k8s.io", "", "accelerator")
DEVICE_API = Key("apiservices.apiregistration.k8s.io", "", "v1.resource.k8s.io")
LIMITED = Key("deployments.apps", "default", "limited")
WRITTEN = Key("configmaps", "default", "after-upgrade")
ANNOUNCED = {("PAWL-B002", "DeviceClass accelerator"), ("PAWL-B003", "Deployment default/limited")}
POD_RESOURCES = {"limits": {"memory": "64Mi"}}
RUN_SECONDS = 7200


def upgrade(pawl: Pawl, version: str) -> None:
    pawl.plan("--to", version, "--etcd", "keep")
    run = PawlRun(pawl)
    run.assert_completes(RUN_SECONDS)


def create(user: ApiUser, path: str, key: Key, **fields: Any) -> None:
    user.request("POST", path, json.dumps({"metadata": {"name": key.name}, **fields})).read()


def use_features_of_1_34(user: ApiUser) -> None:
    create(user, "/apis/resource.k8s.io/v1/deviceclasses", DEVICE_CLASS, spec={})
    labels = {"app": LIMITED.name}
    pod = {
        "resources": POD_RESOURCES,
        "containers": [{"name": "pause", "image": f"registry.k8s.io/pause:{PAUSE}"}],
    }
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    create(user, "/apis/apps/v1/namespaces/default/deployments", LIMITED, spec=spec)


def is_api_server_stop(event: Event) -> bool:
    return (
        (event["event"], event.get("effect")) == ("effect-done", "stop")
        and event["step"].startswith("rollback/control-plane/")
        and event["target"] == "cp-2/kube-apiserver"
    )


@pytest.mark.parametrize(
    "minors", [("1.33", "1.34"), ("1.30", "1.31"), *RECENT_UPGRADES], ids="-".join
)
def test_completed_upgrade_is_rolled_back_without_loss(
    minors: tuple[str, str], lab_maker: LabMaker, tmp_path: Path
) -> None:
    old, new = (resolve("kubernetes", minor) for minor in minors)
    shape = {"layout": "kubeadm", "control_planes": 3, "workers": 2}
    lab = lab_maker(f"r{minors[0][2:]}", kubernetes=minors[0], to=minors[1:], **shape)
    cluster, uses_new_features = Cluster(lab, tmp_path), minors[1] == "1.34"
    first, second = (workstation(lab, tmp_path / name, minors) for name in ("first", "second"))
    user = cluster.api_user()
    with user:
        upgrade(first, new)
        assert_runs(cluster, new)
        create(user, CONFIG_MAPS, WRITTEN, data={"version": new})
        if uses_new_features:
            use_features_of_1_34(user)
            for code, subject in ANNOUNCED:
                second("check", "waive", code, subject, "--reason", "nothing depends on it")
            wait_until_healthy(lab)
        before, upgraded = second.complete_status(), take_census(user)
        upgraded = {k: v for k, v in upgraded.items() if "pawl-probe" not in k}  # being deleted

        plan = second.json("rollback")
        second.digest = plan["digest"]
        announced = {(f["code"], f["subject"]) for f in plan["findings"] if "-B" in f["code"]}
        second("approve", second.digest)
        listed = ListedPlan.read(second.config, second.digest)
        killed = PawlRun(second)
        assert any(map(is_api_server_stop, killed.events(RUN_SECONDS))), killed.diagnostics()
        killed.kill()
        resumed = PawlRun(second)
        resumed.assert_completes(RUN_SECONDS)
        after, rolled_back = second.complete_status(), take_census(user)
        lost = lost_objects(upgraded, rolled_back)
        print(f"{len(upgraded)} objects, lost: {lost}, announced: {announced}", flush=True)
        print(f"{user.requests} requests, failed: {user.failures}", flush=True)

        lab.add("worker-3", "worker")
        assert_runs(cluster, old)
        cluster.ssh("cp-1", *KUBECTL, "get", "node", "worker-3")
        upgrade(workstation(lab, tmp_path / "third", minors), new)
        assert_runs(cluster, new)

    assert rolled_back[WRITTEN]["data"] == {"version": new}
    assert lost == ({DEVICE_CLASS, DEVICE_API} if uses_new_features else set())
    assert lost_objects(upgraded, take_census(user)) <= {DEVICE_API}
    assert announced == (ANNOUNCED if uses_new_features else set())
    assert plan["skipped_checks"] == []
    if uses_new_features:
        assert rolled_back[LIMITED]["spec"]["template"]["spec"]["resources"] == POD_RESOURCES
    measured = second.measured()
    assert_no_user_impact(measured)
    record(f"rollback-{'-'.join(minors)}", "kubeadm", before, after, measured, "killed once")
    listed.assert_covers_run()

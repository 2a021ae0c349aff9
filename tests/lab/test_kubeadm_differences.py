"""pawl leaves the same cluster as `kubeadm upgrade`, and kubeadm can still manage it.

Two identical one-node clusters are upgraded, one after the other.
"""

import json
import re
import shlex
from collections.abc import Callable
from typing import Any

import pytest
import yaml

from lab.cluster import Lab
from lab.kubeadm.node import unpin_etcd
from support.lab.discovery import initialized_pawl
from support.lab.documented_upgrade import IGNORE_PREFLIGHT_FLAG, DocumentedUpgrade
from support.lab.fault_injection import Cluster, eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, assert_runs, images, kubeadm_config
from support.lab.kubeadm_differences import (
    EXPECTED,
    Snapshot,
    differences,
    replaced_credentials,
    take_snapshot,
)
from support.lab.machines import LabMaker
from support.paths import ROOT
from support.versions import PREBUILT

OLD, NEW = PREBUILT
ETCD = "3.6.14"
"""It is newer than the etcd of kubeadm 1.34, like the release that pawl installs by default."""
LAB = {"layout": "kubeadm", "kubernetes": OLD, "to": (NEW,), "workers": 0, "audit": True}
SYSTEM = (*KUBECTL, "-n", "kube-system")
JOIN_SECONDS = 600
Snapshots = tuple[Snapshot, Snapshot]


def edit_config_map(cluster: Cluster, name: str, key: str, edit: Callable[[str], str]) -> None:
    old = json.loads(cluster.ssh("cp-1", *SYSTEM, "get", "cm", name, "-o", "json"))["data"][key]
    assert edit(old) != old
    patch = json.dumps({"data": {key: edit(old)}})
    cluster.ssh("cp-1", *SYSTEM, "patch", "cm", name, "-p", patch)


def set_kubeadm_config(cluster: Cluster, config: dict[str, Any]) -> None:
    text = yaml.safe_dump(config)
    edit_config_map(cluster, "kubeadm-config", "ClusterConfiguration", lambda _: text)


def customize(cluster: Cluster) -> Snapshot:
    """Make changes that kubeadm keeps, and two manual edits that it discards."""
    wait_until_healthy(cluster.lab)
    edit_config_map(cluster, "coredns", "Corefile", lambda t: t.replace("cache 30", "cache 60"))
    edit_config_map(cluster, "kubelet-config", "kubelet", lambda t: f"{t}podPidsLimit: 4096\n")
    cluster.ssh("cp-1", "echo 'podPidsLimit: 4096' >>/var/lib/kubelet/config.yaml")
    edit_config_map(
        cluster,
        "kube-proxy",
        "config.conf",
        lambda text: yaml.safe_dump(yaml.safe_load(text) | {"metricsBindAddress": "0.0.0.0:10249"}),
    )
    cluster.ssh("cp-1", *SYSTEM, "set", "env", "deployment/coredns", "TEAM=platform")
    cluster.ssh("cp-1", *SYSTEM, "rollout", "status", "deployment/coredns")
    manifest = "/etc/kubernetes/manifests/kube-scheduler.yaml"
    add_flag = shlex.quote("s/^    - kube-scheduler$/&\\n    - --v=1/")
    cluster.ssh("cp-1", f"sed {add_flag} {manifest} >/root/edited && cat /root/edited >{manifest}")
    query = (*SYSTEM, "get", "pods", "-l", "component=kube-scheduler", "-o", "json")
    eventually("the edited scheduler", lambda: "--v=1" in cluster.ssh("cp-1", *query))
    wait_until_healthy(cluster.lab, all_mirror_pods=True)
    return take_snapshot(cluster)


@pytest.fixture(scope="module")
def with_kubeadm(
    lab_maker: LabMaker, created_labs: dict[str, Lab], tmp_path_factory: pytest.TempPathFactory
) -> Snapshots:
    cluster = Cluster(lab_maker("manual", **LAB), tmp_path_factory.mktemp("kubeadm"))
    before = customize(cluster)
    # The lab's mirror lacks kubeadm's default patch release of etcd.
    config = kubeadm_config(cluster)
    config["etcd"]["local"]["imageTag"] = f"{ETCD}-0"
    set_kubeadm_config(cluster, config)
    DocumentedUpgrade(cluster.lab.dir.config, NEW).run()
    wait_until_healthy(cluster.lab)
    unpin_etcd(cluster.lab.spec, cluster.lab.pki)
    after = take_snapshot(cluster)
    created_labs.pop("manual").down()
    return before, after


@pytest.fixture(scope="module")
def with_pawl(
    lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory
) -> tuple[Cluster, Snapshots]:
    directory = tmp_path_factory.mktemp("pawl")
    cluster = Cluster(lab_maker("pawl", **LAB), directory)
    before = customize(cluster)
    pawl = initialized_pawl(cluster.lab, directory)
    pawl.minors = ("1.33", "1.34")
    pawl.plan(f"--to={NEW}", f"--release=3.6={ETCD}")
    pawl.run()
    assert_runs(cluster, NEW)
    return cluster, (before, take_snapshot(cluster))


def test_only_the_documented_differences_remain(
    with_kubeadm: Snapshots, with_pawl: tuple[Cluster, Snapshots]
) -> None:
    page = (ROOT / "docs/explanation/kubeadm.md").read_text()
    assert [name for name in EXPECTED if f"\n| {name} |" not in page] == []
    found = differences(with_kubeadm, with_pawl[1])
    print(*found, sep="\n")
    unexpected = [line for line in found if not any(re.search(p, line) for p in EXPECTED.values())]
    assert not unexpected, "\n".join(unexpected)
    kept = [line for line in found if re.search(EXPECTED["Manual edits"], line)]
    assert {line.split()[0].rpartition("/")[2] for line in kept} == {
        "coredns",
        "kube-scheduler.yaml",
    }
    assert all(line.endswith("(only with pawl)") for line in kept)


def test_node_joins_and_the_next_kubeadm_upgrade_renews_every_certificate(
    with_pawl: tuple[Cluster, Snapshots],
) -> None:
    cluster, (old, upgraded) = with_pawl
    certificates = {
        path
        for path in old.credentials
        if path.endswith((".crt", ".conf")) and not path.endswith(("ca.crt", "kubelet.conf"))
    }
    assert "/etc/kubernetes/pki/etcd/peer.crt" in certificates
    assert certificates <= replaced_credentials(old, upgraded)

    cluster.lab.add("cp-2", "control-plane", versions={"kubernetes": NEW, "etcd": ETCD})
    joined = ("get", "nodes", "-l", "node-role.kubernetes.io/control-plane", "-o", "name")
    eventually("cp-2", lambda: "cp-2" in cluster.ssh("cp-1", *KUBECTL, *joined), JOIN_SECONDS)
    assert_runs(cluster, NEW)
    assert images(cluster, "kube-system", "component=etcd") == {f"etcd:{ETCD}-0"}

    # The mirror has no later release. Like a new image, a new flag changes each manifest, without
    # which kubeadm would skip the component.
    config = kubeadm_config(cluster)
    for component in ("apiServer", "controllerManager", "scheduler"):
        config[component].setdefault("extraArgs", []).append({"name": "v", "value": "0"})
    set_kubeadm_config(cluster, config)
    procedure = DocumentedUpgrade(cluster.lab.dir.config, NEW)
    first = next(host for host in procedure.control_planes if host.name == "cp-1")
    procedure.run_on(first, f"kubeadm upgrade apply v{NEW} --yes {IGNORE_PREFLIGHT_FLAG}")
    wait_until_healthy(cluster.lab)
    assert certificates <= replaced_credentials(upgraded, take_snapshot(cluster))

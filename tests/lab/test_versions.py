"""Upgrade real kubeadm clusters of old and new releases under the prober's load.

Only `make test-extended` runs these tests. Their recorded results (see version_results.py) are the
"tested on a real cluster" entries of docs/reference/support.md.
"""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import yaml

from lab.cluster import Lab
from lab.kubeadm.releases import default_etcd, plan_options
from lab.versions import RECENT_UPGRADES, resolve
from pawl.core.model.version import Minor
from support.lab.fault_injection import Cluster
from support.lab.kubeadm import KUBECTL, PROBES, images, kubeadm_config
from support.lab.pawl_process import PawlRun
from support.lab.version_results import assert_no_user_impact, record


class Upgrade(NamedTuple):
    """One plan: the Kubernetes minors, and the etcd minors before and after (pawl's default)."""

    source: str
    target: str
    etcd: tuple[str, str]
    initial_etcd: str = ""

    @property
    def name(self) -> str:
        return f"kubeadm-{self.source}-{self.target}"


def etcd_of(kubernetes: str) -> str:
    return str(Minor.parse(default_etcd(kubernetes)))


UPGRADES = (
    Upgrade("1.24", "1.25", ("3.5", "3.5")),
    Upgrade("1.30", "1.31", ("3.5", "3.5")),
    Upgrade("1.31", "1.34", ("3.5", "3.6")),
    Upgrade("1.36", "1.37", ("3.6", "3.7"), "3.6.8"),  # kubeadm's etcd needs an extra release
    *(Upgrade(old, new, (etcd_of(old), etcd_of(new))) for old, new in RECENT_UPGRADES),
)
EXTRA_ZONE = "corp.example:53 {\n    forward . 192.0.2.53\n}\n"
CUSTOMIZED = {
    "maxPods of the cluster": 111,
    "maxPods of worker-1": 99,
    "kube-proxy minSyncPeriod": "3s",
    "CoreDNS has the extra zone": True,
    "CoreDNS memory limit": "222Mi",
}


@pytest.fixture
def lab(upgrade: Upgrade, lab_maker: Callable[..., Lab]) -> Iterator[Lab]:
    """Create the cluster of one test, and remove it before the next test creates its own."""
    word = "v" + upgrade.source.replace(".", "")
    created = lab_maker(
        word,
        layout="kubeadm",
        kubernetes=upgrade.source,
        etcd=upgrade.initial_etcd,
        to=(upgrade.target,),
        control_planes=3,
        workers=2,
    )
    yield created
    if created.name.endswith(f"-{word}"):  # keep a lab that PAWL_TEST_LAB names
        created.down()


def kubectl(cluster: Cluster, *arguments: str) -> str:
    return cluster.ssh("cp-1", *KUBECTL, "-n", "kube-system", *arguments)


def config_map(cluster: Cluster, name: str, key: str) -> str:
    return str(json.loads(kubectl(cluster, "get", "configmap", name, "-o", "json"))["data"][key])


def set_config_map(cluster: Cluster, name: str, key: str, text: str) -> None:
    kubectl(cluster, "patch", "configmap", name, "-p", json.dumps({"data": {key: text}}))


def customize(cluster: Cluster) -> None:
    """Change the settings that `CUSTOMIZED` lists, as an administrator would."""
    kubelet = yaml.safe_load(config_map(cluster, "kubelet-config", "kubelet"))
    set_config_map(cluster, "kubelet-config", "kubelet", yaml.safe_dump(kubelet | {"maxPods": 111}))
    path = "/var/lib/kubelet/config.yaml"
    cluster.ssh("worker-1", f"sed -i '/^maxPods:/d' {path} && echo 'maxPods: 99' >>{path}")
    proxy = yaml.safe_load(config_map(cluster, "kube-proxy", "config.conf"))
    proxy["iptables"]["minSyncPeriod"] = "3s"
    set_config_map(cluster, "kube-proxy", "config.conf", yaml.safe_dump(proxy))
    corefile = config_map(cluster, "coredns", "Corefile")
    if EXTRA_ZONE not in corefile:
        set_config_map(cluster, "coredns", "Corefile", corefile + EXTRA_ZONE)
    kubectl(cluster, "set", "resources", "deployment/coredns", "--limits=memory=222Mi")
    kubectl(cluster, "rollout", "restart", "daemonset/kube-proxy")
    for workload in ("deployment/coredns", "daemonset/kube-proxy"):
        kubectl(cluster, "rollout", "status", workload, "--timeout=180s")


def customizations(cluster: Cluster) -> dict[str, Any]:
    """Return the current values of the settings that `CUSTOMIZED` lists."""
    kubelet = yaml.safe_load(config_map(cluster, "kubelet-config", "kubelet"))
    proxy = yaml.safe_load(config_map(cluster, "kube-proxy", "config.conf"))
    pods = kubectl(cluster, "get", "node", "worker-1", "-o", "jsonpath={.status.capacity.pods}")
    limit = "jsonpath={.spec.template.spec.containers[0].resources.limits.memory}"
    return {
        "maxPods of the cluster": kubelet.get("maxPods"),
        "maxPods of worker-1": int(pods),
        "kube-proxy minSyncPeriod": proxy["iptables"]["minSyncPeriod"],
        "CoreDNS has the extra zone": "corp.example:53"
        in config_map(cluster, "coredns", "Corefile"),
        "CoreDNS memory limit": kubectl(cluster, "get", "deployment", "coredns", "-o", limit),
    }


def workers_without_heartbeat(cluster: Cluster) -> set[str]:
    """Return the workers that the controller manager has marked as NotReady in the last hour."""
    selector = "--field-selector=reason=NodeNotReady,source=node-controller"
    events = json.loads(kubectl(cluster, "get", "events", "-A", selector, "-o", "json"))["items"]
    return {event["involvedObject"]["name"] for event in events} & {"worker-1", "worker-2"}


def etcd_minors(state: Any) -> set[str]:
    return {str(Minor.parse(member["version"])) for member in state["members"]}


@pytest.mark.parametrize("upgrade", UPGRADES, ids=lambda upgrade: upgrade.name)
def test_upgrade_under_load_loses_no_write_and_fails_no_request(
    upgrade: Upgrade, lab: Lab, tmp_path: Path
) -> None:
    cluster = Cluster(lab, tmp_path)
    source, target = (resolve("kubernetes", minor) for minor in (upgrade.source, upgrade.target))
    pawl = cluster.operator(policy={"limits": {"min_api_servers": 2}}, probes=PROBES)
    pawl.minors = (upgrade.source, upgrade.target)
    customize(cluster)
    before = pawl.complete_status()
    assert {server["version"] for server in before["api_servers"]} == {source}
    assert etcd_minors(before) == {upgrade.etcd[0]}

    pawl.plan(*plan_options(lab.spec))
    run = PawlRun(pawl)
    run.assert_completes(timeout=3600)

    after = pawl.complete_status()
    assert {server["version"] for server in after["api_servers"]} == {target}
    for host in ("cp-1", "cp-2", "cp-3"):
        manifest = cluster.ssh(host, "cat", "/etc/kubernetes/manifests/kube-apiserver.yaml")
        assert "--emulated-version" not in manifest
    assert {controller["version"] for controller in after["controllers"]} == {target}
    assert {(node["kubelet"], node["unschedulable"]) for node in after["nodes"]} == {
        (target, False)
    }
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{target}"}
    assert kubeadm_config(cluster)["kubernetesVersion"] == f"v{target}"
    assert etcd_minors(after) == {upgrade.etcd[1]}
    member_ids = [{m["host"]: m["member_id"] for m in s["members"]} for s in (before, after)]
    assert member_ids[0] == member_ids[1]
    assert customizations(cluster) == CUSTOMIZED
    assert workers_without_heartbeat(cluster) == set()

    measured = pawl.measured()
    assert_no_user_impact(measured)
    record(upgrade.name, "kubeadm", before, after, measured)

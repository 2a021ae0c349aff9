"""Hooks, containerd upgrades and reboots on real kubeadm clusters."""

import json
from collections import Counter
from pathlib import Path

from lab.machines.host import containerd_version
from lab.versions import CONTAINERD
from pawl.core.model.version import release_prefix
from support.lab.fault_injection import Cluster, eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, PROBES
from support.lab.machines import LabMaker
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.version_results import assert_no_user_impact
from support.versions import NEW, OLD

NODES = ("cp-1", "cp-2", "cp-3", "worker-1", "worker-2")
POINTS = ("before_drain", "after_drain", "before_uncordon", "after_uncordon")
HOOK_LOG = "/var/log/hooks.log"
BOOT_ID = "/proc/sys/kernel/random/boot_id"
CONFIG = "/etc/containerd/config.toml"
RECORD = f'echo "$PAWL_HOOK $(cat {BOOT_ID})" >>{HOOK_LOG}'
HOOKS = [
    *({"name": p, "when": p, "run_on": "host", "command": ["sh", "-c", RECORD]} for p in POINTS),
    {
        "name": "announce",
        "when": "after_uncordon",
        "run_on": "workstation",
        "command": ["sh", "-c", 'echo "$PAWL_NODE" >>announced'],
    },
]


def node_versions(pawl: Pawl) -> dict[str, tuple[str, str]]:
    """Return the kubelet and containerd versions of the nodes, which must all be in service."""
    nodes = pawl.complete_status()["nodes"]
    assert [n["name"] for n in nodes if n["unschedulable"] or not n["ready"]] == []
    return {
        n["name"]: (n["kubelet"], release_prefix(n["runtime"].partition("://")[2])) for n in nodes
    }


def assert_runs_pods(cluster: Cluster, node: str) -> None:
    """Assert that the node's runtime can start a new pod and delete it."""
    spec = json.dumps({"spec": {"nodeName": node, "terminationGracePeriodSeconds": 1}})
    image = "--image=registry.k8s.io/pause:3.10.2"
    cluster.ssh("cp-1", *KUBECTL, "run", "probe", image, f"--overrides={spec}")
    cluster.ssh("cp-1", *KUBECTL, "wait", "--for=condition=Ready", "--timeout=180s", "pod/probe")
    cluster.ssh("cp-1", *KUBECTL, "delete", "--timeout=180s", "pod/probe")


def is_reboot_of_cp_2(event: Event) -> bool:
    effect = (event["event"], event.get("effect"), event.get("target"))
    return effect == ("effect-intended", "reboot", "cp-2")


def test_one_drain_upgrades_kubernetes_and_containerd_and_reboots(
    lab_maker: LabMaker, tmp_path: Path
) -> None:
    old_containerd = containerd_version()
    assert old_containerd.startswith("1."), "lab nodes start with the host's containerd"
    lab = lab_maker("maintain", layout="kubeadm", kubernetes=OLD, control_planes=3, workers=2)
    cluster = Cluster(lab, tmp_path)
    pawl = cluster.operator(policy={"limits": {"min_api_servers": 2}}, probes=PROBES, hooks=HOOKS)
    boot_ids = {node: cluster.ssh(node, "cat", BOOT_ID) for node in NODES}
    config = cluster.ssh("worker-1", "cat", CONFIG)
    pawl.plan("--to", NEW, "--etcd", "keep", "--containerd", CONTAINERD, "--reboot", "always")

    # pawl dies after cp-2 has shut down, with its etcd member and API server stopped.
    machine = lab.machine("cp-2")
    init = machine.leader()
    killed = PawlRun(pawl)
    killed.until(is_reboot_of_cp_2)
    eventually("cp-2 shuts down", lambda: machine.leader() != init)
    killed.kill()
    killed.finish()
    run = PawlRun(pawl)
    run.assert_completes()

    assert node_versions(pawl) == dict.fromkeys(NODES, (NEW, CONTAINERD))
    assert Counter(killed.done("cordon") + run.done("cordon")) == dict.fromkeys(NODES, 1)
    assert sorted((pawl.config.parent / "announced").read_text().split()) == sorted(NODES)
    for node in NODES:
        assert (
            lab.machine(node).dir.console.read_text(errors="replace").count("ended with 133") == 1
        )
        before, after = boot_ids[node], cluster.ssh(node, "cat", BOOT_ID)
        assert before != after
        expected = [
            f"{p} {boot}" for p, boot in zip(POINTS, (before, before, after, after), strict=True)
        ]
        assert cluster.ssh(node, "cat", HOOK_LOG).splitlines() == expected

    assert_no_user_impact(pawl.measured())

    # Only the registry settings lead to this image, which no worker has pulled.
    assert cluster.ssh("worker-1", "cat", CONFIG) == config
    cluster.ssh("worker-1", "crictl", "pull", f"registry.k8s.io/kube-scheduler:v{NEW}")

    last = max(i for i, step in enumerate(pawl.steps) if step["action"].get("node"))
    node = pawl.steps[last]["action"]["node"]
    assert_runs_pods(cluster, node)
    pawl("rollback", "--to", OLD, "--node", node, "--yes", "--no-probe")
    assert node_versions(pawl) == dict.fromkeys(NODES, (NEW, CONTAINERD)) | {
        node: (OLD, old_containerd)
    }
    assert_runs_pods(cluster, node)
    lab.down()


def test_containerd_packages_are_installed_and_rolled_back(
    lab_maker: LabMaker, tmp_path: Path
) -> None:
    """Nothing reboots, so the DaemonSet pods and static pods are restarted by pawl alone."""
    lab = lab_maker(
        "packages", layout="kubeadm", kubernetes=OLD, workers=2, containerd_target=CONTAINERD
    )
    cluster, nodes = Cluster(lab, tmp_path), ("cp-1", "worker-1", "worker-2")
    pawl = cluster.operator()

    def assert_installed(version: str) -> None:
        assert node_versions(pawl) == dict.fromkeys(nodes, (OLD, version))
        for node in nodes:
            package = cluster.ssh(
                node, "dpkg-query", "-W", "-f", "${Version} ${db:Status-Want}", "containerd"
            )
            assert package == f"{version}-1.1 hold"
            assert (
                cluster.ssh(
                    node, "find /proc/[0-9]*/exe -lname '*shim* (deleted)' 2>/dev/null || true"
                )
                == ""
            )
            assert_runs_pods(cluster, node)

    for node in nodes:
        cluster.ssh(node, "apt-mark", "hold", "containerd")
    out = tmp_path / "plan.json"
    words = ("plan", "--containerd", CONTAINERD, "--out", str(out))
    wait_until_healthy(lab)
    pawl(*words)
    pawl.digest = json.loads(out.read_text())["digest"]
    pawl("approve", pawl.digest)
    pawl.run()
    assert_installed(CONTAINERD)

    pawl("rollback", pawl.json("runs")[0]["run"], "--yes", "--no-probe")
    assert_installed(containerd_version())

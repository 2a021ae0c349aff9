"""Tests the list of a plan's operations on each host, and the labs' comparison with a debug log."""

from functools import cache
from inspect import iscoroutinefunction, signature

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.operations import list_operations
from pawl.app.planning.plan import plan as create_plan
from pawl.core.adapters.hosts import operations
from pawl.core.adapters.hosts.ssh import GUARD
from pawl.core.model.actions import SyncKubeadmConfig
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.operations import HostOperations
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.planning import render
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.hooks import Hooks
from pawl.core.ports.hosts import Hosts, Kubeadm, Runtime
from pawl.core.report.runbook import render_runbook
from pawl.simulator.cluster import SimCluster
from pawl.simulator.machine import release_checksums
from pawl.simulator.operations import _Recorder
from pawl.simulator.virtual import run_virtual
from support.lab.operations import unlisted_commands
from support.sim.harness import build_plan, run_plan
from support.sim.rollback import FAST_POLICY, planned_rollback

OLD, NEW = "1.33.4", "1.34.3"
FILES = dict.fromkeys(("kubeadm", "kubeadm.deb", "kubectl.deb", "kubelet.deb"), "0" * 64)
SOURCES = "/etc/apt/sources.list.d/kubernetes.list"
Inputs = tuple[Plan, ClusterState, Config]


def packaged_cluster() -> SimCluster:
    """Return a kubeadm cluster that pawl has never changed."""
    cluster = SimCluster(
        kubeadm=True, workers=2, kubernetes=OLD, policy=FAST_POLICY,
        elections=None, workloads=False,
    )  # fmt: skip
    cluster.config = replace(cluster.config, layout=cluster.config.layout.for_cluster("sim"))
    for version in (OLD, NEW):
        cluster.world.releases["kubelet", version, ""] = (
            release_checksums("kubelet", version) | FILES
        )
    for host in (h for h in cluster.world.hosts.values() if h.current):
        host.unstaged, host.package_sources = set(host.current.items()), {SOURCES: ("1.33",)}
    return cluster


@cache
def inputs() -> tuple[Inputs, Inputs]:
    """Return an upgrade and its rollback, each with the state before its run."""

    async def upgrade() -> tuple[Inputs, Inputs]:
        cluster = packaged_cluster()
        plan = await create_plan(cluster.session(), Goal(kubernetes=NEW, etcd="keep"))
        before = cluster.state()
        ended = await run_plan(cluster, plan)
        assert ended.outcome == "done", ended.why
        rollback = await planned_rollback(cluster.session())
        return (plan, before, cluster.config), (rollback, cluster.state(), cluster.config)

    return run_virtual(upgrade())


@cache
def listed(direction: int) -> HostOperations:
    return anyio.run(list_operations, *inputs()[direction])


def lines(direction: int, host: str) -> list[str]:
    return [line for each in listed(direction).hosts[host] for line in each.lines]


@pytest.mark.parametrize(("direction", "version"), [(0, NEW), (1, OLD)])
def test_packages_are_installed_while_the_kubelet_is_stopped(direction: int, version: str) -> None:
    packages = "kubeadm.deb kubectl.deb kubelet.deb"
    assert not listed(direction).gap
    assert [line for line in lines(direction, "worker-1") if not line.startswith(("#", "rm"))] == [
        "systemctl stop kubelet.service",
        f"(cd /opt/pawl/kubelet/{version} && {operations.DPKG} {packages})",
        "systemctl daemon-reload",
        "systemctl start kubelet.service",
    ]


def test_shown_package_commands_are_those_of_the_guard() -> None:
    assert f'{operations.DPKG} "$@"' in GUARD
    assert f'{operations.RPM} "$@"' in GUARD


def test_every_controller_may_be_the_leader_that_stops_with_its_api_server() -> None:
    for host in ("cp-1", "cp-2", "cp-3"):
        stopped = [each.words[1] for each in listed(0).hosts[host] if each.words[0] == "stop-pod"]
        assert stopped.count("kube-scheduler") == stopped.count("kube-apiserver") == 2


def test_saved_objects_are_listed_on_the_host_that_runs_kubeadm() -> None:
    steps = inputs()[0][0].steps
    (host,) = {s.action.host for s in steps if isinstance(s.action, SyncKubeadmConfig)} - {""}
    written = [each.words[1] for each in listed(0).hosts[host] if each.words[0] == "write"]
    assert "/var/lib/pawl/sim.epoch.objects/apply.json" in written


def test_details_and_runbook_show_equal_hosts_once_with_their_disk_space() -> None:
    text = "\n".join(render.host_operations(listed(0)))
    runbook = render_runbook(inputs()[0][0], lambda *_: "", None, listed(0)).replace("\\", "")
    for shown in (text, runbook):
        # The previous packages are staged too, and each release has two binaries.
        assert "worker-1, worker-2 (adds about 305 MiB to /opt/pawl)" in shown
        assert "echo 'set server apiservers/cp-1 state drain' | socat" in shown
        assert "registry.k8s.io" not in shown  # The simulator's images are invented.


def test_list_is_marked_as_incomplete_if_the_simulation_fails() -> None:
    plan, state, config = inputs()[0]
    found = anyio.run(list_operations, plan, replace(state, hosts=state.hosts[1:]), config)
    assert found.notes()[0].startswith("This list is incomplete.")


def test_every_fenced_port_method_is_listed_or_changes_only_records() -> None:
    ports = (Hosts, Runtime, Kubeadm, Hooks, Balancer)
    methods = {n: m for port in ports for n, m in vars(port).items() if iscoroutinefunction(m)}
    fenced = {name for name, method in methods.items() if "epoch" in signature(method).parameters}
    records = {"claim", "postpone_recovery", "watch_cordon", "write_note"}
    records |= {"record_plan", "record_kubelet"}
    recoveries = {"recover", "restore_kubelet_files"}  # A note of the list covers them.
    assert fenced - vars(_Recorder).keys() == records | recoveries


def test_maintenance_lists_hooks_the_runtime_and_the_reboot() -> None:
    async def planned() -> Inputs:
        cluster = SimCluster(etcd=1, control_planes=1, workers=2, containerd="2.1.9")
        hook = HookConfig(name="patch", when="after_drain", run_on="host", command=("dnf", "up"))
        cluster.config = replace(cluster.config, hooks=(hook,))
        target = Target(containerd="2.2.0", hooks=("patch",), reboot="always", nodes=("worker-1",))
        return build_plan(cluster, target), cluster.state(), cluster.config

    found = anyio.run(list_operations, *run_virtual(planned()))
    assert (found.gap, [*found.hosts]) == ("", ["worker-1"])
    shown = {line for each in found.hosts["worker-1"] for line in each.lines}
    assert {"dnf up", "systemctl stop containerd.service", "systemctl reboot"} <= shown


def test_outside_text_stays_in_its_comment() -> None:
    found = HostOperations(hosts={"a": (operations.write("/etc/x\nreboot", "\n```"),)})
    ((_, (line,)),) = found.scripts()
    assert line.startswith("#")
    assert "\n" not in line


RUN = "/bin/sh /var/lib/pawl/guard-1aef952d1771 /var/lib/pawl/sim.epoch 1 10 ''"
UPLOAD = "/opt/pawl/kubelet/.pawl-1.34.3-1"
LISTED = [
    f"ssh worker-1: {RUN} claim",
    f"ssh worker-1: {RUN} cleanup /opt/pawl/kubelet/.pawl-",
    f"ssh worker-1: /bin/sh script:transfers.DOWNLOAD {UPLOAD}/kubeadm.deb 86bc 80138432 300 ''",
    f"ssh worker-1: {RUN} commit {UPLOAD} /opt/pawl/kubelet/1.34.3",
    "ssh worker-1: /bin/sh script:images.PULL registry.k8s.io/coredns/coredns:v1.12.1",
    "ssh worker-1: /bin/sh script:rendering._RENDER_FILES /opt/pawl/kubelet/1.34.3/kubeadm a",
    f"ssh worker-1: {RUN} write /var/lib/kubelet/instance-config.yaml absent 4e82",
    f"ssh worker-1: {RUN} stop kubelet kubelet.service /opt/pawl/kubelet 1.33.4 /var/lib/f ''",
    f"ssh worker-1: {RUN} package /opt/pawl/kubelet/1.34.3 kubeadm.deb kubectl.deb kubelet.deb",
    f"ssh worker-1: {RUN} write {SOURCES} 5f60 9739",
    f"ssh cp-2: {RUN} write /var/lib/pawl/sim.epoch.stopped/kube-apiserver/pod.yaml 9fcc 127c",
    f"ssh cp-2: {RUN} start-pod etcd /etc/kubernetes/manifests/etcd.yaml pod",
    f"ssh lb-1: {RUN} socket /run/haproxy/admin.sock drain cp-1 apiservers",
    "haproxy lb-1: enable health apiservers/cp-1",
]
UNLISTED = [
    f"ssh worker-1: {RUN} reboot 1234",
    f"ssh worker-1: {RUN} write /etc/containerd/config.toml 5f60 9739",
    f"ssh worker-1: {RUN} stop containerd containerd.service",
    f"ssh worker-1: {RUN} start-pod etcd /etc/kubernetes/manifests/etcd.yaml pod",
    f"ssh worker-1: {RUN} package /opt/pawl/kubelet/1.33.4 kubeadm.deb kubectl.deb kubelet.deb",
    f"ssh worker-1: {RUN} commit /opt/pawl/kubelet/.pawl-1.35.0-1 /opt/pawl/kubelet/1.35.0",
    "ssh worker-1: mktemp -d /var/tmp/pawl-restore-XXXXXXXX",
    "ssh worker-1: /bin/sh script:images.PULL registry.k8s.io/etcd:3.6.5-0",
    "ssh cp-1: kubeadm upgrade apply v1.34.3",
    "haproxy lb-1: set server apiservers/cp-1 state maint",
]


def test_comparison_with_a_debug_log_returns_exactly_the_unlisted_commands() -> None:
    log = [f"2027-01-10T13:05:19Z INFO  pawl.{c} -> exit 0 (0.1 s)" for c in (*LISTED, *UNLISTED)]
    assert unlisted_commands(log, listed(0)) == [each.partition(" ")[2] for each in UNLISTED]

"""The host survey of `pawl init`, over a real sshd."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.discovery.read import discover
from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.survey import survey
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.fake_api_server import fake_api
from support.sshd import SSHD, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=())
H2 = HostConfig(name="h2", address="127.0.0.2", roles=())
UNIT_PROPERTIES = """\
ExecStart={ path=/opt/pawl/etcd/current/etcd ; argv[]=/opt/pawl/etcd/current/etcd $FLAGS ; \
ignore_errors=no ; start_time=[n/a] ; pid=7 ; code=(null) ; status=0/0 }
EnvironmentFiles=/etc/etcd/etcd.env (ignore_errors=no)
EnvironmentFile=/etc/etcd/old.env (ignore_errors=yes)
"""
"""systemd prints only one of the last two lines. RHEL 7 prints the second."""
HAPROXY = """\
global
	stats socket /run/haproxy/admin.sock level admin
listen stats
	stats auth admin:secret
backend apiservers
	option httpchk GET /healthz HTTP/1.1 Authorization:secret
	http-check send meth GET uri /readyz?secret hdr Authorization secret
	default-server inter 1s
	server cp-1 10.0.0.11:6443 check
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(
        tmp_path_factory.mktemp("sshd"), ("127.0.0.1", "127.0.0.2", "127.0.0.3"), user="ops"
    ) as config:
        yield config


SYSTEMCTL = """\
#!/bin/sh
for unit; do :; done
printf 'MainPID=%s\\nId=%s\\n' "$(sed -n "s/^$unit //p" "${0%/*}/main-pids")" "$unit"
cat "${0%/*}/units"
"""


def set_main_pids(server: SshConfig, pids: dict[str, int]) -> None:
    """Make the host's systemd report these main processes, by unit name without the suffix."""
    directory = Path(server.key).parent / "sshd-bin"
    (directory / "systemctl").write_text(SYSTEMCTL)
    (directory / "units").write_text(UNIT_PROPERTIES)
    (directory / "main-pids").write_text("".join(f"{u}.service {p}\n" for u, p in pids.items()))


def process(proc: Path, pid: int, binary: str, cgroup: str, *words: str, parent: int = 1) -> None:
    (proc / str(pid)).mkdir(parents=True)
    (proc / str(pid) / "status").write_text(f"Name:\tx\nPPid:\t{parent}\n")
    (proc / str(pid) / "exe").symlink_to(binary)
    (proc / str(pid) / "cgroup").write_text(f"0::{cgroup}\n")
    (proc / str(pid) / "cmdline").write_bytes(b"\0".join(w.encode() for w in words) + b"\0")


async def test_units_static_pods_and_haproxy_are_detected(
    server: SshConfig, tmp_path: Path
) -> None:
    proc, manifests = Path("/dev/shm") / tmp_path.name, tmp_path / "manifests"
    subprocess.run(["rm", "-rf", proc], check=True)
    manifests.mkdir()
    for directory in [tmp_path, *tmp_path.parents][:3]:
        directory.chmod(0o755)
    (manifests / "kube-scheduler.yaml").write_text(
        "spec:\n  containers:\n  - name: kube-scheduler\n    image: x:v1\n"
        "    command:\n    - kube-scheduler\n    - --leader-elect\n"
    )
    (tmp_path / "kubelet.yaml").write_text(f"kind: X\nstaticPodPath: {manifests}/\n")
    (tmp_path / "haproxy.cfg").write_text(HAPROXY)
    (tmp_path / "kubeconfig").write_text("clusters:\n- cluster:\n    server: https://[::1]:6443\n")
    (manifests / "kube-vip.yml").touch()
    own = "/system.slice"
    config = f"--config={tmp_path}/kubelet.yaml"
    process(proc, 7, "/opt/etcd (deleted)", f"{own}/etcd.service", "etcd", "-data-dir", "/d")
    process(
        proc,
        8,
        "/usr/bin/kubelet",
        f"{own}/kubelet.service",
        "kubelet",
        config,
        "--kubeconfig",
        f"{tmp_path}/kubeconfig",
    )
    process(proc, 9, "/usr/bin/kube-apiserver", "/kubepods/pod1/abc", "kube-apiserver")
    process(proc, 10, "/usr/sbin/haproxy", f"{own}/haproxy.service", "haproxy", "-f",
            f"{tmp_path}/haproxy.cfg")  # fmt: skip
    inside = "/kubepods.slice/cri-containerd-1.scope/system.slice"  # For example, kind in a pod.
    process(proc, 11, "/usr/bin/etcd", f"{inside}/etcd.service", "etcd", "--data-dir=/of-a-pod")
    set_main_pids(server, {"etcd": 7, "kubelet": 8, "haproxy": 10, "etcd-events": 12})
    process(proc, 12, "/opt/etcd", f"{own}/etcd-events.service", "etcd")
    (proc / "12/environ").write_bytes(b"ETCD_LISTEN_CLIENT_URLS=https://a:2383\0ETCD_DATA_DIR=/e\0")
    connections = Connections(server, Inventory([H1]))
    try:
        seen = await survey(connections, "h1", 30, str(proc))
    finally:
        await connections.aclose()
        subprocess.run(["rm", "-rf", proc], check=True)
    etcd, events = sorted(
        (p for p in seen.components if p.component == "etcd"), key=lambda p: p.unit, reverse=True
    )
    assert events.unit == "etcd-events.service"
    assert events.flags == ("--listen-client-urls=https://a:2383", "--data-dir=/e")
    assert (etcd.unit, etcd.flag("--data-dir")) == ("etcd.service", "/d")
    assert etcd.start == ("/opt/pawl/etcd/current/etcd", "$FLAGS")

    scheduler = seen.component("kube-scheduler")
    assert scheduler
    assert (scheduler.unit, scheduler.flags) == ("", ("--leader-elect",))
    assert seen.unpackaged, "no package owns the file"
    assert seen.api_server_url == "https://[::1]:6443"
    assert seen.vip_service == f"{manifests}/kube-vip.yml"
    assert seen.manifests == str(manifests)
    assert seen.component("kube-apiserver") is None  # It has no manifest, so it is a workload.
    assert "server cp-1 10.0.0.11:6443" in seen.balancer
    assert "secret" not in seen.balancer
    assert "option httpchk GET /healthz\nhttp-check send uri /readyz\n\tdefault-" in seen.balancer


async def test_only_processes_that_systemd_started_are_components(
    server: SshConfig, tmp_path: Path
) -> None:
    proc, system = tmp_path / "proc", "/system.slice"
    process(proc, 20, "/usr/bin/bash", f"{system}/store.service", "start-etcd.sh")
    process(proc, 21, "/opt/etcd", f"{system}/store.service", "etcd", "--name=a", parent=20)
    process(proc, 22, "/usr/bin/kubelet", "/moved/by/kubelet-cgroups", "kubelet", "--v=2")
    # A user's cron job, and a container that one cgroup v1 hierarchy lists under its runtime.
    process(proc, 30, "/usr/sbin/cron", f"{system}/cron.service", "cron")
    process(proc, 31, "/tmp/keepalived", f"{system}/cron.service", "keepalived", parent=30)
    process(proc, 32, "/usr/bin/containerd", f"{system}/containerd.service", "containerd")
    process(proc, 33, "/kube-apiserver", f"{system}/containerd.service", "x", parent=32)
    # A pod whose binary path looks like a second record that points into its own volume.
    process(tmp_path / "volume", 1, "/x", f"{system}/containerd.service", "keepalived")
    process(proc, 34, f"/a\n{tmp_path}/volume/1\t/keepalived", "/kubepods/pod1/a", "x")
    set_main_pids(server, {"store": 20, "kubelet": 22, "cron": 30, "containerd": 32})
    connections = Connections(server, Inventory([H1]))
    try:
        seen = await survey(connections, "h1", 30, str(proc))
    finally:
        await connections.aclose()
    assert {(p.component, p.unit, p.flags) for p in seen.components} == {
        ("etcd", "store.service", ("--name=a",)),
        ("kubelet", "kubelet.service", ("--v=2",)),
    }
    assert seen.vip_service == ""


def node(
    name: str, address: str, kubelet: str = "v1.36.0", system: str = "linux"
) -> dict[str, object]:
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "nodeInfo": {"kubeletVersion": kubelet, "operatingSystem": system},
    }
    return {"metadata": {"name": name}, "status": status}


async def run_discovery(
    directory: Path,
    ssh: SshConfig,
    *nodes: dict[str, object],
    balancer: tuple[str, str] | None = None,
    common: str = "",
) -> None:
    kubeadm = {"data": {"ClusterConfiguration": f"controlPlaneEndpoint: {common}"}}
    routes: dict[str, Any] = {
        "/api/v1/namespaces/kube-system/configmaps/kubeadm-config": (200, kubeadm),
        "/api/v1/nodes": (200, {"items": nodes}),
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices": (200, {"items": []}),
    }
    async with fake_api(directory, routes) as (_, kubeconfig):
        await discover(kubeconfig, ssh, balancer=balancer)


async def test_all_unknown_host_keys_are_reported_together(
    server: SshConfig, tmp_path: Path
) -> None:
    ssh = replace(server, known_hosts=str(tmp_path / "none"))
    windows = node("win-1", "127.0.0.4", system="windows")  # pawl does not manage this node.
    nodes = node("cp-1", "127.0.0.1"), node("w-1", "127.0.0.2"), windows
    with pytest.raises(ConfigError) as caught:
        await run_discovery(tmp_path, ssh, *nodes, balancer=("lb", "127.0.0.3"))
    first, second, balancer, remedy = caught.value.problems
    assert first.startswith("has no key for cp-1 (127.0.0.1), which presents ssh-ed25519 SHA256:")
    assert second.startswith("has no key for w-1 (127.0.0.2), which presents ssh-ed25519 SHA256:")
    assert "(127.0.0.3)" in balancer
    assert "for host in 127.0.0.1 127.0.0.2 127.0.0.3; do ssh -o UserKnownHostsFile=" in remedy


async def test_unsupported_distribution_is_rejected_before_connecting_to_hosts(
    server: SshConfig, tmp_path: Path
) -> None:
    unreachable = replace(server, port=1)
    with pytest.raises(Refused, match="managed by k3s"):
        await run_discovery(tmp_path, unreachable, node("n", "127.0.0.1", "v1.36.0+k3s1"))


async def test_control_plane_endpoint_that_resolves_only_on_the_hosts_is_reported(
    tmp_path: Path,
) -> None:
    """kubespray writes the name to /etc/hosts on each host."""
    unreachable = SshConfig(known_hosts="", port=1)
    with pytest.raises(ConfigError, match=r"does not resolve here: add `ADDRESS lb\.invalid`"):
        await run_discovery(
            tmp_path, unreachable, node("cp-1", "127.0.0.1"), common="lb.invalid:6443"
        )

"""A stock kubeadm upgrade from a workstation that has only an OpenSSH configuration.

The cluster is behind a bastion with 200 ms of latency. Its hosts forbid TCP forwarding, sudo needs
a password, and the kubeconfig runs a credential plugin.
"""

import base64
import json
import platform
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import yaml
from anyio.from_thread import start_blocking_portal

from lab.cluster import Lab
from lab.kubeadm.releases import plan_options
from lab.machines.network import NETNS, netns
from pawl.core.adapters.config import load_config
from pawl.core.adapters.files import cache_home
from support.lab.fault_injection import QUICK, Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, images, kubeadm_config
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.service_user import ServiceUser
from support.lab.version_results import record
from support.ports import free_port
from support.slow_link import SlowLink

BASTION, NODES = "mirror", ("cp-1", "worker-1")
HOSTS = (*NODES, "lb")
PASSWORD = "correct-horse-battery"
HARDEN = f"""\
set -e
sed -i "s|^ops:[^:]*|ops:$(openssl passwd -6 {PASSWORD})|" /etc/passwd
sed -i 's/NOPASSWD: //' /etc/sudoers
sed -i -e '1i AllowTcpForwarding no' -e '/^Max/d' /etc/ssh/sshd_config
systemctl reload ssh
"""


@contextmanager
def firewall(cluster: Cluster) -> Iterator[None]:
    """Block SSH, the API and etcd for the workstation, and etcd for the bastion too."""
    lab = cluster.lab
    workstation = cluster.ssh(BASTION, "echo $SSH_CLIENT").split()[0]
    blocked = [(workstation, port) for port in (22, 2379, 6443)]
    blocked.append((str(lab.machine(BASTION).address()), 2379))

    def change(operation: str) -> None:
        for host in HOSTS:
            enter = ["nsenter", f"--net={NETNS / netns(lab.name, host)}"]
            for source, port in blocked:
                rule = f"INPUT -s {source} -p tcp --dport {port} -j DROP".split()
                subprocess.run([*enter, "iptables", "-w", operation, *rule], check=True)

    change("-I")
    try:
        yield
    finally:
        change("-D")


@contextmanager
def vpn(lab: Lab, home: Path) -> Iterator[None]:
    """Write a ~/.ssh/config that reaches the bastion over a slow link."""
    port, bastion = free_port(), str(lab.machine(BASTION).address())
    (home / ".ssh").mkdir()
    (home / ".ssh/known_hosts").write_text((lab.dir.ssh / "known_hosts").read_text())
    (home / ".ssh/config").write_text(
        f"Host gate\nHostName 127.0.0.1\nPort {port}\nHostKeyAlias {bastion}\n"
        + "".join(f"Host {h}\nHostName {lab.machine(h).address()}\nProxyJump gate\n" for h in HOSTS)
        + f"Host *\nUser ops\nIdentityFile {lab.dir.ssh}/id_ed25519\n"
    )
    link = SlowLink(0.2).listen("127.0.0.1", port, (bastion, 22))
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(link):
        yield


def exec_kubeconfig(lab: Lab, home: Path) -> Path:
    """Write a kubeconfig whose plugin prints the administrator's client certificate."""
    config = yaml.safe_load(lab.dir.kubeconfig.read_text())
    user, version = config["users"][0], "client.authentication.k8s.io/v1"
    status = {
        f"client{part.title()}Data": base64.b64decode(user["user"][f"client-{part}-data"]).decode()
        for part in ("certificate", "key")
    }
    credential = {"apiVersion": version, "kind": "ExecCredential", "status": status}
    (home / "credential").write_text(json.dumps(credential))
    plugin = {"command": "cat", "args": [f"{home}/credential"], "interactiveMode": "Never"}
    user["user"] = {"exec": {"apiVersion": version, **plugin}}
    (path := home / "kubeconfig").touch(0o600)
    path.write_text(json.dumps(config))
    return path


def initialize(lab: Lab, home: Path) -> Pawl:
    """Run `pawl init` without options, and add only artifact sources, soaks and probe rates."""
    pawl = Pawl(
        lab,
        home / "pawl.yaml",
        HOME=str(home),
        KUBECONFIG=str(exec_kubeconfig(lab, home)),
        PAWL_CACHE=str(cache_home()),
        PAWL_SUDO_PASSWORD=PASSWORD,
    )
    subprocess.run(
        [sys.executable, "-m", "pawl", "init"], cwd=home, env=pawl.environment, check=True
    )
    config = yaml.safe_load(pawl.config.read_text())
    assert config["ssh"] == {"ask_sudo_password": True, "forward": True}
    config["artifacts"] = msgspec.to_builtins(load_config(lab.dir.config).artifacts)
    config["policy"] = {"soak": QUICK["soak"]}
    config["probes"] = {"api_per_second": 1, "etcd_writes_per_second": 2}
    pawl.config.write_text(yaml.safe_dump(config | {"state": f"{home}/state"}))
    return pawl


def test_stock_cluster_is_upgraded_through_a_bastion(lab_maker: LabMaker, tmp_path: Path) -> None:
    lab = lab_maker("bastion", layout="kubeadm", kubernetes="1.29", to=("1.30",))
    cluster, (target,) = Cluster(lab, tmp_path), lab.spec.targets
    for host in HOSTS:
        cluster.ssh(host, HARDEN)
    wait_until_healthy(lab)
    before = Pawl(lab, PAWL_SUDO_PASSWORD=PASSWORD).json("status", ok=(0, 1))

    with firewall(cluster), vpn(lab, tmp_path):
        pawl = initialize(lab, tmp_path)
        plan = pawl.json("plan", *plan_options(lab.spec))
        pawl.digest = plan["digest"]
        pawl(
            "approve", pawl.digest, "plan", *{s["approval"] for s in plan["steps"] if s["approval"]}
        )
        with ServiceUser(lab) as user:
            run = PawlRun(pawl)
            run.assert_completes(timeout=3600)
        after, measured = pawl.json("status", ok=(0, 1)), pawl.measured()

    wait_until_healthy(lab)
    nodes = json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    assert [node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes] == [f"v{target}"] * 2
    servers = images(cluster, "kube-system", "component=kube-apiserver")
    assert servers == {f"kube-apiserver:v{target}"}
    assert kubeadm_config(cluster)["kubernetesVersion"] == f"v{target}"
    for host in NODES:
        assert "\t1.30." in cluster.ssh(host, "dpkg-query -W cri-tools")
        assert cluster.ssh(host, "dpkg --audit") == ""
        assert PASSWORD not in cluster.ssh(host, "journalctl -t sudo")
    assert "refused local port forward" in cluster.ssh("cp-1", "journalctl -t sshd")
    files = [file for file in tmp_path.rglob("*") if file.is_file()]
    assert [file for file in files if PASSWORD.encode() in file.read_bytes()] == []
    assert measured.etcd is not None
    assert (measured.etcd.acked > 0, measured.etcd.lost) == (True, 0)
    note = (
        f"Python {platform.python_version()}, a bastion with 200 ms of latency, a sudo password "
        "and an exec kubeconfig; the only API server and the only worker have downtime "
        f"({len(user.failures['web'])} of {user.requests['web']} application requests failed)"
    )
    record("bastion", "kubeadm", before, after, measured, note)

"""Runs the playbooks of an unmodified Kubespray checkout on a lab with the `bare` layout."""

import os
import shutil
import subprocess
from pathlib import Path

import yaml

from lab.cluster import Lab
from lab.kubeadm.mirror import ROOT
from lab.kubespray import downloads
from lab.machines import host
from lab.machines.cloudinit import USER
from lab.shell import ToolFailed, run
from lab.store import write
from pawl.core.adapters.files import cache_home

_HERE = Path(__file__).parent
_MITOGEN = "mitogen==0.3.54"
"""An Ansible strategy plugin that reuses one Python process per host."""


class Kubespray:
    """Kubespray and its inventory for one lab.

    All machines are workers. All but the last run the control plane, and the last
    `etcd_members` run etcd.

    Attributes:
        inventory: The inventory file. Its `group_vars` start as a copy of Kubespray's sample.
        kubeconfig: The administrator's kubeconfig, which `cluster.yml` writes.
        log: The output of all playbooks.
    """

    def __init__(self, lab: Lab, checkout: Path, etcd_members: int = 1) -> None:
        self.lab, self.checkout, self._etcd_members = lab, checkout, etcd_members
        self._directory = lab.dir.path / "kubespray"
        self._environment = cache_home() / "ansible"
        self.inventory = self._directory / "inventory/inventory.ini"
        self.kubeconfig = self.inventory.parent / "artifacts/admin.conf"
        self.log = self._directory / "ansible.log"

    def install(self) -> None:
        """Install the cluster unless an earlier call completed. Raises `ToolFailed`."""
        marker = self._directory / "installed"
        if marker.exists():
            return
        # Kubespray pins an Ansible release that does not support pawl's Python.
        environment = str(self._environment)
        run(
            ["uv", "venv", "--clear", "--no-project", "--python", ">=3.11,<3.14", environment],
            timeout=300,
        )
        requirements = ("-r", str(self.checkout / "requirements.txt"), _MITOGEN)
        run(["uv", "pip", "install", "--python", environment, *requirements], timeout=900)
        self._write_inventory()
        self.prepare()
        self.playbook("cluster.yml")
        self.kubeconfig.chmod(0o600)
        marker.touch()

    def prepare(self) -> None:
        """Make the machines suitable for the playbooks. Call this again after a reboot."""
        self.playbook(str(_HERE / "prepare.yml"))

    def playbook(self, *arguments: str) -> None:
        """Run `ansible-playbook` in the checkout. Raises `ToolFailed` with the end of the log."""
        (plugins,) = self._environment.glob("lib/*/site-packages/ansible_mitogen/plugins/strategy")
        environment = os.environ | {
            "ANSIBLE_CACHE_PLUGIN_CONNECTION": str(self._directory / "facts"),
            "ANSIBLE_HOME": str(self._directory / "home"),
            "ANSIBLE_SSH_ARGS": "-o UserKnownHostsFile=/dev/null",
            "ANSIBLE_STRATEGY_PLUGINS": str(plugins),
            "ANSIBLE_STRATEGY": "mitogen_linear",
            "LC_ALL": "C.UTF-8",
        }
        command = [str(self._environment / "bin/ansible-playbook"), "-i", str(self.inventory)]
        # The machines have no package repository.
        command += ["--become", "--skip-tags=system-packages", *arguments]
        with self.log.open("a") as log:
            code = subprocess.call(
                command,
                cwd=self.checkout,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        if code:
            output = self.log.read_text()[-6000:]
            raise ToolFailed(f"`ansible-playbook {' '.join(arguments)}` failed:\n{output}")

    def _write_inventory(self) -> None:
        spec, variables = self.lab.spec, self.inventory.parent / "group_vars"
        sample = self.checkout / "inventory/sample/group_vars"
        shutil.copytree(sample, variables, dirs_exist_ok=True)
        mirror = Path(f"/proc/{self.lab.machine('mirror').leader()}/root", ROOT)
        generated = downloads.publish(mirror, spec, self.checkout) | {
            "containerd_version": host.containerd_version(),
            "kube_pods_subnet": str(spec.network.pods),
            "kube_service_addresses": str(spec.network.services),
            "upstream_dns_servers": [str(spec.network.gateway)],
        }
        constant = (_HERE / "lab.yml").read_text()
        write(variables / "k8s_cluster/lab.yml", constant + yaml.safe_dump(generated))
        versions = {
            "kube_version": spec.versions["kubernetes"],
            "etcd_version": spec.versions["etcd"],
        }
        write(variables / "all/versions.yml", yaml.safe_dump(versions))
        nodes = [self.lab.machine(m.name) for m in self.lab.dir.machines() if m.has_kubelet]
        lines = [
            "[kube_node]",
            *(f"{n.name} ansible_host={n.address()} ip={n.address()}" for n in nodes),
            "[kube_control_plane]",
            *(n.name for n in nodes[:-1]),
            "[etcd]",
            *(n.name for n in nodes[-self._etcd_members :]),
            f"[all:vars]\nansible_user={USER}",
            f"ansible_ssh_private_key_file={self.lab.dir.ssh / 'id_ed25519'}\n",
        ]
        write(self.inventory, "\n".join(lines))

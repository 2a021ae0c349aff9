"""After pawl has edited an inventory, ansible-core gives every host the new values."""

import json
import subprocess
import sys
from pathlib import Path

from pawl.core.adapters.config.kubespray import InventoryFiles
from pawl.core.model.facts.kubespray import API_SERVER_ARGS
from pawl.core.model.settings.config import KubesprayConfig
from support.cluster_states import cluster

FILES = {
    "hosts": "[etcd]\netcd-1 etcd_version=3.5.1\netcd-[2:3]\n"
    "[kube_control_plane]\ncp-1\n[kube_node]\nw\n"
    "[k8s_cluster:children]\nkube_control_plane\nkube_node\n[all:vars]\nkube_version = 1.33.0\n",
    "group_vars/all.yml": "# Shared settings\r\npod_infra_version: 3.10\r\nother: |\r\n  text",
    "group_vars/k8s_cluster/a.yml": f"kube_version: '{{{{ x }}}}'\n{API_SERVER_ARGS}:\n  v: '2'\n",
    "host_vars/etcd-2.json": '{"etcd_version": "3.5.2"}',
}
VERSIONS = {"kube_version": "1.34.3", "etcd_version": "3.6.14", "pod_infra_version": "3.10"}


def test_ansible_reads_the_new_values_on_every_host(tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(text.encode())
    inventory = InventoryFiles(KubesprayConfig(inventory=str(tmp_path / "hosts")))
    inventory.write(cluster(), {**VERSIONS, API_SERVER_ARGS: {"shutdown-delay-duration": "5s"}})
    done = subprocess.run(
        [sys.executable, "-m", "ansible", "inventory", "--list", "-i", "hosts"],
        cwd=tmp_path,
        env={"LC_ALL": "C.UTF-8", "ANSIBLE_HOME": str(tmp_path / ".ansible")},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=True,
    )
    hosts = json.loads(done.stdout)["_meta"]["hostvars"]
    assert [VERSIONS.items() <= variables.items() for variables in hosts.values()] == [True] * 5
    assert hosts["cp-1"][API_SERVER_ARGS] == {"shutdown-delay-duration": "5s", "v": "2"}

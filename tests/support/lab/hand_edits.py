"""Adds audit logging and encryption at rest to a kubeadm lab, as an operator would by hand."""

import os
from base64 import b64encode

import yaml

from lab.probe import wait
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.rescue import CONTROL_PLANE

MANIFEST = "/etc/kubernetes/manifests/kube-apiserver.yaml"
POLICY, ENCRYPTION = "/etc/kubernetes/audit/policy.yaml", "/etc/kubernetes/enc/enc.yaml"
FLAGS = (
    f"--audit-policy-file={POLICY}",
    "--audit-log-path=/var/log/kubernetes/audit/audit.log",
    "--audit-log-maxsize=50",
    f"--encryption-provider-config={ENCRYPTION}",
)
MOUNTS = {
    "audit": "/etc/kubernetes/audit",
    "audit-log": "/var/log/kubernetes/audit",
    "enc": "/etc/kubernetes/enc",
}
POLICY_TEXT = """\
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: Metadata, resources: [{resources: [secrets]}]}
"""
ENCRYPTION_TEXT = """\
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aescbc: {keys: [{name: key1, secret: %s}]}
  - identity: {}
"""


def add_audit_and_encryption(cluster: Cluster) -> None:
    """Edit each API server's manifest, but not the `kubeadm-config` ConfigMap."""
    key = b64encode(os.urandom(32)).decode()
    for host in CONTROL_PLANE:
        cluster.write(host, POLICY, POLICY_TEXT)
        cluster.write(host, ENCRYPTION, ENCRYPTION_TEXT % key, "600")
        pod = yaml.safe_load(cluster.ssh(host, f"cat {MANIFEST}"))
        container = pod["spec"]["containers"][0]
        container["command"] += FLAGS
        for name, path in MOUNTS.items():
            container["volumeMounts"].append({"name": name, "mountPath": path})
            directory = {"path": path, "type": "DirectoryOrCreate"}
            pod["spec"]["volumes"].append({"name": name, "hostPath": directory})
        cluster.write(host, "/etc/kubernetes/edited.yaml", yaml.safe_dump(pod), "600")
        cluster.ssh(host, f"mv /etc/kubernetes/edited.yaml {MANIFEST}")

    def has_restarted(host: str) -> bool:
        return POLICY in cluster.ran(host, "ps -o args= -C kube-apiserver").stdout

    wait("the new flags", lambda: all(map(has_restarted, CONTROL_PLANE)), interval=2)
    wait_until_healthy(cluster.lab)

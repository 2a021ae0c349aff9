"""Compares the objects and host files of a cluster that kubeadm upgraded with those after pawl."""

import base64
import hashlib
import io
import json
import re
import tarfile
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from support.lab.fault_injection import Cluster
from support.lab.kubeadm import KUBECTL

_MANIFEST = r"/etc/kubernetes/manifests/[\w-]+\.yaml "
EXPECTED = {
    "Manual edits": r"Deployment/coredns .*TEAM|kube-scheduler\.yaml .*--v=1",
    "Manifest template": _MANIFEST + r".*(\.ports\[|httpGet\.port=)",
    "etcd flags": r"etcd\.yaml .*--(experimental-|feature-gates|watch-progress|initial-cluster)",
    "Graceful shutdown": r"kube-apiserver\.yaml \.spec\.terminationGracePeriodSeconds",
    "kube-proxy's `minReadySeconds`": r"DaemonSet/kube-proxy \.spec\.minReadySeconds",
    "`etcd.local.imageTag`": r"ConfigMap/kubeadm-config .*(local\.imageTag|etcd-image-tag)",
    "The kubelet's `config.yaml`": r"^/var/lib/kubelet/config\.yaml \.",
    "pawl's records": r"^(kube-system/ConfigMap/|/Namespace/)?pawl-",
}
"""A pattern for each row of "Differences from kubeadm upgrade" in docs/explanation/kubeadm.md."""
_KINDS = "cm,deploy,ds,svc,sa,roles,rolebindings,clusterroles,clusterrolebindings,nodes,ns"
_PATHS = (
    "etc/kubernetes etc/apt/sources.list.d etc/containerd etc/cni etc/default etc/systemd/system "
    "var/lib/kubelet/*.yaml var/lib/kubelet/*.env usr/lib/systemd/system/kubelet.service*"
)
_CREDENTIAL = re.compile(r"/etc/kubernetes/(pki/.*|[\w-]+\.conf)")
_VOLATILE = re.compile(
    r"\.status\b|\.metadata\.(uid|resourceVersion|generation|managedFields|creationTimestamp)"
    r"|\.metadata\.annotations\.(deployment\.kubernetes|deprecated\.daemonset)"
)


class Snapshot(NamedTuple):
    """`facts` has one line for each value. `credentials` has their checksums, by path."""

    facts: set[str]
    credentials: dict[str, str]


def take_snapshot(cluster: Cluster, host: str = "cp-1") -> Snapshot:
    facts: list[str] = []
    for item in json.loads(cluster.ssh(host, *KUBECTL, "get", _KINDS, "-A", "-o", "json"))["items"]:
        name = f"{item['metadata'].get('namespace', '')}/{item['kind']}/{item['metadata']['name']}"
        facts += (f"{name} {value}" for value in _values("", item))
    credentials = {}
    command = f"cd / && tar -cz --exclude=etc/kubernetes/tmp {_PATHS} | base64"
    with tarfile.open(fileobj=io.BytesIO(base64.b64decode(cluster.ssh(host, command)))) as archive:
        for member in (m for m in archive if not m.isdir()):
            path, file = f"/{member.name}", member.isfile() and archive.extractfile(member)
            data = file.read() if file else member.linkname.encode()
            facts.append(f"{path} has mode {member.mode:o} and owner {member.uid}")
            if _CREDENTIAL.fullmatch(path):
                credentials[path] = hashlib.sha256(data).hexdigest()
            else:
                facts += (f"{path} {value}" for value in _values("", data.decode(errors="replace")))
    packages = cluster.ssh(
        host, "dpkg --list 'kube*' cri-tools | awk '/^[ih]i/ {print $1, $2, $3}'"
    )
    facts += (f"package {line}" for line in packages.splitlines())
    # Each lab has its own name and address range.
    shared = (re.sub(r"\b(\d+\.){3}\d+\b", "IP", f.replace(cluster.lab.name, "LAB")) for f in facts)
    return Snapshot(set(shared), credentials)


def replaced_credentials(before: Snapshot, after: Snapshot) -> set[str]:
    return {path for path, new in after.credentials.items() if new != before.credentials.get(path)}


def differences(kubeadm: tuple[Snapshot, Snapshot], pawl: tuple[Snapshot, Snapshot]) -> list[str]:
    """Return the facts that only one cluster has after its upgrade, as "FACT (only with TOOL)".

    Each argument has the snapshots before and after the upgrade. Facts that already differed, such
    as tokens, are omitted.
    """
    left, right = (
        after.facts | {f"{path} is replaced" for path in replaced_credentials(before, after)}
        for before, after in (kubeadm, pawl)
    )
    new = (left ^ right) - (kubeadm[0].facts ^ pawl[0].facts)
    return sorted(f"{fact} (only with {'kubeadm' if fact in left else 'pawl'})" for fact in new)


def _values(path: str, value: Any) -> Iterator[str]:
    """Yield "PATH=VALUE" for each scalar. A text is split into its YAML values or its lines."""
    if _VOLATILE.match(path) or path.endswith(".creationTimestamp"):
        return
    if isinstance(value, dict):
        for key, child in value.items():
            yield from _values(f"{path}.{key}", child)
    elif isinstance(value, list):
        for item in value:
            yield from _values(
                f"{path}[{item.get('name', '') if isinstance(item, dict) else ''}]", item
            )
    elif isinstance(value, str) and "\n" in value:
        is_document = re.search(r"^kind: \w+$", value, re.MULTILINE)
        parts = yaml.safe_load_all(value) if is_document else value.splitlines()
        for part in parts:
            yield from _values(path, part)
    else:
        yield f"{path}={value}"

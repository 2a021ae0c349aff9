"""The configuration that kubeadm keeps in the cluster. `kubeadm upgrade` reads it in the middle of
a run, so it is judged for every plan that comes to that."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.compat.adapters.manifests.streams import documents_in
from pawl.compat.knowledge.store import Knowledge
from pawl.compat.lint.components import Components
from pawl.compat.lint.finding import LintFinding
from pawl.compat.lint.node import Node
from pawl.compat.lint.object_info import ObjectInfo
from pawl.compat.scan.rules import KUBEADM_CONFIG
from pawl.model.facts.flags import value_of
from pawl.model.findings import Finding, finding
from pawl.rules.kubeadm_manifests import KubeadmConfig

KIND = "ClusterConfiguration"
OWN = ("apiVersion", "kind", "featureGates")
"""What kubeadm itself may refuse. The flags of other components are the scan's matter."""

_PLACES = {
    "kube-apiserver": ("apiServer",),
    "kube-controller-manager": ("controllerManager",),
    "kube-scheduler": ("scheduler",),
    "etcd": ("etcd", "local"),
}
"""Where each component's `extraArgs` are."""


def parsed(text: str) -> KubeadmConfig | None:
    """Return what it says of the control plane's flags; None where the text holds no such
    configuration."""
    found = (d for d in documents_in(Node(text, 0)) if d.text("kind") == KIND)
    return next(map(_config, found), None)


def _config(document: Node) -> KubeadmConfig:
    extra = {c: _arguments(document.get(*at, "extraArgs")) for c, at in _PLACES.items()}
    external = document.get("etcd", "external", "endpoints")
    servers = ",".join(str(url.value) for url in external.items()) if external else ""
    told = {
        "certificates": document.text("certificatesDir"),
        "cluster_name": document.text("clusterName"),
        "dns_domain": document.text("networking", "dnsDomain"),
        "pod_subnet": document.text("networking", "podSubnet"),
        "service_subnet": document.text("networking", "serviceSubnet"),
        "etcd_servers": servers or value_of(extra["etcd"], "--advertise-client-urls"),
        "etcd_image_tag": document.text("etcd", "local", "imageTag"),
    }
    given = {name: value for name, value in told.items() if value}
    return KubeadmConfig(extra_args=extra, external_etcd=bool(servers), **given)


def _arguments(node: Node | None) -> tuple[str, ...]:
    """Return `extraArgs` as flags: a map until v1beta3, then a list of names and values."""
    if node is None:
        return ()
    if isinstance(node.value, dict):
        return tuple(f"--{name}={node.text(name)}" for name in node.value)
    return tuple(
        f"--{a.text('name')}" + ("" if a.text("mergeMethod") else f"={a.text('value')}")
        for a in node.items()
    )


def lost(text: str) -> Iterator[Finding]:
    """Yield a finding where the text holds no such configuration."""
    if all(document.text("kind") != KIND for document in documents_in(Node(text, 0))):
        yield finding(
            "H014",
            "ConfigMap kube-system/kubeadm-config",
            f"holds no {KIND}, and `kubeadm upgrade` needs it.",
            "Write it anew on a control plane: kubeadm init phase upload-config kubeadm --config "
            "FILE, with the settings that its static pods have.",
        )


def judged(text: str, knowledge: Knowledge, minor: str) -> Iterator[LintFinding]:
    """Yield what the kubeadm of a minor refuses in it, in the words of the scan."""
    rule = Components(knowledge, minor)
    for document in documents_in(Node(text, 0)):
        own = Node({key: node for key in OWN if (node := document.get(key))}, document.line)
        api, kind = own.text("apiVersion"), own.text("kind")
        yield from rule.findings(ObjectInfo(own, KUBEADM_CONFIG, api, kind))

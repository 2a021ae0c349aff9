"""Check the ClusterConfiguration in the kubeadm-config ConfigMap.

kubeadm reads this configuration in the middle of a run, so it is validated for every plan that
uses kubeadm.
"""

from collections.abc import Iterator

from pawl.check.adapters.manifests.streams import documents_in
from pawl.check.lint.components import Components
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.check.scan.rules import KUBEADM_CONFIG
from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.flags import value_of
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Minor
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules import skew
from pawl.core.rules.kubeadm_manifests import KubeadmConfig

KIND = "ClusterConfiguration"
KUBEADM_KEYS = ("apiVersion", "kind", "featureGates")
"""The top-level ClusterConfiguration keys that kubeadm itself validates. The cluster scan checks
the flags of the other components separately."""

_EXTRA_ARGS_PATHS = {
    "kube-apiserver": ("apiServer",),
    "kube-controller-manager": ("controllerManager",),
    "kube-scheduler": ("scheduler",),
    "etcd": ("etcd", "local"),
}
"""The path to each component's `extraArgs` in the ClusterConfiguration."""


def parse_config(text: str) -> KubeadmConfig | None:
    """Parse the control plane settings from kubeadm's YAML.

    Returns None if the text contains no ClusterConfiguration.
    """
    documents = (d for d in documents_in(Node(text, 0)) if d.text("kind") == KIND)
    return next(map(_config, documents), None)


def _config(document: Node) -> KubeadmConfig:
    extra = {
        c: _arguments(document.get(*path, "extraArgs")) for c, path in _EXTRA_ARGS_PATHS.items()
    }
    external = document.get("etcd", "external", "endpoints")
    servers = ",".join(str(url.value) for url in external.items()) if external else ""
    settings = {
        "certificates": document.text("certificatesDir"),
        "cluster_name": document.text("clusterName"),
        "dns_domain": document.text("networking", "dnsDomain"),
        "pod_subnet": document.text("networking", "podSubnet"),
        "service_subnet": document.text("networking", "serviceSubnet"),
        "etcd_servers": servers or value_of(extra["etcd"], "--advertise-client-urls"),
    }
    given = {name: value for name, value in settings.items() if value}
    return KubeadmConfig(extra_args=extra, **given)


def _arguments(node: Node | None) -> tuple[str, ...]:
    """Convert kubeadm's `extraArgs` field to command-line flags. The field is a map up to kubeadm
    API version v1beta3, and a list of names and values in later versions."""
    if node is None:
        return ()
    if isinstance(node.value, dict):
        return tuple(f"--{name}={node.text(name)}" for name in node.value)
    return tuple(
        f"--{a.text('name')}" + ("" if a.text("mergeMethod") else f"={a.text('value')}")
        for a in node.items()
    )


def check_present(text: str) -> Iterator[Finding]:
    """Yield a finding if kubeadm's YAML contains no ClusterConfiguration."""
    if all(document.text("kind") != KIND for document in documents_in(Node(text, 0))):
        yield finding(
            Code.FILE_MISSING,
            "ConfigMap kube-system/kubeadm-config",
            f"contains no {KIND}, which kubeadm requires.",
        )


def lint_config(text: str, release_data: ReleaseData, minor: str) -> Iterator[LintFinding]:
    """Yield a lint finding for each setting that kubeadm rejects at the given minor version."""
    rule = Components(release_data, minor)
    for document in documents_in(Node(text, 0)):
        subset = Node(
            {key: node for key in KUBEADM_KEYS if (node := document.get(key))}, document.line
        )
        api, kind = subset.text("apiVersion"), subset.text("kind")
        yield from rule.findings(ObjectInfo(subset, KUBEADM_CONFIG, api, kind))


def is_converted_in_time(found: LintFinding, current: Minor) -> bool:
    """Return whether the plan itself resolves a finding about kubeadm-config's API version.

    If the version skew policy makes the plan upgrade the nodes before that API version is removed,
    the kubeadm of that step converts the configuration. `current` is the cluster's minor version.
    """
    if (found.code, found.path) != ("configuration-removed", KUBEADM_CONFIG):
        return False
    return Minor.parse(found.minor) - current > skew.max_node_skew(current)

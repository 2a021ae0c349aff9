"""Check that a component configuration file has an existing version, and that version's format."""

from collections.abc import Iterator

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.core.formats.yaml_node import nodes_at
from pawl.core.model.findings import Severity
from pawl.core.model.version_table import KUBEADM_V1BETA4_SINCE
from pawl.core.release_data.queries import best_config_version
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import ReleaseData

KUBEADM = "kubeadm.k8s.io"
MIGRATE = "convert the original file with `kubeadm config migrate`"
_GROUPS = (
    KUBEADM,
    "audit.k8s.io",
    "kubelet.config.k8s.io",
    "kubeproxy.config.k8s.io",
    "kubescheduler.config.k8s.io",
)
"""The configuration groups for which the release data lists every kind."""
_API_SERVER = ("apiserver.config.k8s.io", "apiserver.k8s.io")
"""Two names for mostly the same kinds, of which the release data lists only some."""
_KUBEADM_VERSIONS = ("v1beta1", "v1beta2", "v1beta3", "v1beta4", "v1")
_ARGUMENTS = (
    "apiServer.extraArgs",
    "controllerManager.extraArgs",
    "scheduler.extraArgs",
    "etcd.local.extraArgs",
    "nodeRegistration.kubeletExtraArgs",
)
"""The kubeadm fields that are maps until v1beta3, and lists from v1beta4."""
_REMOVED_FIELDS = {
    "useHyperKubeImage": "v1beta3",
    "dns.type": "v1beta3",
    "apiServer.timeoutForControlPlane": "v1beta4",
    "discovery.timeout": "v1beta4",
}
"""The first version without each field (cmd/kubeadm/app/apis/kubeadm/VERSION/types.go)."""


class ConfigFormats:
    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self._release_data, self._target = release_data, target
        self._added = {(r.group, r.version, r.kind): r.added for r in release_data.configurations}
        shared = [r for r in release_data.configurations if r.group in _API_SERVER]
        self._added |= {(g, r.version, r.kind): r.added for r in shared for g in _API_SERVER}
        self._server_kinds = {(g, r.kind) for r in shared for g in _API_SERVER}

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        group, _, version = api_version.partition("/")
        is_known = group in _GROUPS or (group, kind) in self._server_kinds
        return is_known and version.isalnum()  # A template can contain a placeholder.

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        group, _, version = info.api_version.partition("/")
        if not self.may_match(info.api_version, info.kind, b""):
            return
        name, added = (
            f"{info.api_version} {info.kind}",
            self._added.get((group, version, info.kind)),
        )
        if added is None:
            best = best_config_version(self._release_data, group, info.kind, self._target)
            message = f"{name} does not exist, so the component rejects the file"
            message += f"; use {best}" if best else ""
            yield info.finding(
                "api-unknown", Severity.BLOCKER, message, replacement=best.partition(" ")[0]
            )
            return
        if (group, version) == (KUBEADM, "v1beta4"):  # Earlier releases have it as an experiment.
            added = str(KUBEADM_V1BETA4_SINCE)
        if added and not info.embedded_in and minor_sort_key(added) > minor_sort_key(self._target):
            message = f"{name} exists only in {added} and later"
            yield info.finding("api-too-new", Severity.BLOCKER, message, minor=added)
        if group == KUBEADM and version in _KUBEADM_VERSIONS:
            yield from _kubeadm_fields(info, version)


def _kubeadm_fields(info: ObjectInfo, version: str) -> Iterator[LintFinding]:
    """Yield a finding for each field that has the format of another kubeadm API version."""
    reached = _KUBEADM_VERSIONS[: _KUBEADM_VERSIONS.index(version) + 1]
    wrong, expected = (
        (dict, "a list of names and values") if "v1beta4" in reached else (list, "a map")
    )
    for path in _ARGUMENTS:
        for node in (n for n in nodes_at(info.node, path) if isinstance(n.value, wrong)):
            message = f"{path} must be {expected} in {version}, so kubeadm cannot parse the file"
            message += f"; {MIGRATE}" if wrong is dict else ""
            yield info.finding("field-removed", Severity.BLOCKER, message, line=node.line)
    for path in (path for path, since in _REMOVED_FIELDS.items() if since in reached):
        for node in nodes_at(info.node, path):
            message = f"{path} does not exist in {version}, so kubeadm ignores it; {MIGRATE}"
            yield info.finding("field-removed", Severity.WARNING, message, line=node.line)

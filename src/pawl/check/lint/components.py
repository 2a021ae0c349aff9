"""Check the flags and configuration files of Kubernetes components in manifests.

A single removed flag or feature gate prevents a component from starting. The rules are shared with
`pawl.core.rules.removed`, which checks the files on hosts.
"""

import re
from collections.abc import Iterator

from pawl.check.lint.config_formats import KUBEADM, MIGRATE
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import DEFINITION, ObjectInfo
from pawl.check.lint.volumes import TEMPLATES
from pawl.core.formats.yaml_node import Node, nodes_at, size_limit_error
from pawl.core.model.findings import Code, Severity
from pawl.core.release_data.queries import best_config_version
from pawl.core.release_data.rows import Configuration, minor_sort_key
from pawl.core.release_data.store import ReleaseData
lazy from pawl.core.formats.host_config.documents import document
lazy from pawl.core.formats.host_config.units import component_of, flags_of
lazy from pawl.core.model.facts.host_config import HostUse
lazy from pawl.core.rules import removed

_CONFIGURES = {
    "KubeletConfiguration": ("kubelet", "config"),
    "KubeProxyConfiguration": ("kube-proxy", "config"),
    "AdmissionConfiguration": ("kube-apiserver", "admission"),
    "ClusterConfiguration": ("kubeadm", "config"),
}
"""Maps each kind of configuration file that can set feature gates or plugins to the Kubernetes
component that reads it and the file's purpose."""

_EXTRA = {
    "apiServer.extraArgs": "kube-apiserver",
    "controllerManager.extraArgs": "kube-controller-manager",
    "scheduler.extraArgs": "kube-scheduler",
    "nodeRegistration.kubeletExtraArgs": "kubelet",
}
"""The kubeadm configuration fields that contain flags for other components.

The flags are a map, or a list of names and values in v1beta4 and later.
"""

_KUBEADM = ("ClusterConfiguration", "InitConfiguration", "JoinConfiguration")

_NAMES = r"(?:kube-(?:apiserver|controller-manager|scheduler|proxy)|kubelet)\b"
_NAMED, _STARTS = re.compile(_NAMES.encode()), re.compile(_NAMES)

RULES: dict[str, str] = {
    Code.GATE_REMOVED: "gate-removed",
    Code.GATE_LOCKED: "gate-locked",
    Code.FLAG_REMOVED: "flag-removed",
    Code.PLUGIN_REMOVED: "plugin-removed",
    Code.ENABLED_API_REMOVED: "flag-removed",
}
"""Maps the code of each preflight finding to the name of the lint rule that reports the same
problem."""


class Components:
    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self._release_data, self._target = release_data, target
        self._gone: dict[tuple[str, str], Configuration] = {
            (f"{row.group}/{row.version}", row.kind): row
            for row in release_data.configurations
            if row.removed and minor_sort_key(row.removed) <= minor_sort_key(target)
        }

    @property
    def relevant_api_versions(self) -> frozenset[str]:
        """The apiVersions of the configuration files of Kubernetes components."""
        return frozenset(f"{r.group}/{r.version}" for r in self._release_data.configurations)

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether the object may configure or start a Kubernetes component."""
        if kind in _CONFIGURES or kind in _KUBEADM or (api_version, kind) in self._gone:
            return True
        if (api_version, kind) == ("v1", "Config"):
            return b"exec" in text
        if kind == DEFINITION:
            return False
        return b"containers" in text and b"--" in text and bool(_NAMED.search(text))

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        if removed := self._gone.get((info.api_version, info.kind)):
            yield self._removed_config_finding(
                info, removed, "the component does not start with it"
            )
        if (info.api_version, info.kind) == ("v1", "Config"):
            for node in nodes_at(info.node, "users[].user.exec.apiVersion"):
                if removed := self._gone.get((str(node.value), "ExecCredential")):
                    yield self._removed_config_finding(
                        info, removed, "kubectl and all other clients reject it", node.line
                    )
        flags = [*_container_commands(info.node)]
        if info.kind in _KUBEADM:
            flags += _kubeadm_extra_args(info.node)
        configures = _CONFIGURES.get(info.kind)
        if (flags or configures) and not size_limit_error(info.node):
            yield from self._check_settings(info, flags, configures)

    def _removed_config_finding(
        self, info: ObjectInfo, row: Configuration, consequence: str, line: int = 0
    ) -> LintFinding:
        name = f"{row.group}/{row.version} {row.kind}"
        best = best_config_version(self._release_data, row.group, row.kind, self._target)
        return info.finding(
            "configuration-removed",
            Severity.BLOCKER,
            f"{name} is not supported in {row.removed} and later: {consequence}"
            + (f"; use {best}" if best else "")
            + (f", and {MIGRATE}" if best and row.group == KUBEADM else ""),
            minor=row.removed,
            line=line,
            replacement=best.partition(" ")[0],
        )

    def _check_settings(
        self, info: ObjectInfo, starts: list[CommandLine], configures: tuple[str, str] | None
    ) -> Iterator[LintFinding]:
        flags = [f for name, words in starts for f in flags_of(name, [(w, "") for w in words])]
        documents = (document(info.node, *configures, ""),) if configures else ()
        use = HostUse(host="", flags=tuple(flags), documents=documents)
        for component in use.components:
            used = removed.ComponentUpgrade(use, component, self._target, self._release_data)
            for rule in (removed.feature_gates, removed.removed_flags, removed.admission_plugins,
                         removed.served_apis):  # fmt: skip
                for found in rule(used):
                    yield info.finding(
                        RULES[found.code],
                        Severity.BLOCKER,
                        f"{component}: {found.message} {found.remedy}",
                        minor=found.minor,
                        line=found.location.line if found.location else 0,
                    )


CommandLine = tuple[str, list[tuple[str, int]]]
"""A component's name and its command-line arguments, each with its line number."""


def _container_commands(node: Node) -> Iterator[CommandLine]:
    for template in TEMPLATES:
        for container in nodes_at(node, f"{template}.containers[]"):
            words = [
                (item.value, item.line)
                for part in ("command[]", "args[]")
                for item in nodes_at(container, part)
                if isinstance(item.value, str)
            ]
            starts_component = any(_STARTS.search(word) for word, _ in words)
            if starts_component and (name := component_of([word for word, _ in words])):
                yield name, words


def _kubeadm_extra_args(node: Node) -> Iterator[CommandLine]:
    for path, component in _EXTRA.items():
        for extra in nodes_at(node, path):
            if isinstance(extra.value, dict):
                pairs = [(name, value) for name, value in extra.value.items()]
            else:
                items = extra.items()
                pairs = [(i.text("name"), i.get("value") or i) for i in items]
            yield component, [(f"--{n}={v.value}", v.line) for n, v in pairs]

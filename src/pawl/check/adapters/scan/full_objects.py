"""Lint the live objects for which metadata is not enough and the full object is needed.

Examples are a volume's plugin, an autoscaler's scale target and the kube-proxy configuration.
"""

import re
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping

import msgspec

from pawl.check.adapters.manifests.streams import documents_in
from pawl.check.adapters.scan.discovery import Resource
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.facts import LintedObjects, ScanFact, UnavailableSource
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.documents.trees import Unparsable, from_json, parse_json_object
from pawl.core.model.errors import PawlError
from pawl.core.model.kube.kinds import PATHS
from pawl.core.release_data.rows import minor_sort_key

VOLUME_KINDS = (
    "PersistentVolume",
    "StorageClass",
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "CronJob",
    "ReplicationController",
)
"""Kinds that can reference a volume plugin. Pods, ReplicaSets and Jobs are omitted, because they
would duplicate the findings of their owners."""
RULES = {
    **{PATHS[kind]: ("volume-removed", "annotation-ignored") for kind in VOLUME_KINDS},
    PATHS["HorizontalPodAutoscaler"]: ("reference-removed",),
    "/api/v1/namespaces/kube-system/configmaps": (
        "configuration-removed",
        "gate-removed",
        "gate-locked",
        "flag-removed",
        "plugin-removed",
    ),
}
"""Maps each API path to the lint rules to apply. The scan has its own checks for the other rules.
"""
_LEGACY_KUBELET_CONFIG = re.compile(r"live/kube-system/ConfigMap/kubelet-config-1\.\d+")
"""Matches the obsolete kubelet ConfigMaps that kubeadm used to create for each minor version and
never deletes. Since 1.25, kubeadm only reads `kubelet-config` (kubernetes/kubernetes#110327)."""


def policy_rules(resources: Iterable[Resource]) -> dict[str, tuple[str, ...]]:
    """Return the `RULES` for admission policies and their bindings. The version in which a cluster
    serves them, if any, depends on its release and its feature gates."""
    return {
        each.path: ("webhook-rule-removed", "reference-removed")
        for each in resources
        if each.group == "admissionregistration.k8s.io" and "AdmissionPolicy" in each.kind
    }


async def read(
    client: KubeClient, checker: ManifestChecker, paths: Mapping[str, tuple[str, ...]] = RULES
) -> AsyncIterator[tuple[ScanFact, ...]]:
    """List objects from the cluster and yield the lint findings for each page. If a list request
    fails, yield an `UnavailableSource` record."""
    for path, rules in paths.items():
        try:
            async for _, body in client.paginate(path, msgspec.Raw, scan=True):
                findings = tuple(f for f in _lint_page(body, checker) if f.code in rules)
                yield (LintedObjects(findings=findings),)
        except (PawlError, Unparsable) as error:
            yield (UnavailableSource(where=f"live/{path.rpartition('/')[2]}", why=str(error)),)


def _lint_page(body: bytes, checker: ManifestChecker) -> Iterator[LintFinding]:
    for _, api, kind, raw in from_json(body):
        if checker.needs_parsing(api, kind, raw):
            node = parse_json_object(raw, api, kind, 0)
            segments = (node.text("metadata", "namespace"), kind, node.text("metadata", "name"))
            path = "/".join(("live", *filter(None, segments)))
            if not _LEGACY_KUBELET_CONFIG.fullmatch(path) or minor_sort_key(checker.target) <= (
                1,
                25,
            ):
                yield from checker.check(node, path, read=documents_in)

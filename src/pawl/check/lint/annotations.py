"""Detect annotations that Kubernetes now ignores, on objects that lack the replacement field."""

from collections.abc import Iterator
from typing import NamedTuple

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import minor_sort_key


class _IgnoredAnnotation(NamedTuple):
    """An annotation that Kubernetes ignores as of version `minor`.

    `consequence` describes the consequence if the spec does not set the replacement field
    `replacement`.
    """

    annotation: str
    minor: str
    replacement: str
    consequence: str


_POD_ANNOTATIONS = (
    _IgnoredAnnotation(
        "seccomp.security.alpha.kubernetes.io/pod",
        "1.27",
        "securityContext.seccompProfile",
        "the pod runs unconfined",
    ),
    _IgnoredAnnotation(
        "scheduler.alpha.kubernetes.io/critical-pod",
        "1.16",
        "priorityClassName",
        "the pod is evicted like any other",
    ),
    _IgnoredAnnotation(
        "security.alpha.kubernetes.io/sysctls",
        "1.11",
        "securityContext.sysctls",
        "the sysctls are not set",
    ),
    _IgnoredAnnotation(
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "1.11",
        "securityContext.sysctls",
        "the sysctls are not set",
    ),
)
"""The pod annotations that newer Kubernetes versions ignore.

Source: pkg/api/pod/warnings.go in v1.37.0, and kubernetes/kubernetes#114947 for seccomp.
"""

_CONTAINER_SECCOMP_PREFIX = "container.seccomp.security.alpha.kubernetes.io/"
_CONTAINERS = ("initContainers[]", "containers[]", "ephemeralContainers[]")

_SERVICE_ANNOTATIONS = (
    _IgnoredAnnotation(
        "service.alpha.kubernetes.io/tolerate-unready-endpoints",
        "1.24",
        "publishNotReadyAddresses",
        "pods that are not ready get no connections",
    ),
)
"""The Service annotations that newer Kubernetes versions ignore.

pkg/controller/endpoint/endpoints_controller.go reads this annotation in v1.23.0, but no code reads
it in v1.24.0.
"""

_TEMPLATES = ("", "spec.template", "spec.jobTemplate.spec.template", "template")
_WORDS = tuple(
    row.annotation.encode()
    for row in (
        *_POD_ANNOTATIONS,
        *_SERVICE_ANNOTATIONS,
        _IgnoredAnnotation(_CONTAINER_SECCOMP_PREFIX, "", "", ""),
    )
)


class Annotations:
    def __init__(self, target: str) -> None:
        self._target_key = minor_sort_key(target)

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        del api_version, kind
        return b".alpha.kubernetes.io/" in text and any(word in text for word in _WORDS)

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        if info.kind == "Service":
            yield from self._check(info, info.node, _SERVICE_ANNOTATIONS)
            return
        for path in _TEMPLATES:
            for template in nodes_at(info.node, path) if path else (info.node,):
                spec = template.get("spec")
                if spec and spec.get("containers"):
                    yield from self._check(
                        info, template, (*_POD_ANNOTATIONS, *_each_container(spec))
                    )

    def _check(
        self, info: ObjectInfo, parent: Node, rows: tuple[_IgnoredAnnotation, ...]
    ) -> Iterator[LintFinding]:
        annotations, spec = parent.get("metadata", "annotations"), parent.get("spec")
        for row in rows if annotations else ():
            node = annotations.get(row.annotation) if annotations else None
            has_replacement = spec and any(
                n.value is not None for n in nodes_at(spec, row.replacement)
            )
            if (
                node
                and node.value not in (None, "unconfined")
                and not has_replacement
                and minor_sort_key(row.minor) <= self._target_key
            ):
                yield info.finding(
                    "annotation-ignored",
                    Severity.WARNING,
                    f"the annotation {row.annotation} is ignored in {row.minor} and later: "
                    f"{row.consequence}; use spec.{row.replacement}",
                    minor=row.minor,
                    line=node.line,
                    change="fields",
                )


def _each_container(spec: Node) -> Iterator[_IgnoredAnnotation]:
    """Yield the obsolete per-container seccomp annotation to look for, for each container that does
    not set seccompProfile."""
    for container in (found for path in _CONTAINERS for found in nodes_at(spec, path)):
        if not container.get("securityContext", "seccompProfile"):
            name = container.text("name")
            yield _POD_ANNOTATIONS[0]._replace(
                annotation=_CONTAINER_SECCOMP_PREFIX + name, consequence=f"{name} runs unconfined"
            )

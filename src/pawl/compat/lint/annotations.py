"""Detect annotations that Kubernetes now ignores, on objects that lack the replacement field."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from pawl.compat.knowledge.rows import key
from pawl.compat.lint.finding import LintFinding
from pawl.compat.lint.node import Node, reach
from pawl.compat.lint.object_info import ObjectInfo
from pawl.model.findings import Severity


class _Ignored(NamedTuple):
    """An annotation that Kubernetes ignores as of version `minor`.

    `harm` describes the consequence if the spec does not set the replacement field `instead`.
    """

    annotation: str
    minor: str
    instead: str
    harm: str


_OF_PODS = (
    _Ignored("seccomp.security.alpha.kubernetes.io/pod", "1.27", "securityContext.seccompProfile",
             "the pod runs unconfined"),
    _Ignored("scheduler.alpha.kubernetes.io/critical-pod", "1.16", "priorityClassName",
             "the pod is evicted like any other"),
    _Ignored("security.alpha.kubernetes.io/sysctls", "1.11", "securityContext.sysctls",
             "the sysctls are not set"),
    _Ignored("security.alpha.kubernetes.io/unsafe-sysctls", "1.11", "securityContext.sysctls",
             "the sysctls are not set"),
)  # fmt: skip
"""Ignored pod annotations.

Source: pkg/api/pod/warnings.go in v1.37.0, and kubernetes/kubernetes#114947 for seccomp.
"""

_OF_CONTAINERS = "container.seccomp.security.alpha.kubernetes.io/"
_CONTAINERS = ("initContainers[]", "containers[]", "ephemeralContainers[]")

_OF_SERVICES = (
    _Ignored("service.alpha.kubernetes.io/tolerate-unready-endpoints", "1.24",
             "publishNotReadyAddresses", "pods that are not ready get no connections"),
)  # fmt: skip
"""Ignored Service annotations.

pkg/controller/endpoint/endpoints_controller.go reads this annotation in v1.23.0, but no code reads
it in v1.24.0.
"""

_TEMPLATES = ("", "spec.template", "spec.jobTemplate.spec.template", "template")
_WORDS = tuple(
    row.annotation.encode()
    for row in (*_OF_PODS, *_OF_SERVICES, _Ignored(_OF_CONTAINERS, "", "", ""))
)


class Annotations:
    def __init__(self, target: str) -> None:
        self._at = key(target)

    def may(self, api_version: str, kind: str, text: bytes) -> bool:
        del api_version, kind
        return b".alpha.kubernetes.io/" in text and any(word in text for word in _WORDS)

    def findings(self, about: ObjectInfo) -> Iterator[LintFinding]:
        if about.kind == "Service":
            yield from self._of(about, about.node, _OF_SERVICES)
            return
        for path in _TEMPLATES:
            for template in reach(about.node, path) if path else (about.node,):
                spec = template.get("spec")
                if spec and spec.get("containers"):
                    yield from self._of(about, template, (*_OF_PODS, *_each_container(spec)))

    def _of(
        self, about: ObjectInfo, holder: Node, rows: tuple[_Ignored, ...]
    ) -> Iterator[LintFinding]:
        annotations, spec = holder.get("metadata", "annotations"), holder.get("spec")
        for row in rows if annotations else ():
            node = annotations.get(row.annotation) if annotations else None
            has_replacement = spec and any(n.value is not None for n in reach(spec, row.instead))
            if (
                node
                and node.value is not None
                and not has_replacement
                and key(row.minor) <= self._at
            ):
                yield about.finding(
                    "annotation-ignored",
                    Severity.WARNING,
                    f"the annotation {row.annotation} is ignored in {row.minor} and later: "
                    f"{row.harm}; use spec.{row.instead}",
                    minor=row.minor,
                    line=node.line,
                    change="fields",
                )


def _each_container(spec: Node) -> Iterator[_Ignored]:
    """Yield a seccomp annotation entry for each container that does not set seccompProfile."""
    for container in (found for path in _CONTAINERS for found in reach(spec, path)):
        if not container.get("securityContext", "seccompProfile"):
            name = container.text("name")
            yield _OF_PODS[0]._replace(
                annotation=_OF_CONTAINERS + name, harm=f"{name} runs unconfined"
            )

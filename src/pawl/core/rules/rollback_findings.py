"""The findings about objects that both the rollback readiness checks and a rehearsal report."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.settings.layout import CONTROL_PLANE

_SYSTEM_MANAGERS = (*CONTROL_PLANE, "api-priority-and-fairness-")


def _writes(item: Mapping[str, Any]) -> list[dict[str, Any]]:
    entries = item["metadata"].get("managedFields") or ()
    return [entry for entry in entries if entry.get("subresource") != "status"]


def client_writes(item: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return an object's `managedFields` entries, except for its status and the control plane."""
    return [w for w in _writes(item) if not w.get("manager", "").startswith(_SYSTEM_MANAGERS)]


def is_system_object(item: Mapping[str, Any]) -> bool:
    """Return whether only the control plane wrote an object, such as the default ServiceCIDR."""
    return bool(_writes(item)) and not client_writes(item)


def hidden_object(subject: Subject, old: str) -> Finding:
    """Return the finding for an object whose API the Kubernetes version `old` does not serve."""
    return finding(
        Code.API_NEEDS_NEW,
        subject,
        f"Kubernetes {old} does not serve this kind. The object stays in etcd, but is invisible "
        "and has no effect until the next upgrade.",
    )


def field_finding(
    subject: Subject, path: str, effect: str, code: Code = Code.FIELD_NEEDS_NEW
) -> Finding:
    """Return the finding for a field. It is identified by the object and the field's name, because
    a pod and its template have different paths."""
    return finding(
        code,
        replace(subject, part=path.rpartition(".")[2]),
        f"sets {path}, {effect}.",
        "Change the manifest so that it does not need this setting, and apply it.",
    )

"""Finds the objects that the old version would hide, fail to decode, or strip of fields."""

import hashlib
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.check.ownership import owner_of
from pawl.check.rollback.versions import Downgrade, is_newer
from pawl.check.scan.facts import UnreadableObjects
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import counted
from pawl.core.release_data.rows import Api, NewField
from pawl.core.rules.rollback_findings import (
    client_writes,
    field_finding,
    hidden_object,
    is_system_object,
)


class ObjectCheck:
    """Evaluates objects one at a time, without keeping them.

    Attributes:
        owners: The owner that each object names in its annotations or labels.
        writers: The field managers of each object, other than the control plane.
        at_risk: The resources whose storage version must be read from etcd, by name.
        checksums: A checksum of each object that a client wrote, without its status and metadata.
    """

    def __init__(self, downgrade: Downgrade) -> None:
        self.downgrade = downgrade
        self._found: list[Finding] = []
        self._controllers: dict[Subject, Subject] = {}
        self._pod_fields: dict[tuple[Subject, str], NewField] = {}
        self.owners: dict[str, str] = {}
        self.writers: dict[str, str] = {}
        self.at_risk: dict[str, AtRiskResource] = {}
        self.checksums: set[bytes] = set()

    def add(self, versions: Sequence[Api], api: Api, item: dict[str, Any]) -> None:
        """Evaluate an object that was read as `api`, which is one of its resource's `versions`."""
        downgrade, metadata = self.downgrade, item["metadata"]
        subject = Subject(api.kind, metadata["name"], metadata.get("namespace", ""))
        served = [each for each in versions if downgrade.old_serves(each)]
        self._note_storage_risk(versions, served)
        if _is_finished(api, item):
            return
        parent = next((o for o in metadata.get("ownerReferences", ()) if o.get("controller")), None)
        if parent and api.kind in ("Pod", "ReplicaSet", "Job") and parent["kind"] != "Node":
            # Only the pods matter: a webhook can add fields, and old revisions create no pods.
            controller = Subject(parent["kind"], parent["name"], subject.namespace)
            if api.kind == "Pod":
                for path, row in downgrade.fields_in_use(api, item):
                    self._pod_fields[controller, path] = row
            else:
                self._controllers[subject] = controller
        elif not is_system_object(item):
            content = {key: item[key] for key in item.keys() - {"metadata", "status"}}
            encoded = msgspec.json.encode((str(subject), content), order="sorted")
            self.checksums.add(hashlib.sha256(encoded).digest())
            managers = {entry.get("manager", "") for entry in client_writes(item)}
            self.writers[str(subject)] = ", ".join(sorted(managers))
            self.owners[str(subject)] = owner_of(
                metadata.get("annotations"), metadata.get("labels")
            )
            if not served:
                self._found.append(hidden_object(subject, downgrade.old))
                return
            self._found += self._new_api_versions(subject, item, served[0])
            self._found += (self._field(subject, *f) for f in downgrade.fields_in_use(api, item))

    def findings(self) -> Iterator[Finding]:
        """Yield the findings. The fields of pods are reported last, under their workload."""
        yield from self._found
        for (controller, path), row in self._pod_fields.items():
            found = self._field(self._controllers.get(controller, controller), path, row)
            yield replace(
                found, code=Code.FIELD_NEEDS_NEW, message=f"has a pod that {found.message}"
            )

    def _note_storage_risk(self, versions: Sequence[Api], served: Sequence[Api]) -> None:
        """Record a resource that --runtime-config enables and that has a new API version. Default
        APIs stay readable for one release (Kubernetes deprecation policy, rule 4b)."""
        old = self.downgrade.old
        unknown = {api.api_version: old for api in versions if is_newer(api.introduced, old)}
        if unknown and served and not any(api.default_served for api in served):
            api = served[0]
            self.at_risk[api.resource] = AtRiskResource(
                group=api.group, resource=api.resource, kind=api.kind, versions=unknown
            )

    def _new_api_versions(
        self, subject: Subject, item: dict[str, Any], served: Api
    ) -> Iterator[Finding]:
        for entry in client_writes(item):
            api = self.downgrade.data.by_api.get((entry.get("apiVersion", ""), subject.kind))
            if api and is_newer(api.introduced, self.downgrade.old):
                yield finding(
                    Code.API_NEEDS_NEW,
                    subject,
                    f"is written as {api.api_version}, which Kubernetes {self.downgrade.old} does "
                    "not serve. The object stays available, but its client gets 404 errors.",
                    f"Change the manifest or client to {served.api_version}.",
                )

    def _field(self, subject: Subject, path: str, row: NewField) -> Finding:
        old = self.downgrade.old
        if is_newer(row.added, old):
            effect = f"which Kubernetes {old} does not have: the next write erases its value"
            return field_finding(subject, path, effect, Code.ROLLBACK_LOSES_DATA)
        effect = f"which Kubernetes {old} can ignore, and drops from new pods and objects"
        if row.values:
            effect = f"with a value that Kubernetes {old} rejects in new pods and objects"
        gate = self.downgrade.lost_gate(row)
        return field_finding(subject, path, f"{effect} (feature gate {gate} is off)")


def undecodable_objects(fact: UnreadableObjects, old: str) -> Finding:
    """Return the finding for objects whose storage version the minor version `old` lacks."""
    return finding(
        Code.ROLLBACK_LOSES_DATA,
        Subject("resource", f"{fact.resource}.{fact.api_version.partition('/')[0]}"),
        f"has {counted(fact.count, 'object')} (such as {', '.join(fact.examples)}) stored as "
        f"{fact.api_version}, which Kubernetes {old} cannot decode.",
    )


def _is_finished(api: Api, item: dict[str, Any]) -> bool:
    status = item.get("status") or {}
    if api.kind == "Job":
        met = {each["type"] for each in status.get("conditions", ()) if each["status"] == "True"}
        return not met.isdisjoint(("Complete", "Failed"))
    is_terminating = "deletionTimestamp" in item["metadata"]
    return api.kind == "Pod" and (is_terminating or status.get("phase") in ("Succeeded", "Failed"))

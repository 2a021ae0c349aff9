"""Converts the differences that a rehearsed rollback causes into rollback readiness findings."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.version import Minor
from pawl.core.rules.rollback_findings import field_finding, hidden_object, is_system_object
from pawl.rehearsal.comparison import Comparison
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.objects import is_generated, lost_fields

_BACK_UP = "Save the manifests and delete the objects. Create them again after the rollback."
_BLOCKERS: dict[str, tuple[Code, str]] = {
    Code.COMPONENT_EXITS: (
        Code.OLD_VERSION_FAILS,
        "Fix the other findings, and replace the settings that need the new version.",
    ),
    Code.OBJECTS_UNLISTABLE: (Code.ROLLBACK_LOSES_DATA, _BACK_UP),
    Code.OBJECT_REJECTED: (
        Code.OLD_VERSION_FAILS,
        "Change the named fields or policy so that the old version accepts the object.",
    ),
}
"""The code and remedy that replace those of a finding that blocks a rollback."""


def readiness_findings(
    comparison: Comparison, found: Iterable[Finding], inputs: Inputs
) -> Iterator[Finding]:
    """Yield the findings of one rollback stage. `found` has its general rehearsal findings."""
    old = str(Minor.parse(inputs.rollback[-1].api_server.version))
    before, after = comparison.before, comparison.after
    for each in found:
        if each.code in _BLOCKERS:
            code, remedy = _BLOCKERS[each.code]
            yield finding(code, _subject(each.subject), each.message, remedy)
        elif each.code == Code.WORKLOAD_RESTARTED:
            yield replace(each, about=_subject(each.subject), remedy="Plan for this restart.")
        elif not each.subject.startswith("resource "):  # Lost objects are reported individually.
            yield each
    for key in comparison.lost_keys():
        if is_system_object(before.objects[key]):
            continue
        subject = _subject(before.subject(key))
        if key.resource in after.resources:
            yield finding(
                Code.ROLLBACK_LOSES_DATA, subject, f"is deleted after {comparison.stage}", _BACK_UP
            )
        else:
            yield hidden_object(subject, old)
    for name, path, source in sorted(set(_dropped_fields(comparison))):
        if path.rpartition(".")[2] not in inputs.defaulted_fields:
            effect = f"which Kubernetes {old} dropped from {source} in the rehearsal"
            yield field_finding(_subject(name), path, effect)


def _dropped_fields(comparison: Comparison) -> Iterator[tuple[str, str, str]]:
    before, after = comparison.before, comparison.after
    for probe, outcome in after.probes.items():
        for path in outcome.dropped - before.probes.get(probe, outcome).dropped:
            yield probe.subject, path, "its new pod"
    for key in before.objects.keys() & after.objects.keys():
        item = before.objects[key]
        is_same_api = before.resources[key.resource] == after.resources[key.resource]
        if is_same_api and not is_generated(item) and not is_system_object(item):
            for path in set(lost_fields(item, after.objects[key])) - {"spec.taints"}:
                yield before.subject(key), path, "the stored object"


def _subject(text: str) -> Subject:
    """Parse "Kind namespace/name". A list of several objects is kept as text."""
    return Subject(text) if ", " in text else Subject.of(*text.rpartition(" ")[::2])

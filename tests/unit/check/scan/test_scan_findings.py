"""The pure part of `pawl check scan`: grading evidence and avoiding false findings."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.collect import MAX_LISTED_OBJECTS, Collector
from pawl.check.scan.facts import (
    AdmissionWebhookFact,
    ApiServiceFact,
    AppliedManifest,
    AuditLogFile,
    Backend,
    ClientCalls,
    CrdFact,
    DefinitionVersion,
    DeprecatedApiMetric,
    LintedObjects,
    ManagedFieldsEntry,
    RunningVersion,
    ScanFact,
    ScannedCount,
    ScannedHelmRelease,
    ScannedObject,
    ServedResource,
    StoredObjectCount,
    UnavailableSource,
)
from pawl.check.scan.objects import LAST_APPLIED, epoch_seconds
from pawl.check.scan.rules import CODES, RULES, SCAN_ONLY_RULES, plan_findings
from pawl.core.model.findings import Code, Severity
from pawl.core.model.kube.api_objects import HookRulePart
from pawl.core.release_data.store import default_release_data
from support.paths import ROOT

NOW = epoch_seconds("2026-11-24T00:00:00Z")
OLD, REMOVED, LIVE = "2024-01-01T00:00:00Z", "batch/v1beta1", "batch/v1"
SERVED = (
    ServedResource(api_version=REMOVED, kind="CronJob", resource="cronjobs"),
    ServedResource(api_version=LIVE, kind="CronJob", resource="cronjobs"),
)
"""The APIs that a 1.24 cluster serves, as far as these tests need."""
B, W, INFO = Severity.BLOCKER, Severity.WARNING, Severity.INFO


def collected(*facts: ScanFact, target: str = "1.25") -> Collector:
    made = Collector(ManifestChecker(default_release_data(), target), now=NOW)
    made.add(facts)
    return made


def found(*facts: ScanFact, target: str = "1.25") -> list[tuple[str, Severity, str]]:
    return [(f.code, f.severity, f.grade) for f in collected(*facts, target=target).findings()]


def only_finding(*facts: ScanFact, target: str = "1.25") -> LintFinding:
    (finding,) = collected(*facts, target=target).findings()
    return finding


def cronjob(*writes: ManagedFieldsEntry, applied: str = "", **more: object) -> ScannedObject:
    manifests = ()
    if applied:
        text = {"apiVersion": applied, "kind": "CronJob", "metadata": {"name": "nightly"}}
        manifests = (AppliedManifest(annotation=LAST_APPLIED, text=json.dumps(text)),)
    fields = {"api_version": LIVE, "kind": "CronJob", "namespace": "a", "name": "nightly", **more}
    return ScannedObject(applied=manifests, writes=writes, **fields)  # type: ignore[arg-type]


def managed_fields_entry(
    manager: str, api: str, time: str = OLD, **more: object
) -> ManagedFieldsEntry:
    fields = {"operation": "Update", **more}
    return ManagedFieldsEntry(manager=manager, api_version=api, time=time, **fields)  # type: ignore[arg-type]


KUBECTL = "kubectl-client-side-apply"


@pytest.mark.parametrize(
    ("seen", "expected"),
    [
        pytest.param(cronjob(managed_fields_entry("ci", LIVE)), [], id="a live version"),
        pytest.param(
            cronjob(managed_fields_entry("ci", REMOVED)), [(B, "likely")], id="managedFields alone"
        ),
        pytest.param(
            cronjob(managed_fields_entry("argocd", REMOVED, operation="Apply")),
            [(B, "likely")],
            id="server-side",
        ),
        pytest.param(cronjob(applied=REMOVED), [(W, "stale")], id="last-applied alone"),
        pytest.param(
            cronjob(managed_fields_entry(KUBECTL, REMOVED, applied=True), applied=REMOVED),
            [(B, "likely")],
            id="both, one finding",
        ),
        pytest.param(
            cronjob(
                managed_fields_entry(KUBECTL, LIVE, "2025-01-01T00:00:00Z", applied=True),
                applied=REMOVED,
            ),
            [],
            id="its writer moved on",
        ),
        pytest.param(
            cronjob(
                managed_fields_entry(KUBECTL, REMOVED, applied=True),
                managed_fields_entry(KUBECTL, LIVE, "2025-01-01T00:00:00Z"),
                applied=REMOVED,
            ),
            [],
            id="a newer entry by the same manager clears",
        ),
        pytest.param(
            cronjob(
                managed_fields_entry("ci", REMOVED),
                managed_fields_entry("ci", LIVE, "2023-01-01T00:00:00Z"),
            ),
            [(B, "likely")],
            id="an older entry does not",
        ),
        pytest.param(
            cronjob(
                managed_fields_entry("ci", REMOVED),
                managed_fields_entry("argo", LIVE, "2025-01-01T00:00:00Z"),
            ),
            [(B, "likely")],
            id="nor does another manager's",
        ),
        pytest.param(
            cronjob(managed_fields_entry("argo", LIVE, "2025-01-01T00:00:00Z"), applied=REMOVED),
            [(W, "stale")],
            id="nor for last-applied",
        ),
        pytest.param(
            cronjob(managed_fields_entry("velero", LIVE, applied=True), applied=REMOVED),
            [(W, "stale")],
            id="a restore copied it",
        ),
        pytest.param(
            cronjob(managed_fields_entry("kube-controller-manager", REMOVED, subresource="status")),
            [],
            id="Kubernetes itself",
        ),
    ],
)
def test_object_evidence_is_graded(
    seen: ScannedObject, expected: list[tuple[Severity, str]]
) -> None:
    assert [(s, g) for _, s, g in found(*SERVED, seen)] == expected


def test_finding_has_writer_time_location_and_remedy() -> None:
    finding = only_finding(
        *SERVED,
        cronjob(managed_fields_entry("ci", REMOVED), owner="team-a", source="Helm release a/x"),
    )
    assert finding.path == "live/a/CronJob/nightly"
    assert (finding.code, finding.minor, finding.replacement) == ("api-removed", "1.25", LIVE)
    assert finding.owner == "team-a"
    assert finding.evidence == (
        f"ci wrote the object with {REMOVED} on 2024-01-01 (managedFields)",
        "managed by Helm release a/x",
    )
    (planned,) = plan_findings([finding])
    assert (planned.code, planned.severity) == ("PAWL-S001", B)
    assert "only the apiVersion" in planned.remedy


def test_api_that_is_no_longer_served_cannot_be_in_use() -> None:
    served = SERVED[1:]
    assert found(*served, cronjob(managed_fields_entry("ci", REMOVED)), target="1.37") == [
        ("api-removed", W, "stale")
    ]


def test_copied_last_applied_annotation_is_ignored() -> None:
    """A ControllerRevision carries the annotations of its DaemonSet."""
    text = '{"apiVersion":"extensions/v1beta1","kind":"DaemonSet","metadata":{"name":"agent"}}'
    revision = ScannedObject(
        api_version="apps/v1",
        kind="ControllerRevision",
        namespace="a",
        name="agent-1",
        applied=(AppliedManifest(annotation=LAST_APPLIED, text=text),),
    )
    assert found(revision, target="1.37") == []
    own = ScannedObject(
        api_version="apps/v1",
        kind="DaemonSet",
        namespace="a",
        name="agent",
        applied=(AppliedManifest(annotation=LAST_APPLIED, text=text),),
    )
    assert found(own, target="1.37") == [("api-removed", W, "stale")]


def test_removed_fields_are_found_in_the_last_applied_manifest() -> None:
    text = (
        '{"apiVersion":"v1","kind":"Service","metadata":{"name":"web"},'
        '"spec":{"topologyKeys":["*"]}}'
    )
    service = ScannedObject(
        api_version="v1",
        kind="Service",
        namespace="a",
        name="web",
        applied=(AppliedManifest(annotation=LAST_APPLIED, text=text),),
    )
    assert found(service, target="1.22") == [("field-removed", INFO, "stale")]
    assert found(service, target="1.21") == []


def test_thousands_of_one_kind_are_counted_not_listed() -> None:
    many = [
        cronjob(managed_fields_entry("operator", REMOVED), name=f"job-{n}")
        for n in range(MAX_LISTED_OBJECTS + 50)
    ]
    report = collected(*SERVED, *many).report()
    findings = report.findings
    assert len(findings) == MAX_LISTED_OBJECTS + 1
    assert any("50 more objects" in f.message for f in findings)
    assert report.summary == (f"  150 {findings[0].code}: {REMOVED} CronJob",)
    assert " 150 " in report.verdict


def test_unread_source_makes_the_report_incomplete() -> None:
    missed = UnavailableSource(where="live/secrets", why="forbidden")
    report = collected(missed, ScannedCount(what="objects", objects=3)).report()
    assert report.exit_code == 3
    assert collected(ScannedCount(what="objects", objects=3)).report().exit_code == 0
    assert (
        collected(*SERVED, cronjob(managed_fields_entry("ci", REMOVED)), missed).report().exit_code
        == 2
    )
    assert collected(*SERVED, cronjob(applied=REMOVED)).report().exit_code == 1


# -- requests --------------------------------------------------------------------------------------

RECENT = "2026-11-23T10:00:00Z"
VELERO = "velero-server/v1.9.0 (linux/amd64)"


def call(
    agent: str = VELERO, user: str = "system:serviceaccount:v:velero", **more: object
) -> ClientCalls:
    fields = {"host": "cp-1", "api_version": REMOVED, "resource": "cronjobs", "verbs": ("list",),
              "last": RECENT, **more}  # fmt: skip
    return ClientCalls(user=user, agent=agent, **fields)  # type: ignore[arg-type]


def metric(host: str = "cp-1", **more: object) -> DeprecatedApiMetric:
    fields = {"api_version": REMOVED, "resource": "cronjobs", "removed": "1.25", **more}
    return DeprecatedApiMetric(host=host, **fields)  # type: ignore[arg-type]


GC = call(
    "kube-controller-manager/v1.24.0 (linux/amd64) kubernetes/x/system:serviceaccount:kube-system:"
    "generic-garbage-collector",
    "system:serviceaccount:kube-system:generic-garbage-collector",
)

PREFERRED = ServedResource(api_version=REMOVED, kind="CronJob", resource="cronjobs", preferred=True)


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        pytest.param([call()], [(B, "proven")], id="a record"),
        pytest.param([metric()], [(B, "likely")], id="a metric"),
        pytest.param([call(), metric(), metric("cp-2")], [(B, "proven")], id="joined"),
        pytest.param([GC, metric()], [], id="the garbage collector"),
        pytest.param([GC, metric("cp-2")], [(B, "likely")], id="of another server"),
        pytest.param([PREFERRED, metric()], [(W, "stale")], id="what the collector lists itself"),
        pytest.param([call("pawl/0.1.0", "admin")], [], id="pawl itself"),
        pytest.param(
            [call("kubelet/v1.24", "mallory")], [(B, "proven")], id="an agent is anybody's word"
        ),
        pytest.param([call(last=OLD)], [(W, "stale")], id="long ago"),
        pytest.param(
            [metric(), AuditLogFile(host="cp-1", file="a", first=RECENT)],
            [(B, "likely")],
            id="a young log",
        ),
        pytest.param(
            [metric(), AuditLogFile(host="cp-1", file="a", first=OLD)],
            [(W, "stale")],
            id="a log that would know",
        ),
        pytest.param(
            [metric(api_version="v1", resource="endpoints", removed="")], [], id="no removal"
        ),
    ],
)
def test_request_evidence_is_graded(
    facts: list[ScanFact], expected: list[tuple[Severity, str]]
) -> None:
    assert [(s, g) for _, s, g in found(*SERVED, *facts)] == expected


def test_client_is_named_with_its_host_address_and_verbs() -> None:
    finding = only_finding(
        *SERVED,
        call(addresses=("198.18.0.9",), namespaces=("a",), count=4),
        call(host="cp-2", verbs=("watch",)),
        metric(),
    )
    assert finding.path == "clients/system:serviceaccount:v:velero"
    assert VELERO in finding.message
    text = " ".join(finding.evidence)
    assert "5 requests (list, watch)" in text
    assert "cp-1, cp-2" in text
    assert "198.18.0.9" in text
    assert "also reported by the API server metrics on cp-1" in text


def test_unknown_api_uses_the_removal_version_from_the_audit_record() -> None:
    odd = call(api_version="example.com/v1alpha1", resource="widgets", removed="1.24")
    assert found(odd) == [("api-removed", B, "proven")]
    odd = call(api_version="example.com/v1alpha1", resource="widgets", removed="1.26")
    assert found(odd) == []


# -- Helm and extensions ---------------------------------------------------------------------------

LINTED = LintFinding(
    code="api-removed",
    severity=B,
    path="x",
    line=7,
    api_version=REMOVED,
    kind="CronJob",
    name="nightly",
    message="batch/v1beta1 CronJob is removed in 1.25",
    fixable=True,
)


def release(**more: object) -> ScannedHelmRelease:
    fields = {"namespace": "a", "name": "web", "revision": 3, "status": "failed", **more}
    return ScannedHelmRelease(storage="Secret", **fields)  # type: ignore[arg-type]


def test_helm_release_blocks_but_its_hooks_only_warn() -> None:
    finding = only_finding(*SERVED, release(findings=(LINTED,)))
    assert (finding.path, finding.line, finding.namespace) == ("helm/a/web", 7, "a")
    assert (finding.severity, finding.grade, finding.fixable) == (B, "proven", False)
    assert "next helm upgrade of the release will fail" in finding.message
    assert finding.evidence == ("revision 3 (failed), stored in a Secret",)
    before = only_finding(SERVED[1], release(findings=(LINTED,)))
    assert "already fails" in before.message
    assert before.severity == W  # and this upgrade changes nothing
    assert found(*SERVED, release(hooks=(LINTED,))) == [("api-removed", W, "proven")]


@pytest.mark.parametrize(("running", "expected"), [("1.26", [B]), ("1.27", []), ("", [W])])
def test_annotation_blocks_the_upgrade_that_ends_its_effect(
    running: str, expected: list[Severity]
) -> None:
    annotation = LintFinding(
        code="annotation-ignored", severity=W, path="live/a/Deployment/x", line=3,
        api_version="apps/v1", kind="Deployment", name="x", message="ignored", minor="1.27",
    )  # fmt: skip
    severities = found(RunningVersion(minor=running), LintedObjects(findings=(annotation,)))
    assert [severity for _, severity, _ in severities if severity is not Severity.INFO] == expected


def test_earlier_removal_is_not_attributed_to_this_upgrade() -> None:
    volume = LintFinding(
        code="volume-removed", severity=B, path="live/PersistentVolume/x", line=3, api_version="v1",
        kind="PersistentVolume", name="x", message="gone", minor="1.25",
    )  # fmt: skip
    fact = LintedObjects(findings=(volume,))
    assert found(RunningVersion(minor="1.24"), fact) == [("volume-removed", B, "proven")]
    assert found(RunningVersion(minor="1.25"), fact) == [("volume-removed", W, "stale")]


def crd(*versions: DefinitionVersion, **more: object) -> CrdFact:
    return CrdFact(name="widgets.example.com", kind="Widget", versions=versions, **more)  # type: ignore[arg-type]


V2 = DefinitionVersion(name="v2")
V1 = DefinitionVersion(name="v1", storage=True)
DEAD = Backend(service="a/conv")
ALIVE = Backend(service="a/conv", ready=1)
RULE = HookRulePart(groups=("batch",), versions=("v1beta1",), resources=("cronjobs",))
GONE = HookRulePart(groups=("policy",), versions=("v1beta1",), resources=("podsecuritypolicies",))
HOOK = {"kind": "ValidatingWebhookConfiguration", "configuration": "guard", "name": "g.example.com"}


@pytest.mark.parametrize(
    ("fact", "expected"),
    [
        (crd(V1, stored=("v1",)), []),
        (crd(V1, stored=("v1", "v1beta1")), [("crd-stored-version", W)]),
        (
            crd(V1, DefinitionVersion(name="v1beta1", served=False), stored=("v1beta1", "v1")),
            [("crd-stored-version", W)],
        ),
        (
            crd(V1, DefinitionVersion(name="v1beta1"), stored=("v1beta1", "v1")),
            [("crd-stored-version", INFO)],
        ),
        (crd(V1, V2, webhook="a/conv", backend=DEAD), [("crd-conversion-unavailable", B)]),
        (crd(V1, webhook="a/conv", backend=DEAD), [("crd-conversion-unavailable", W)]),
        (crd(V1, webhook="a/conv", backend=ALIVE), []),
        (crd(V1, ca_expires=NOW + 86400), [("certificate-expiring", W)]),
        (crd(V1, V2, ca_expires=NOW - 86400), [("certificate-expiring", B)]),
        (crd(V1, ca_expires=NOW - 86400), [("certificate-expiring", W)]),
        (AdmissionWebhookFact(**HOOK, ca_expires=NOW - 1), [("certificate-expiring", B)]),  # type: ignore[arg-type]
        (
            AdmissionWebhookFact(**HOOK, ca_expires=NOW - 1, fails_closed=False),  # type: ignore[arg-type]
            [("certificate-expiring", W)],
        ),
        (crd(V1, ca_expires=NOW + 90 * 86400), []),
        (ApiServiceFact(name="v1.x", service="a/b", available=True), []),
        (
            ApiServiceFact(name="v1.x", service="a/b", available=False),
            [("apiservice-unavailable", W)],
        ),
        (AdmissionWebhookFact(**HOOK, rules=(GONE,)), [("webhook-rule-removed", W)]),  # type: ignore[arg-type]
        (AdmissionWebhookFact(**HOOK, rules=(RULE,)), [("webhook-rule-removed", B)]),  # type: ignore[arg-type]
        (
            AdmissionWebhookFact(
                **HOOK,  # type: ignore[arg-type]
                rules=(
                    RULE,
                    HookRulePart(groups=("batch",), versions=("v1",), resources=("jobs",)),
                ),
            ),
            [("webhook-rule-removed", B)],
        ),
        (
            AdmissionWebhookFact(
                **HOOK,  # type: ignore[arg-type]
                rules=(RULE, HookRulePart(groups=("batch",), versions=("v1",), resources=("*",))),
            ),
            [],
        ),
        (
            AdmissionWebhookFact(
                **HOOK,  # type: ignore[arg-type]
                rules=(HookRulePart(groups=("*",), versions=("*",), resources=("*",)),),
            ),
            [],
        ),
        (
            StoredObjectCount(group="policy", resource="podsecuritypolicies", count=2),
            [("kind-dropped", B)],
        ),
        (StoredObjectCount(group="policy", resource="podsecuritypolicies", count=0), []),
        (StoredObjectCount(group="policy", resource="poddisruptionbudgets", count=2), []),
        (StoredObjectCount(group="example.com", resource="widgets", count=2), []),
    ],
)
def test_crds_webhooks_and_api_services_are_checked(
    fact: ScanFact, expected: list[tuple[str, Severity]]
) -> None:
    psp = ServedResource(
        api_version="policy/v1beta1", kind="PodSecurityPolicy", resource="podsecuritypolicies"
    )
    assert [(r, s) for r, s, _ in found(*SERVED, psp, fact)] == expected


@pytest.mark.parametrize(
    ("finalizers", "kind", "age", "expected"),
    [
        (("x/y",), "Namespace", 3600, W),
        ((), "Pod", 3600, W),
        (("x/y",), "VolumeAttachment", 3600, W),
        (("x/y",), "Namespace", 60, None),
    ],
)
def test_stuck_deletion_is_reported(
    finalizers: tuple[str, ...], kind: str, age: int, expected: Severity | None
) -> None:
    from datetime import UTC, datetime

    when = datetime.fromtimestamp(NOW - age, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    seen = ScannedObject(
        api_version="v1", kind=kind, namespace="", name="x", deleting=when, finalizers=finalizers
    )
    rules = found(seen)
    assert rules == ([] if expected is None else [("finalizer-stuck", expected, "proven")])


def test_every_rule_has_a_code() -> None:
    assert CODES.keys() == RULES.keys()
    assert SCAN_ONLY_RULES.keys() <= CODES.keys()
    assert {code for code in Code if code.startswith("PAWL-S0")} - {*CODES.values()} == {
        Code.SCAN_UNREAD
    }


def test_every_rule_and_code_is_documented() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text()
    assert [r for r in SCAN_ONLY_RULES if f"`{r}`" not in page] == []
    assert [c for c in CODES.values() if f"### {c}:" not in page] == []


# -- properties for arbitrary metadata --

MANAGERS = st.sampled_from(["ci", "argo", KUBECTL, "kube-controller-manager"])
TIMES = st.sampled_from(["2023-01-01T00:00:00Z", OLD, "2025-01-01T00:00:00Z", ""])
WRITES = st.lists(
    st.builds(
        managed_fields_entry,
        MANAGERS,
        st.sampled_from([REMOVED, LIVE]),
        TIMES,
        applied=st.booleans(),
    ),
    max_size=5,
)


@given(WRITES, st.sampled_from(["", REMOVED, LIVE]))
def test_grading_invariants_hold_for_any_object(
    writes: list[ManagedFieldsEntry], applied: str
) -> None:
    seen = cronjob(*writes, applied=applied)
    findings = collected(*SERVED, seen).findings()
    others = [w for w in writes if w.manager != "kube-controller-manager"]
    assert len(findings) <= 1
    for f in findings:
        assert (f.severity is B) == (f.grade != "stale")
        assert f.evidence
    likely = [
        w
        for w in others
        if w.api_version == REMOVED
        and not any(
            o.manager == w.manager and o.api_version == LIVE and o.time > w.time for o in writes
        )
    ]
    assert any(f.grade == "likely" for f in findings) == bool(likely)
    if applied != REMOVED and not likely:
        assert findings == ()
    # the order of the managedFields entries does not matter
    again = collected(*SERVED, cronjob(*reversed(writes), applied=applied)).findings()
    assert [f.grade for f in again] == [f.grade for f in findings]
    # after every manager migrates, only stale findings remain
    moved = [
        managed_fields_entry(w.manager, LIVE, "2026-01-01T00:00:00Z", applied=w.applied)
        for w in writes
    ]
    after = collected(*SERVED, cronjob(*writes, *moved, applied=applied)).findings()
    assert all(f.grade == "stale" for f in after)

"""The comparison of two rehearsal stages reports real differences, and ignores noise."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.findings import Severity
from pawl.rehearsal.comparison import Comparison, changed_fields
from pawl.rehearsal.objects import Json, Key, Observation, Outcome, Probe, Resource, Write

RESOURCES = {
    resource.name: resource
    for version, plural, kind in (
        ("v1", "pods", "Pod"),
        ("discovery.k8s.io/v1", "endpointslices", "EndpointSlice"),
        ("v1", "nodes", "Node"),
        ("v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
        ("policy/v1beta1", "podsecuritypolicies", "PodSecurityPolicy"),
        ("storage.k8s.io/v1", "volumeattachments", "VolumeAttachment"),
        ("v1", "configmaps", "ConfigMap"),
        ("apps/v1", "deployments", "Deployment"),
        ("apps/v1", "replicasets", "ReplicaSet"),
        ("apps/v1", "statefulsets", "StatefulSet"),
        ("apps/v1", "controllerrevisions", "ControllerRevision"),
        ("rbac.authorization.k8s.io/v1", "clusterroles", "ClusterRole"),
    )
    for resource in [Resource(api_version=version, plural=plural, kind=kind)]
}
ROLES = "clusterroles.rbac.authorization.k8s.io"
Entry = tuple[Key, Json]


def entry(resource: str, name: str, owner: str = "", uid: str = "1", **fields: Any) -> Entry:
    metadata: Json = {"name": name, "uid": uid, **fields.pop("metadata", {})}
    if owner:
        kind, _, owner_name = owner.partition("/")
        reference = {"apiVersion": "apps/v1", "kind": kind, "name": owner_name, "controller": True}
        metadata["ownerReferences"] = [reference | {"uid": owner}]
    namespace = "" if resource in ("nodes", ROLES) else "shop"
    return Key(resource, namespace, name), {"metadata": metadata, **fields}


def pod(
    owner: str, uid: str = "1", phase: str = "Running", node: str = "node", **metadata: Any
) -> Entry:
    spec, status = {"nodeName": node}, {"phase": phase}
    return entry("pods", "p", owner, uid, spec=spec, status=status, metadata=metadata)


def stateful_set(revision: str, **strategy: Any) -> Entry:
    spec = {"replicas": 2, "updateStrategy": strategy}
    return entry("statefulsets.apps", "db", spec=spec, status={"updateRevision": revision})


def state(*entries: Entry, **fields: Any) -> Observation:
    return Observation(
        resources=RESOURCES, objects=dict((entry("nodes", "node"), *entries)), **fields
    )


def compare(before: Observation, after: Observation) -> Comparison:
    return Comparison(control=before, before=before, after=after, stage="the upgrade")


def reported(before: Observation, after: Observation) -> list[tuple[str, str]]:
    return [(each.code[5:], each.subject) for each in compare(before, after).findings()]


@pytest.mark.parametrize(
    "after", [[], [pod("StatefulSet/db", uid="2")], [pod("StatefulSet/db", deletionTimestamp="t")]]
)
def test_deleted_replaced_or_terminating_pod_restarts_its_workload(after: list[Entry]) -> None:
    assert reported(state(pod("StatefulSet/db")), state(*after)) == [
        ("R003", "StatefulSet shop/db")
    ]


def test_restart_names_the_deployment_and_the_deleting_controller() -> None:
    replica_set, old = entry("replicasets.apps", "web-1", "Deployment/web"), pod("ReplicaSet/web-1")
    after = state(replica_set, deleted_by={old[0]: "replicaset-controller"})
    (found,) = compare(state(replica_set, old), after).findings()
    assert (found.subject, found.severity) == ("Deployment shop/web", Severity.BLOCKER)
    assert "replicaset-controller deletes 1 pod" in found.message


@pytest.mark.parametrize(
    "before",
    [
        [pod("Job/backup")],
        [pod("StatefulSet/db", phase="Failed")],
        [pod("StatefulSet/db", deletionTimestamp="t")],
        [pod("StatefulSet/db", node="deleted")],
    ],
    ids=["job", "finished", "already terminating", "deleted node"],
)
def test_pod_that_would_disappear_anyway_is_not_a_restart(before: list[Entry]) -> None:
    assert reported(state(*before), state()) == []


@pytest.mark.parametrize(
    ("strategy", "is_restarted"),
    [({}, True), ({"type": "OnDelete"}, False), ({"rollingUpdate": {"partition": 2}}, False)],
)
def test_new_statefulset_revision_is_a_restart_unless_no_pod_follows_it(
    strategy: Json, is_restarted: bool
) -> None:
    comparison = compare(state(stateful_set("a", **strategy)), state(stateful_set("b", **strategy)))
    assert bool(comparison.restarted()) == is_restarted


def test_new_daemonset_revision_alone_is_not_a_restart() -> None:
    revision = entry("controllerrevisions.apps", "agent-2", "DaemonSet/agent")
    assert reported(state(pod("DaemonSet/agent")), state(pod("DaemonSet/agent"), revision)) == []


def test_unlistable_objects_are_named_from_etcd_and_not_reported_as_deleted() -> None:
    before = state(pod("StatefulSet/db"), entry("configmaps", "a"))
    after = state(unlistable={"pods": 429, "configmaps": 500}, stored={"configmaps/shop/a"})
    assert reported(before, after) == [("R002", "resource configmaps"), ("R002", "resource pods")]
    assert "shop/a" in compare(before, after).findings()[0].message
    assert reported(after, after) == []


def test_only_the_unreadable_objects_of_a_resource_are_named() -> None:
    stored, broken = {"configmaps/shop/a", "configmaps/shop/b"}, Key("configmaps", "shop", "b")
    after = state(unlistable={"configmaps": 500}, stored=stored, unreadable=[broken])
    assert "objects: shop/b)" in compare(state(), after).findings()[0].message


@pytest.mark.parametrize(
    ("stored", "expected"), [({"configmaps/shop/a"}, "no longer served"), (set(), "is deleted")]
)
def test_etcd_keys_distinguish_unserved_from_deleted(stored: set[str], expected: str) -> None:
    after = replace(state(stored=stored), resources={"nodes": RESOURCES["nodes"]})
    (found,) = compare(state(entry("configmaps", "a")), after).findings()
    assert expected in found.message
    assert found.is_blocking


def test_removed_beta_api_and_deleted_system_record_are_only_warnings() -> None:
    policy = entry("podsecuritypolicies.policy", "a")
    before = state(policy, entry("volumeattachments.storage.k8s.io", "b"))
    served = {name: each for name, each in RESOURCES.items() if name != policy[0].resource}
    after = replace(state(stored={"podsecuritypolicies/shop/a"}), resources=served)
    assert [each.severity for each in compare(before, after).findings()] == [Severity.WARNING] * 2


@pytest.mark.parametrize("owner", ["", "StatefulSet/db"])
@pytest.mark.parametrize("change", [None, {"uid": "2"}, {"deletionTimestamp": "t"}])
def test_deleted_recreated_or_terminating_claim_blocks(owner: str, change: Json | None) -> None:
    database = entry("statefulsets.apps", "db", uid="StatefulSet/db")
    claim = entry("persistentvolumeclaims", "data", owner)
    left = [entry("persistentvolumeclaims", "data", owner, metadata=change)] if change else []
    after = state(database, *left, deleted_by={claim[0]: "generic-garbage-collector"})
    (found,) = (f for f in compare(state(database, claim), after).findings() if f.is_blocking)
    assert found.code == "PAWL-R009"
    assert "generic-garbage-collector" in found.message


def test_old_revisions_and_dependents_of_a_deleted_job_are_not_data_loss() -> None:
    web = entry("deployments.apps", "web", uid="Deployment/web")
    old = entry("replicasets.apps", "a", "Deployment/web"), entry("configmaps", "b", "Job/import")
    assert reported(state(web, *old), state(web)) == []


def test_rollback_does_not_report_objects_that_only_the_new_version_had() -> None:
    comparison = replace(compare(state(entry("configmaps", "a")), state()), control=state())
    assert comparison.findings() == []


INVALID = Outcome(422, frozenset({"spec.a"}))


@pytest.mark.parametrize(
    ("action", "before", "after", "codes"),
    [
        ("pod", Outcome(), Outcome(403), ["R004"]),
        ("create", Outcome(), INVALID, ["R004"]),
        ("update", INVALID, Outcome(422, frozenset({"spec.a", "spec.b"})), ["R004"]),
        ("update", INVALID, INVALID, []),
        ("update", INVALID, Outcome(), []),
        ("create", None, INVALID, []),
        ("create", Outcome(), Outcome(warnings=frozenset({""})), ["R011"]),
    ],
)
def test_only_new_rejections_are_reported(
    action: Any, before: Outcome | None, after: Outcome, codes: list[str]
) -> None:
    probe = Probe(action, "Deployment shop/web")
    old = state(probes={probe: before} if before else {})
    assert [code for code, _ in reported(old, state(probes={probe: after}))] == codes


def test_startup_webhook_is_reported_only_for_new_resources() -> None:
    known, new = ("webhook a", "leases"), ("webhook b", "ipaddresses")
    after = state(startup_calls={known, new})
    assert reported(state(webhook_calls={known}), after) == [("R006", "webhook b")]


@pytest.mark.parametrize(
    ("verbs", "codes"), [(["list"], ["R007", "R011"]), (["*"], ["R011"]), (["get", "x"], ["R011"])]
)
def test_role_change_is_a_warning_only_if_it_removes_access(
    verbs: list[str], codes: list[str]
) -> None:
    def role(verbs: list[str]) -> Observation:
        rule = {"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}
        return state(entry(ROLES, "view", rules=[rule]))

    assert [code for code, _ in reported(role(["get"]), role(verbs))] == codes


@pytest.mark.parametrize(("before", "after", "count"), [(0, 3, 1), (0, 2, 0), (1, 9, 0)])
def test_only_new_and_repeated_denials_are_reported(before: int, after: int, count: int) -> None:
    write = Write("statefulset-controller", "update", "pods")
    old = state(rejected_writes={write: before} if before else {})
    assert len(reported(old, state(rejected_writes={write: after}))) == count


def test_changed_field_is_reported_without_its_values() -> None:
    before, after = (state(entry("configmaps", "a", data={"key": v})) for v in ("one-1", "two-2"))
    (found,) = compare(before, after).findings()
    assert (found.severity, "data.key" in found.message) == (Severity.INFO, True)
    assert not any(value in found.sentence() for value in ("one-1", "two-2"))


def test_null_equals_absent_but_false_does_not() -> None:
    old = {"spec": {"metadata": {"creationTimestamp": None}, "items": [{}]}, "status": 1}
    new = {"spec": {"items": [{"enabled": False}]}, "status": 2}
    assert list(changed_fields(old, new)) == ["spec.items[].enabled"]


def test_service_that_loses_all_endpoints_is_reported() -> None:
    def with_endpoints(count: int) -> Observation:
        fields: Json = {"metadata": {"labels": {"kubernetes.io/service-name": "db"}}}
        fields["endpoints"] = [{"addresses": [f"10.0.0.{n}"]} for n in range(count)]
        return state(entry("endpointslices.discovery.k8s.io", f"db-{count}", **fields))

    assert reported(with_endpoints(2), with_endpoints(1)) == []
    assert reported(with_endpoints(2), with_endpoints(0)) == [("R009", "Service shop/db")]

"""The requests that a rehearsal sends, and the responses of its simulated components."""

from typing import Any

import pytest

from pawl.rehearsal import probes
from pawl.rehearsal.objects import Json, Key, Observation, Outcome, Resource
from pawl.rehearsal.preparation import patches, require_same_cluster
from pawl.rehearsal.processes import Inconclusive
from pawl.rehearsal.stubs import Kubelets, Webhooks

PODS = Resource(api_version="v1", plural="pods", kind="Pod")
NODES = Resource(api_version="v1", plural="nodes", kind="Node")
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def make(name: str, owner: str = "", **fields: Any) -> Json:
    reference = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner}
    owners = [reference | {"controller": True}] if owner else []
    metadata = {"name": name, "namespace": "shop", "uid": name, "ownerReferences": owners}
    return {"metadata": metadata, "spec": {"nodeName": "node"}, **fields}


def state(*pairs: tuple[Resource, Json]) -> Observation:
    return Observation(
        resources={resource.name: resource for resource, _ in pairs},
        objects={Key(r.name, "shop", value["metadata"]["name"]): value for r, value in pairs},
    )


def bodies(resource: Resource, value: Json) -> dict[str, Json]:
    return {
        probe.action: body for probe, _, _, body in probes.requests(state((resource, value)), ())
    }


def test_one_pod_per_owner_is_probed_with_a_dry_run() -> None:
    pods = state((PODS, make("a", "web")), (PODS, make("b", "web")))
    ((probe, method, path, _),) = probes.requests(pods, ())
    assert (probe.subject, method) == ("Pod of ReplicaSet shop/web", "PATCH")
    assert path == "/api/v1/namespaces/shop/pods/a?dryRun=All"
    assert not list(probes.requests(pods, ["pods"]))


def test_service_is_created_without_its_allocated_address_and_ports() -> None:
    services = Resource(api_version="v1", plural="services", kind="Service")
    spec = {"clusterIP": "10.0.0.1", "ports": [{"port": 80, "nodePort": 30000}]}
    created = bodies(services, make("web", spec=spec))["create"]
    assert created["spec"] == {"ports": [{"port": 80, "nodePort": None}]}


def test_statefulset_pod_gets_the_volumes_of_its_claim_templates() -> None:
    sets = Resource(api_version="apps/v1", plural="statefulsets", kind="StatefulSet")
    spec = {"template": {"spec": {}}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    (volume,) = bodies(sets, make("db", spec=spec))["pod"]["spec"]["volumes"]
    assert volume["name"] == "data"


def test_pod_of_an_operator_is_probed_like_the_pod_of_a_workload() -> None:
    pod = make("pg-1", "pg")
    pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "example.com/v1", "kind": "Cluster"}
    found = [probe for probe, *_ in probes.requests(state((PODS, pod)), ())]
    assert found == [("update", "Pod of Cluster shop/pg"), ("pod", "Cluster shop/pg")]


def test_pod_of_a_job_is_probed_until_the_job_finishes() -> None:
    jobs = Resource(api_version="batch/v1", plural="jobs", kind="Job")
    job = make("import", spec={"template": {"spec": {}}})
    assert "pod" in bodies(jobs, job)
    finished = {"conditions": [{"type": "Complete", "status": "True"}]}
    assert "pod" not in bodies(jobs, job | {"status": finished})


def test_full_quota_does_not_hide_another_rejection() -> None:
    over_quota = {"message": 'pods "a" is forbidden: exceeded quota: shop, requested: pods=1'}
    assert probes.outcome(403, over_quota, []) == Outcome()
    assert probes.outcome(403, {"message": "violates PodSecurity"}, []) == Outcome(403)


def test_snapshot_of_another_cluster_is_not_rehearsed() -> None:
    snapshot = state((NODES, make("node", status={"nodeInfo": {"machineID": "a"}})))
    require_same_cluster(snapshot, frozenset({"a", "b"}))
    with pytest.raises(Inconclusive, match="none of this cluster's nodes"):
        require_same_cluster(snapshot, frozenset({"b"}))


def test_outcome_keeps_field_paths_but_no_messages() -> None:
    cause = {"field": "spec.ports[3].name", "message": "private"}
    warnings = ['299 - "spec.rules[0].host: private"', '299 - "private"']
    assert probes.outcome(422, {"details": {"causes": [cause]}}, warnings) == Outcome(
        422, frozenset({"spec.ports[].name"}), frozenset({"spec.rules[].host", ""})
    )
    assert probes.outcome(409, {}, []) == Outcome()


def test_probe_that_times_out_is_not_a_rejection() -> None:
    assert [probes.outcome(status, {}, []) for status in (429, 504, 500)] == [
        None,
        None,
        Outcome(500),
    ]


def test_pod_on_an_unready_node_is_protected_from_eviction() -> None:
    ((key, patch),) = patches(state((NODES, make("node")), (PODS, make("a"))), Webhooks(), "")
    assert key.name == "a"
    assert patch == {"spec": {"tolerations": [{"operator": "Exists", "effect": "NoExecute"}]}}
    assert not list(
        patches(state((NODES, make("node", status=READY)), (PODS, make("a"))), Webhooks(), "")
    )


def test_owner_that_is_not_in_the_sandbox_is_removed() -> None:
    pods = state((PODS, make("a", "removed")), (PODS, make("b", "a")))
    assert [(key.name, patch) for key, patch in patches(pods, Webhooks(), "")] == [
        ("a", {"metadata": {"ownerReferences": []}})
    ]


def test_new_pod_is_ready_unless_its_siblings_were_unready() -> None:
    pending = {"phase": "Pending"}
    stuck = make("stuck", "broken", status=pending)
    node = make("node", status=READY)
    kubelets = Kubelets(state((NODES, node), (PODS, make("a", "web", status=READY)), (PODS, stuck)))

    def readiness(owner: str) -> str:
        request = kubelets.request_for(make("new", owner, status=pending))
        assert request
        return str(request[2]["status"]["conditions"][-1]["status"])

    assert (readiness("web"), readiness("broken")) == ("True", "False")
    assert kubelets.request_for(stuck) is None


def test_deletion_completes_only_on_a_ready_node() -> None:
    pod = make("a")
    pod["metadata"]["deletionGracePeriodSeconds"] = 30
    assert Kubelets(state((NODES, make("node")))).request_for(pod) is None
    request = Kubelets(state((NODES, make("node", status=READY)))).request_for(pod)
    assert request
    assert request[0] == "DELETE"


def test_webhook_allows_everything_and_records_only_the_api_server() -> None:
    webhooks = Webhooks()
    path = "/" + webhooks.register("policy").rpartition("/")[2]
    for user, resource in (("system:apiserver", "ipaddresses"), ("someone", "pods")):
        request = {"uid": "1", "userInfo": {"username": user}, "resource": {"resource": resource}}
        review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview"}
        reply = webhooks.respond(path, review | {"request": request})
        assert reply == review | {"response": {"uid": "1", "allowed": True}}
    assert webhooks.calls == {("policy", "ipaddresses")}

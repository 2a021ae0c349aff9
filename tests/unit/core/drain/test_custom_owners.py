"""A workload of a built-in kind behaves like that kind, even if a custom resource owns it."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.planning import output
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.drain.planning.planner import DrainPlanner, plan_pod_moves
from pawl.core.drain.planning.scenario import replace_all, upgrade_in_place
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.owners import BUILT_IN
from pawl.core.model.plan import Target
from pawl.core.model.settings.pace import Pace
from support.cluster_states import cluster
from support.groups import in_groups
from support.workloads import cluster_of

OWNER = {"apiVersion": "operator.tigera.io/v1", "kind": "Installation", "name": "default"}
POD_SPECS: dict[str, dict[str, Any]] = {
    "plain": {},
    "agent": {
        "tolerations": [{"operator": "Exists"}],
        "containers": [{"name": "c", "ports": [{"containerPort": 9099, "hostPort": 9099}]}],
    },
    "data": {"volumes": [{"name": "v", "hostPath": {"path": "/srv/data"}}]},
    "pinned": {"nodeName": "worker-1"},
}
pytestmark = [pytest.mark.parametrize("kind", BUILT_IN), pytest.mark.parametrize("pod", POD_SPECS)]


def workload(kind: str, pod: str, *, is_owned: bool) -> Workloads:
    template = {"spec": {"containers": [{"name": "c"}], **POD_SPECS[pod]}}
    spec: dict[str, Any] = {"replicas": 3, "template": template}
    owners = [OWNER | {"controller": True}] if is_owned else []
    manifest = {
        "kind": kind,
        "metadata": {"name": "app", "ownerReferences": owners},
        "spec": {"jobTemplate": {"spec": spec}} if kind == "CronJob" else spec,
    }
    return cluster_of(json.dumps(manifest))


def test_owner_does_not_change_the_forecast(kind: str, pod: str) -> None:
    state, target = cluster(workers=3), Target(kubernetes="1.37.0")
    for nodes in (state, in_groups(state, "worker")):
        results = []
        for is_owned in (False, True):
            facts = workload(kind, pod, is_owned=is_owned)
            forecast = forecast_drains(facts, nodes, target, eviction_timeout=900.0)
            assert len(forecast.drain_seconds) >= 3
            codes = [(o.code, o.severity) for o in forecast.obstacles]
            results.append((codes, replace(forecast, obstacles=())))
        assert results[0] == results[1]


def test_owner_only_turns_evictions_into_operator_moves(kind: str, pod: str) -> None:
    plans = []
    for is_owned in (False, True):
        facts = workload(kind, pod, is_owned=is_owned)
        scenarios = (replace_all(facts), upgrade_in_place(facts, ["worker-1"]))
        drain = DrainPlanner(facts, ["worker-1"], pace=Pace(), eviction_timeout=900.0)
        plans.append([drain.plan("worker-1"), *(plan_pod_moves(facts, s) for s in scenarios)])
    for plain, owned in zip(*plans, strict=True):
        (before,), (after,) = plain.workloads, owned.workloads
        method = "operator" if before.method == "evict" else before.method
        assert after == replace(
            before, kind=kind, operator="Installation/default", method=method, why=after.why
        )
        assert owned.moves == plain.moves
        assert output.rows(owned)[0][2] == f"{kind} (operator: Installation)"

"""Exit codes, options and output formats of `pawl check workloads`."""

import json
from dataclasses import replace

import pytest

from pawl.cli.commands.workloads import preview
from pawl.core.model.errors import ConfigError
from support.paths import TESTS
from support.workloads import reader

CASES = TESTS / "cases" / "workloads"
SHOP = """
{apiVersion: v1, kind: Service, metadata: {name: redis, namespace: shop},
 spec: {selector: {app: redis}, ports: [{port: 6379}]}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: redis, namespace: shop},
 spec: {replicas: 1, template: {metadata: {labels: {app: redis}},
  spec: {containers: [{name: r, image: x, readinessProbe: {}}]}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: backend, namespace: shop},
 spec: {replicas: 2, template: {metadata: {labels: {app: backend}},
  spec: {containers: [{name: b, image: x, readinessProbe: {},
   env: [{name: REDIS, value: "redis:6379"}]}]}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: "<b>&web", namespace: shop,
  annotations: {pawl.dev/depends-on: backend}},
 spec: {replicas: 2, template: {metadata: {labels: {app: web}},
  spec: {containers: [{name: w, image: x, readinessProbe: {}}]}}}}
"""


@pytest.mark.parametrize(
    ("case", "code"), [("plain", 0), ("pdb-one-of-one", 1), ("pod-bare", 2), ("pod-no-probe", 0)]
)
def test_exit_code_reflects_the_worst_finding(
    case: str, code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    read = reader((CASES / f"{case}.yaml").read_text())
    assert preview(read, surge="all") == code
    output = capsys.readouterr().out
    assert "Permanent blockers" in output


def test_unread_object_makes_the_result_incomplete(capsys: pytest.CaptureFixture[str]) -> None:
    odd = "kind: ResourceQuota\nmetadata: {name: q}\nspec: {hard: {pods: many}}\n"
    read = reader(odd + (CASES / "plain.yaml").read_text())
    assert preview(read) == 3
    assert "ResourceQuota default/q" in capsys.readouterr().out
    read = reader(odd + (CASES / "pod-bare.yaml").read_text())
    assert preview(read) == 2


def test_invalid_options_are_reported() -> None:
    with pytest.raises(ConfigError, match="there is no node worker-9"):
        preview(reader(SHOP), node=("worker-9",))
    with pytest.raises(ConfigError, match="neither a number of nodes nor `all`"):
        preview(reader(SHOP), surge="-1")


def test_minor_resolves_to_its_newest_release(capsys: pytest.CaptureFixture[str]) -> None:
    preview(reader(SHOP), to="1.36", output="json")
    nodes = {move["target"] for move in json.loads(capsys.readouterr().out)["moves"]}
    assert any("(1.36." in node for node in nodes), nodes


def test_json_contains_the_whole_plan(capsys: pytest.CaptureFixture[str]) -> None:
    assert preview(reader(SHOP), output="json", surge="1") == 1
    made = json.loads(capsys.readouterr().out)
    tiers = {w["key"].rpartition("/")[2]: w["tier"] for w in made["workloads"]}
    assert tiers == {"redis": 0, "backend": 1, "<b>&web": 2}
    assert [e["evidence"][0]["source"] for e in made["dependencies"]] == ["annotation", "address"]
    assert len(made["waves"]) == 3
    assert len({m["pod"] for m in made["moves"]}) == len(made["moves"]) == 5
    assert made["complete"]
    assert made["seconds"] > 0


def test_only_named_nodes_are_replaced(capsys: pytest.CaptureFixture[str]) -> None:
    preview(reader(SHOP), output="json", node=("worker-1",))
    moves = json.loads(capsys.readouterr().out)["moves"]
    assert moves
    assert {m["source"] for m in moves} == {"worker-1"}


def test_finding_shared_by_many_objects_is_shown_once(capsys: pytest.CaptureFixture[str]) -> None:
    job = (
        "apiVersion: batch/v1\nkind: Job\nmetadata: {name: job-%s}\n"
        "spec: {template: {spec: {containers: [{name: c, image: x}]}}}\n"
    )
    read = reader("---\n".join(job % i for i in range(30)))
    preview(read)
    output = [line for line in capsys.readouterr().out.splitlines() if "PAWL-W118" in line]
    assert len(output) == 1
    assert "and 29 more (" in output[0]


def test_local_volume_is_no_blocker_without_a_machine_provider() -> None:
    snapshot = reader((CASES / "volume-local.yaml").read_text())()
    assert preview(lambda: snapshot) == 2
    assert preview(lambda: replace(snapshot, can_replace_nodes=False)) == 1

"""Untrusted objects: the drain planner and `pawl lint` return a result, report the objects that
they could not read, and use resources in proportion to the input."""

import json
import os
from pathlib import Path

import msgspec
import pytest
import yaml
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core.adapters import yaml_file
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import documents
from pawl.core.drain.planning.output import document
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.scenario import replace_all
from pawl.core.model.errors import ConfigError
from pawl.core.release_data.store import default_release_data
from support.hostile_input import TEXTS, texts
from support.workloads import cluster_of


def count_unreadable(manifests: str) -> int:
    """Plan the drains of these objects, and return the number of unreadable ones."""
    facts = cluster_of(manifests)
    plan = plan_pod_moves(facts, replace_all(facts))
    msgspec.json.encode(document(facts, plan))
    return len(facts.unread)


def manifests_containing(text: object) -> str:
    """Return a manifest of each important kind, with the text in every string field."""
    labels = {"app": text, str(text): "x"}
    container = {
        "name": text, "image": text, "command": [text], "args": [text],
        "env": [{"name": text, "value": text}, {"name": "X", "valueFrom": {"configMapKeyRef": {
            "name": text, "key": text}}}],
        "resources": {"requests": {"cpu": text, str(text): text}, "limits": {"memory": text}},
        "ports": [{"containerPort": text, "protocol": text}],
    }  # fmt: skip
    spec = {
        "containers": [container], "nodeSelector": labels, "schedulerName": text,
        "tolerations": [{"key": text, "operator": text}],
        "volumes": [{"name": text, "emptyDir": {"sizeLimit": text}}],
    }  # fmt: skip
    meta = {"name": text, "namespace": text, "labels": labels, "annotations": {
        "pawl.dev/depends-on": text, "argocd.argoproj.io/sync-wave": text,
        "argocd.argoproj.io/tracking-id": text}}  # fmt: skip
    template = {"metadata": {"labels": labels}, "spec": spec}
    objects = [
        ("apps/v1", "Deployment", {"replicas": text, "template": template}),
        ("apps/v1", "StatefulSet", {"template": template, "updateStrategy": {
            "rollingUpdate": {"maxUnavailable": text}}}),
        ("v1", "Pod", spec),
        ("policy/v1", "PodDisruptionBudget", {"minAvailable": text, "selector": {
            "matchLabels": labels, "matchExpressions": [
                {"key": text, "operator": text, "values": [text]}]}}),
        ("v1", "Service", {"selector": labels, "externalName": text, "type": "ExternalName"}),
        ("v1", "ResourceQuota", {"hard": {"pods": text}}),
        ("v1", text, {}),
        (text, "Deployment", {}),
    ]  # fmt: skip
    return "---\n".join(
        yaml.safe_dump({"apiVersion": api, "kind": kind, "metadata": meta, "spec": own})
        for api, kind, own in objects
    )


@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_planner_handles_hostile_text_in_every_field(text: str) -> None:
    assert count_unreadable(manifests_containing(text)) > 0


@settings(max_examples=25)
@given(value=texts() | st.integers() | st.floats() | st.booleans() | st.none() | st.just([[]]))
def test_planner_handles_any_value_in_every_field(value: object) -> None:
    assume(not isinstance(value, int) or value < 100)  # the test builds that many pods
    count_unreadable(manifests_containing(value))


CHECKER = ManifestChecker(default_release_data(), "1.37")
REMOVED_OBJECT = "{apiVersion: policy/v1beta1, kind: PodSecurityPolicy, spec: {a: 1}}"


def lists(names: int) -> str:
    """Return nested YAML lists, each of which references the previous list ten times."""
    rows = [f"l0: &l0 {REMOVED_OBJECT}\n"]
    for i in range(1, names):
        items = ",".join([f"*l{i - 1}"] * 10)
        rows.append(f"l{i}: &l{i} {{apiVersion: v1, kind: List, items: [{items}]}}\n")
    return "".join(rows) + f"apiVersion: v1\nkind: List\nitems: [*l{names - 1}]\n"


def nested_config_maps(depth: int) -> str:
    """Return ConfigMaps that are embedded in each other to the given depth."""
    text = REMOVED_OBJECT
    for _ in range(depth):
        text = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": text}})
    return text


HEAVY = {
    "lists of lists": lists(9),
    "paths of rules": "x: &r {http: {paths: [" + "{path: a}," * 1000 + "]}}\n"
    "apiVersion: networking.k8s.io/v1\nkind: Ingress\nspec: {rules: [" + "*r," * 1000 + "]}\n",
}


@pytest.mark.parametrize("text", HEAVY.values(), ids=HEAVY)
def test_lint_rejects_alias_bombs(text: str) -> None:
    linter = Linter(CHECKER)
    linter.data(text.encode(), "x")
    assert "aliases expand to more than" in linter.not_read[0].why


def test_deeply_nested_lists_are_rejected() -> None:
    with pytest.raises(Unparsable):
        list(documents(b"items: " + b"[" * 20_000 + b"]" * 20_000))


def test_embedded_manifests_have_a_depth_limit() -> None:
    linter = Linter(CHECKER)
    linter.data(nested_config_maps(12).encode(), "x")
    assert linter.findings == []
    linter.data(nested_config_maps(3).encode(), "x")
    assert len(linter.findings) == 1


SLOW = "(a+)+$", "(a|a)*b", ".*" * 40 + "b", "a{1,9}" * 30, "(?P<x", "[", "\\" * 3, "(a+)+" * 9


@pytest.mark.parametrize("pattern", SLOW)
def test_kustomization_patterns_cannot_cause_backtracking(pattern: str, tmp_path: Path) -> None:
    """kustomize uses Go's linear-time regular expressions. pawl evaluates only plain patterns, and
    leaves the object unfixed for any other."""
    name = "a" * 200
    (tmp_path / "job.yaml").write_text(
        f"apiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {{name: {name}}}\n"
    )
    target = {"version": "v1beta1", "kind": "CronJob", "name": pattern}
    patches = {"patches": [{"target": target, "patch": "x"}]}
    (tmp_path / "kustomization.yaml").write_text(yaml.safe_dump(patches))
    linter = Linter(CHECKER)
    linter.named(str(tmp_path))
    linter.fix()
    assert "would no longer match it" in linter.findings[0].note


@pytest.mark.parametrize("place", ["pipe", "/dev/zero", "a\0b"])
def test_patch_that_is_not_a_regular_file_is_not_read(place: str, tmp_path: Path) -> None:
    """A kustomization can refer to a pipe, which would block, or to an endless device."""
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "job.yaml").write_text("apiVersion: batch/v1beta1\nkind: CronJob\nspec: {a: 1}\n")
    (tmp_path / "kustomization.yaml").write_text(json.dumps({"patchesStrategicMerge": [place]}))
    linter = Linter(CHECKER)
    linter.named(str(tmp_path))
    linter.fix()
    assert linter.findings[0].fixed


def test_deeply_nested_waiver_file_is_rejected(tmp_path: Path) -> None:
    """Any pull request author can write the waivers that `pawl lint` reads."""
    (tmp_path / "waivers.yaml").write_text("- " * 200_000)
    with pytest.raises(ConfigError, match="nested too deeply"):
        yaml_file.read(tmp_path / "waivers.yaml")

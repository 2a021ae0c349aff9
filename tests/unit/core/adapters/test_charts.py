"""The rules for the values, CRDs and error messages of a planned Helm chart."""

import shutil
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.charts.helm_cli import error_reason
from pawl.core.adapters.charts.values import ChartSource, read_source, removed_values
from pawl.core.adapters.kube.helm_manifests import documents
from pawl.core.formats import chart_diffs, crds
from support.helm_charts import crd, write_files


@pytest.mark.parametrize(
    ("defaults", "templates", "expected"),
    [
        ({"a": {"b": 0}}, "", []),
        ({"a": {"c": 0}}, "{{ .Values.a.bc }}", ["a.b"]),
        ({"c": 0}, "", ["a"]),
        ({"a": {"c": 0}}, "{{ (.Values.a).b }}", []),
        ({"a": {"c": 0}}, "{{ toYaml .Values.a }}", []),
        ({"a": {}}, "", []),
    ],
)
def test_only_values_that_the_new_chart_ignores_are_reported(
    defaults: dict[str, Any], templates: str, expected: list[str]
) -> None:
    values, new = {"a": {"b": 1, "never-used": 1}}, ChartSource(defaults, templates)
    for old in (ChartSource({"a": {"b": 0}}, ""), ChartSource({}, "{{ .Values.a.b }}")):
        assert list(removed_values(values, old, new)) == expected


def test_removed_value_that_repeats_the_old_default_is_not_reported() -> None:
    old = ChartSource({"a": {"b": 0, "c": 0}, "d": {"e": 0}, "f": "x"}, "")
    values = {"a": {"b": 0}, "d": {"e": 1}, "f": "x"}
    assert list(removed_values(values, old, ChartSource({}, ""))) == ["d"]


def test_defaults_include_aliased_subcharts(tmp_path: Path) -> None:
    files = {
        "Chart.yaml": {"dependencies": [{"name": "redis", "alias": "cache"}]},
        "values.yaml": {"cache": {"enabled": True}},
        "charts/redis/values.yaml": {"port": 1},
    }
    write_files(tmp_path / "demo", files)
    archive = shutil.make_archive(str(tmp_path / "demo"), "gztar", tmp_path, "demo")
    assert read_source(Path(archive)).defaults == {"cache": {"enabled": True, "port": 1}}


def test_yaml_is_read_as_helm_reads_it() -> None:
    assert documents("80: [=, 2020-01-01, 1e+06]") == [{"80": ["=", "2020-01-01", 1_000_000]}]


def test_helms_reason_omits_secret_values() -> None:
    values = {
        "auth": {"user": 'hun"ter'},
        "env": [{"name": "PASS", "value": "abc"}],
        "kind": "fast",
    }
    output = 'WARNING: x\nError: mode fast\nrejects hun\\"ter and abc\n\nUse --debug flag to render'
    assert error_reason(output, values) == "mode fast rejects [redacted] and [redacted]"
    assert error_reason("Error: cannot unmarshal `YWJj`", values) == "cannot unmarshal `[redacted]`"


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        ({"meta.helm.sh/release-name": "other"}, "other manages it"),
        ({"argocd.argoproj.io/tracking-id": "x"}, "Argo CD"),
        ({"gateway.networking.k8s.io/channel": "experimental"}, "channel"),
    ],
)
def test_foreign_crd_is_not_overwritten(annotations: dict[str, str], expected: str) -> None:
    live, new = crd("Widget", fields="a"), crd("Widget", fields="a b")
    live["metadata"]["annotations"] = annotations
    assert expected in (crds.skip_reason(live, new, "default/demo") or "")
    assert crds.skip_reason(crd("Widget", fields="a"), new, "default/demo") is None


def test_crd_with_the_label_of_a_flux_kustomization_is_not_overwritten() -> None:
    live, new = crd("Widget", fields="a"), crd("Widget", fields="a b")
    live["metadata"]["labels"] = {"kustomize.toolkit.fluxcd.io/name": "crds"}
    assert "Flux manages it" in str(crds.skip_reason(live, new, "default/demo"))


def test_writes_of_other_controllers_are_not_attributed_to_helm() -> None:
    def webhooks(policy: str, injected: dict[str, Any]) -> dict[str, Any]:
        owned = {
            'k:{"name":"a"}': {"f:clientConfig": {"f:caBundle": {}}},
            'k:{"name":"b"}': {".": {}},
        }
        managers = [{"manager": "injector", "fieldsV1": {"f:webhooks": owned}}]
        items = [{"name": "a", "failurePolicy": policy, "clientConfig": injected}]
        items += [{"name": "b"}] if injected else []
        return {"kind": "Webhooks", "metadata": {"managedFields": managers}, "webhooks": items}

    old, new = webhooks("Fail", {}), webhooks("Ignore", {"caBundle": "abc"})
    diff = chart_diffs.describe(*chart_diffs.without_other_writers(old, new, ["helm"]))
    assert chart_diffs.fields_of(diff) == ["webhooks[a].failurePolicy"]

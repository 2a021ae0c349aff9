"""Loading real Prometheus rule files: the etcd mixin and the kube-state-metrics rules."""

from pathlib import Path

import pytest

from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.errors import ConfigError
from support.paths import FIXTURES

RULES = FIXTURES / "rules"


def test_upstream_rules_are_loaded_completely() -> None:
    rules = load_rules([str(p) for p in sorted(RULES.glob("*.yaml"))])
    found = {r.name: r for r in rules}
    assert (len(rules), len(found)) == (18, 16), "two alerts exist as both warning and critical"
    assert found["etcdMembersDown"].hold == 600.0
    assert found["etcdMembersDown"].summary == "etcd cluster members are down"
    assert "etcd_network_peer_sent_failures_total" in found["etcdMembersDown"].expr
    assert found["KubeStateMetricsWatchErrors"].source == "kube-state-metrics.yaml"
    assert found["KubeStateMetricsWatchErrors"].labels == {"severity": "critical"}


def test_alerts_expected_during_an_upgrade_are_excluded() -> None:
    path = [str(RULES / "etcd-mixin.yaml")]
    names = [r.name for r in load_rules(path, expected=("etcdMembersDown",))]
    assert len(names) == 13
    assert "etcdMembersDown" not in names


def test_rule_is_parsed_like_prometheus_does(tmp_path: Path) -> None:
    """Plain scalars are strings regardless of YAML 1.1 rules, and errors include the line
    number."""
    file = tmp_path / "own.yaml"
    file.write_text(
        "x: &x {team: yes}\ny: &x {team: no, since: 2026-02-20}\ngroups:\n- name: g\n  rules:\n"
        "  - {alert: Down, expr: 1, for: 1h30m, labels: *x, annotations: {summary: =}}\n"
    )
    (rule,) = load_rules([str(file)])
    assert (rule.expr, rule.hold, rule.summary) == ("1", 5400.0, "=")
    assert rule.labels == {"team": "no", "since": "2026-02-20"}
    file.write_text("groups:\n- rules:\n  - {alert: A}\n  - {alert: B, expr: up, for: '${HOLD}'}\n")
    (tmp_path / "bad.yaml").write_text("groups: [")
    with pytest.raises(ConfigError) as caught:
        load_rules([str(file), str(tmp_path / "bad.yaml"), str(tmp_path / "gone.yaml")])
    problems = caught.value.problems
    assert problems[:2] == (
        "own.yaml:3: the rule A has no `expr`",
        "own.yaml:4: the rule B: '${HOLD}' is not a duration such as 15m",
    )
    assert "bad.yaml:" in problems[2]
    assert "No such file" in problems[3]

"""Adding label matchers to every selector of a PromQL query."""

import pytest

from pawl.core.verify.analysis.promql import add_matchers


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("up", 'up{cluster="a"}'),
        ("up{}", 'up{cluster="a",}'),
        ('up{job="{x}"} == bool 1', 'up{cluster="a",job="{x}"} == bool 1'),
        ('{__name__="up"} offset 5m', '{cluster="a",__name__="up"} offset 5m'),
        ("sum by (pod) (rate(x:y[5m]))", 'sum by (pod) (rate(x:y{cluster="a"}[5m]))'),
        ("SUM(x) BY (pod)", 'SUM(x{cluster="a"}) BY (pod)'),
        (
            "a * on (pod) group_left (node) b unless c or vector(0)",
            'a{cluster="a"} * on (pod) group_left (node) b{cluster="a"} unless c{cluster="a"} '
            "or vector(0)",
        ),
        (
            "max_over_time(x[1h:5m] @ end()) > 1e3 # not a name",
            'max_over_time(x{cluster="a"}[1h:5m] @ end()) > 1e3 # not a name',
        ),
        ('f(x, "a", "$1 b", ".*")', 'f(x{cluster="a"}, "a", "$1 b", ".*")'),
    ],
)  # fmt: skip
def test_matchers_are_added_to_selectors_only(query: str, expected: str) -> None:
    assert add_matchers(query, {"cluster": "a"}) == expected


def test_label_value_is_escaped() -> None:
    assert add_matchers("up", {"cluster": 'a"} or up{x="'}) == 'up{cluster="a\\"} or up{x=\\""}'
    assert add_matchers("up", {}) == "up"

"""Load alerting rules from Prometheus rule files and PrometheusRule manifests.

kubernetes-mixin is often deployed as PrometheusRule objects. Recording rules are ignored, because
the server evaluates them.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from pawl.core import user_files
from pawl.core.documents.trees import Unparsable, from_yaml, utf8
from pawl.core.formats.yaml_node import Node
from pawl.core.model.errors import ConfigError
from pawl.core.verify.analysis.rules import Rule

_DURATION = re.compile(r"([0-9]{1,9})(ms|[smhdwy])")
_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800, "y": 31536000}


def load_rules(paths: Sequence[str], expected: Collection[str] = ()) -> tuple[Rule, ...]:
    """Load all Prometheus alerting rules from the files, except the alerts whose names are in
    `expected`.

    Raises:
        ConfigError: Lists every unreadable file and invalid rule.
    """
    rules: list[Rule] = []
    problems: list[str] = []
    has_alerts = False
    for path in paths:
        try:
            documents = list(
                from_yaml(utf8(user_files.read_bytes(path, user_files.MAX_DATA_BYTES)))
            )
        except OSError as error:
            problems.append(f"{path}: cannot be read: {error.strerror}")
            continue
        except Unparsable as error:
            problems.append(f"{path}:{error.line}: invalid YAML: {error}")
            continue
        groups = [group for document in documents for group in _groups(document)]
        if not groups:
            problems.append(f"{path}: has no `groups`, so it is not a Prometheus rule file")
        for rule in (rule for group in groups for rule in _items(group, "rules")):
            if rule.text("alert"):
                parsed = _parse_rule(rule, Path(path).name, problems)
                if parsed is not None and parsed.name not in expected:
                    rules.append(parsed)
                has_alerts = True
            elif not rule.text("record"):
                problems.append(f"{path}:{rule.line}: the rule has neither `alert` nor `record`")
    if paths and not (has_alerts or problems):
        problems.append("the files contain no alerting rule, so pawl would check nothing")
    if problems:
        raise ConfigError("metrics.rules", problems)
    return tuple(rules)


def _groups(document: Node) -> Iterator[Node]:
    """Yield the groups of a rule file, of a PrometheusRule, or of a List of them."""
    for item in _items(document, "items") or [document]:
        spec = item.get("spec") if item.text("kind") == "PrometheusRule" else item
        yield from _items(spec, "groups") if spec else ()


def _items(node: Node, name: str) -> list[Node]:
    found = node.get(name)
    return found.items() if found else []


def _parse_rule(rule: Node, source: str, problems: list[str]) -> Rule | None:
    """Parse one Prometheus alerting rule. If it is invalid, append an error to `problems` and
    return None.

    All values are read as strings, as Prometheus does: `severity: yes` is "yes".
    """
    name, expr, hold = rule.text("alert"), rule.text("expr"), rule.text("for") or "0s"
    before = len(problems)
    if not expr.strip():
        problems.append(f"{source}:{rule.line}: the rule {name} has no `expr`")
    if hold != "0" and _DURATION.sub("", hold):
        problems.append(
            f"{source}:{rule.line}: the rule {name}: {hold!r} is not a duration such as 15m"
        )
    if len(problems) > before:
        return None
    notes = (rule.text("annotations", key) for key in ("summary", "description", "message"))
    summary = next(filter(None, notes), "")
    labels = rule.get("labels")
    label_nodes = labels.value if labels and isinstance(labels.value, dict) else {}
    return Rule(
        name=name,
        expr=expr,
        hold=parse_duration(hold),
        labels={k: v.value for k, v in label_nodes.items() if isinstance(v.value, str)},
        summary="" if "{{" in summary else " ".join(summary.split()).rstrip("."),
        source=source,
    )


def parse_duration(text: str) -> float:
    """Convert a Prometheus duration ("15m", "1h30m") to seconds."""
    return sum(int(n) * _SECONDS[unit] for n, unit in _DURATION.findall(text))

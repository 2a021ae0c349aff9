"""Add label matchers to the selectors of a PromQL query."""

import json
import re
from collections.abc import Mapping

_TOKEN = re.compile(
    r"""(?P<space>\s+|\#[^\n]*)
      | (?P<text>"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|`[^`]*`)
      | (?P<number>\d[\w.]*)
      | (?P<name>[A-Za-z_:][\w:]*)
      | (?P<mark>.)""",
    re.X | re.S,
)
_GROUPING_KEYWORDS = ("by", "without", "on", "ignoring", "group_left", "group_right")
"""PromQL keywords that can be followed by a list of labels."""
_KEYWORDS = frozenset(
    {*_GROUPING_KEYWORDS, "and", "or", "unless", "atan2", "bool", "offset", "inf", "nan"}
)
_CLOSE = {"{": "}", "[": "]", "(": ")"}


def add_matchers(query: str, labels: Mapping[str, str]) -> str:
    """Add equality matchers for these labels to every selector in the query."""
    if not labels:
        return query
    matchers = ",".join(f"{k}={json.dumps(v, ensure_ascii=False)}" for k, v in labels.items())
    tokens = [(str(m.lastgroup), m[0]) for m in _TOKEN.finditer(query)]
    parts: list[str] = []
    last, until = "", ""
    """The previous PromQL token, and the closing bracket that ends the part of the query that is
    being skipped."""
    for i, (kind, text) in enumerate(tokens):
        parts.append(text)
        if kind == "space":
            continue
        if until:
            until = "" if text == until else until
        elif text in ("{", "[") or (text == "(" and last in _GROUPING_KEYWORDS):
            until = _CLOSE[text]
            if text == "{":
                parts.append(f"{matchers},")
        elif kind == "name" and text.lower() not in _KEYWORDS:
            following = next((t.lower() for k, t in tokens[i + 1 :] if k != "space"), "")
            if following not in ("(", "{", "by", "without"):
                parts.append(f"{{{matchers}}}")
        last = text.lower()
    return "".join(parts)

"""Read the format of a version variable, and edit the text of Terraform's variables files."""

from __future__ import annotations

import json
import re
from typing import Any

from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.add_ons import VERSION

_VERSIONED = re.compile(r"((?:[\w./-]+[:/=_-])??v?)(\d+\.\d+\.\d+)([-+_][\w.*+-]{1,30})?")
_TOKEN = re.compile(
    r'(?:#|//)[^\n]*|/\*.*?\*/|<<-?(?P<tag>[\w-]+)\r?\n.*?^\s*(?P=tag)\s*$|"(?:\\.|[^"\\])*"'
    r'|(?P<name>[\w-]+)[ \t]*=[ \t]*(?P<value>"(?:\\.|[^"\\])*"|null\b)?|[{}]',
    re.DOTALL | re.MULTILINE,
)
"""Matches an HCL comment, heredoc, string, assignment or brace."""


def split_version(value: object) -> tuple[str, str] | None:
    """Return the release in a value and the value's format, such as ("1.30.3", "v{version}")."""
    match = _VERSIONED.fullmatch(value) if isinstance(value, str) else None
    return (match[2], f"{match[1]}{VERSION}{match[3] or ''}") if match else None


def is_assigned(text: str, name: str, *, is_json: bool) -> bool:
    """Return whether a variables file sets a variable. Raise `ValueError` for invalid JSON."""
    return name in decode_json(text, dict[str, Any]) if is_json else bool(_assignment(text, name))


def with_value(text: str, name: str, value: str, *, is_json: bool) -> str:
    """Return a variables file with one string changed or added.

    Raises:
        ValueError: The JSON is invalid, or the variable is not set to a quoted string.
    """
    if is_json:
        values = decode_json(text, dict[str, Any])
        if values.get(name) == value:
            return text
        return json.dumps(values | {name: value}, indent=2, ensure_ascii=False) + "\n"
    if (match := _assignment(text, name)) is None:
        return f"{text.rstrip()}\n{name} = {json.dumps(value)}\n".lstrip("\n")
    if match["value"] is None:
        raise ValueError(f"{name} is not set to a quoted string")
    return text[: match.start("value")] + json.dumps(value) + text[match.end() :]


def _assignment(text: str, name: str) -> re.Match[str] | None:
    depth = 0
    for token in _TOKEN.finditer(text):
        depth += (token[0] == "{") - (token[0] == "}")
        if not depth and token["name"] == name:
            return token
    return None

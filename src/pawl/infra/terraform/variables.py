"""Read the format of a version variable, and edit the text of Terraform's variables files."""

import json
import re
from collections import Counter
from collections.abc import Mapping
from typing import Any

from pawl.core.model.settings.add_ons import VERSION
from pawl.infra.terraform import hcl

_VERSIONED = re.compile(r"((?:[\w./-]+[:/=_-])??v?)(\d+\.\d+\.\d+)([-+_][\w.*+-]{1,30})?")


def split_version(value: object) -> tuple[str, str] | None:
    """Return the release in a value and the value's format, such as ("1.30.3", "v{version}")."""
    match = _VERSIONED.fullmatch(value) if isinstance(value, str) else None
    return (match[2], f"{match[1]}{VERSION}{match[3] or ''}") if match else None


def is_assigned(text: str, name: str, *, is_json: bool) -> bool:
    """Return whether a variables file sets a variable. Raise `ValueError` for invalid syntax."""
    if name not in text:  # Terraform reports the syntax errors of unrelated files itself.
        return False
    return name in json_values(text) if is_json else bool(_assignment(text, name))


def value_of(text: str, name: str, *, is_json: bool) -> str:
    """Return the string that a valid variables file assigns to a variable, or ""."""
    if is_json:
        return str(json_values(text).get(name) or "")
    found = _assignment(text, name)
    return (found.value or "") if found else ""


def with_value(text: str, name: str, value: str, *, is_json: bool) -> str:
    """Return a variables file with one string changed or added.

    Raises:
        ValueError: The syntax is invalid, or the variable is not set to a quoted string.
    """
    if is_json:
        return with_json_values(text, {name: value})
    if (found := _assignment(text, name)) is None:
        end = _line_end(text)
        return f"{text.rstrip()}{end}{name} = {json.dumps(value)}{end}".lstrip(end)
    if found.value is None and found.expression != "null":
        raise ValueError(f"line {found.line}: {name} is not set to a quoted string")
    return text if found.value == value else hcl.with_strings(text, {found: value})


def json_values(text: str) -> dict[str, Any]:
    """Return the variables of a JSON file. Raise `ValueError` if it is invalid or ambiguous."""
    try:
        values = json.loads(text)
        pairs = json.loads(text, object_pairs_hook=list)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"is not valid JSON: {error}") from error
    if not isinstance(values, dict):
        raise ValueError('must contain a JSON object, such as {"etcd": "3.6.14"}')
    # Terraform uses the first of two values and Python the last. The key "//" is a comment.
    for name, count in Counter(name for name, _ in pairs if name != "//").items():
        if count > 1:
            raise ValueError(f"sets {name!r} {count} times; keep one")
    return values


def with_json_values(text: str, updates: Mapping[str, str]) -> str:
    """Return a JSON variables file with some variables changed or added."""
    values = json_values(text)
    if all(values.get(name) == value for name, value in updates.items()):
        return text
    written = json.dumps({**values, **updates}, indent=2, ensure_ascii=False) + "\n"
    return written.replace("\n", _line_end(text))


def _line_end(text: str) -> str:
    return "\r\n" if "\r\n" in text else "\n"


def _assignment(text: str, name: str) -> hcl.Assignment | None:
    for found in hcl.assignments(text):
        if found.name == name and not found.block and not found.is_in_map:
            return found
    return None

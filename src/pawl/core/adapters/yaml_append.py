"""Append an entry to a list in a hand-edited YAML file without reformatting the file."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

import yaml

from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import ConfigError


def append_entry(
    path: Path, key: str, entry: Mapping[str, str], *, allow_bare_list: bool = False
) -> None:
    """Add `entry` to the list under the top-level `key`, and create the file or key if needed.

    With `allow_bare_list`, the document can also be the list itself.

    Raises:
        ConfigError: Appending text would not yield exactly the old document plus the entry, for
            example because the list is in flow style. The file is unchanged.
    """
    path = path.resolve()
    exists = path.exists()
    text = path.read_bytes().decode(errors="replace") if exists else f"{key}:\n"
    block = yaml.safe_dump([dict(entry)], sort_keys=False, allow_unicode=True, width=1000)
    before = _parse(text) if re.search(r"(?m)^\s*[^\s#]", text) else {}  # it may have only comments
    extended = re.sub(rf"(?m)^{key}: *\[ *\]", f"{key}:", text).rstrip("\n") + "\n"
    if isinstance(before, dict) and key not in before:
        extended += f"{key}:\n"
    # The list ends before the next top-level key and the comments above that key.
    section = re.search(rf"(?m)^{key}:(?s:.*?)(?=^(?:#.*\n|\r?\n)*\w|\Z)", extended)
    start, end = section.span() if section else (0, len(extended))
    first_item = re.search(r"(?m)^( *)- ", extended[start:end])
    indented = re.sub(r"(?m)^(?=.)", first_item[1] if first_item else "", block)
    extended = extended[:end] + indented + extended[end:]
    after = _parse(extended)
    if isinstance(before, dict):
        is_exact = after == {**before, key: [*(before.get(key) or ()), entry]}
    else:
        is_exact = allow_bare_list and isinstance(before, list) and after == [*before, entry]
    if not is_exact:
        problem = f"cannot be extended automatically. Add this entry under `{key}`:\n{block}"
        raise ConfigError(str(path), [problem])
    write_atomic(path, extended.encode(), path.stat().st_mode & 0o777 if exists else 0o644)


def _parse(text: str) -> object:
    """Return the document with all scalars as strings, or None if the text is not valid YAML."""
    try:
        return yaml.load(text, Loader=yaml.BaseLoader)
    except yaml.YAMLError:
        return None

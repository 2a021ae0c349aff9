"""Append an entry to a list in a hand-edited YAML file without reformatting the file."""

import re
from collections.abc import Mapping
from pathlib import Path

import yaml

from pawl.core import user_files
from pawl.core.adapters import yaml_file
from pawl.core.adapters.files import write_atomic
from pawl.core.documents.writing import dump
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
    data = user_files.read_bytes(path) if exists else b""
    original = user_files.decode(data, path)
    text = original.replace("\r\n", "\n")
    # Unicode has more line breaks than "\n", which must be escaped.
    block = dump([dict(entry)], allow_unicode="".join(entry.values()).isprintable(), width=1000)
    before = _parse(text) or {}
    extended = re.sub(rf"(?m)^{key}: *(\[ *\]|null\b|~)", f"{key}:", text).rstrip("\n")
    extended += "\n" if extended else ""
    if isinstance(before, dict) and key not in before:
        extended += f"{key}:\n"
    # The list ends before the next top-level key and the comments above that key.
    section = re.search(rf"(?m)^{key}:(?s:.*?)(?=^(?:#.*\n|\n)*\w|\Z)", extended)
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
    if "\r\n" in original:
        extended = extended.replace("\n", "\r\n")
    content = extended.encode(user_files.encoding_of(data))
    write_atomic(path, content, path.stat().st_mode & 0o777 if exists else 0o644)


def _parse(text: str) -> object:
    """Return the document, or the error if the text is not valid YAML."""
    try:
        return yaml_file.parse(text)
    except yaml.YAMLError as error:
        return error

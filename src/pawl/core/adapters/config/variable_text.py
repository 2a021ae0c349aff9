"""Change Ansible variables in the text of a YAML, JSON or INI file.

Only the characters of a value change, so comments, order and layout stay as they are.
"""

import json
import re
from collections.abc import Iterator

import yaml

from pawl.core.documents.writing import TAG, child
from pawl.core.model.facts.kubespray import Variables, as_yaml, yaml_lines

_Edit = tuple[int, int, str]
"""The start and end of the characters to replace, and their replacement."""
_ANCHOR = re.compile(r"&\S+\s+")
_ALIAS = re.compile(r"\s*:\s*(\*[^\s,}]+)")
_INI_VALUE = r"""("[^"\r\n]*"|'[^'\r\n]*'|\{\{.*?\}\}|\S*)"""


class NotEditable(Exception):
    """A definition has a form that pawl cannot change safely."""


def with_value(text: str, name: str, value: str | dict[str, str], *, is_inventory: bool) -> str:
    """Return the text with `value` in each definition of a variable.

    Args:
        text: The content of a file.
        name: The variable.
        value: A string, or the entries to set in a mapping.
        is_inventory: Whether the file lists hosts, as INI or as nested YAML. Otherwise, it is a
            file in `group_vars` or `host_vars`.

    Raises:
        NotEditable: A definition cannot be changed.
    """
    if name not in text:
        return text
    root = _compose(text)
    if not isinstance(root, yaml.MappingNode):
        return _with_ini_value(text, name, value) if is_inventory else text
    edits: list[_Edit] = []
    for mapping in _mappings(root, set()) if is_inventory else [root]:
        for key, node in mapping.value:
            if key.value == name:
                edits += _edits(text, key, node, value)
    return _apply(text, edits)


def with_definitions(text: str, variables: Variables) -> str:
    """Return a variable file with additional top-level variables. Raises `NotEditable`."""
    root = _compose(text)
    if isinstance(root, yaml.MappingNode) and root.flow_style:
        return _apply(text, [_insertion(text, root, variables)])
    newline = _newline(text)
    separator = newline if text and not text.endswith("\n") else ""
    added = separator + "".join(line + newline for line in yaml_lines(variables))
    return _apply(text, [(len(text), len(text), added)])


def _compose(text: str) -> yaml.Node | None:
    try:
        # Unlike libyaml, this loader reports positions in characters. It also rejects the tabs
        # that Ansible accepts in JSON and after a value.
        root: yaml.Node | None = yaml.compose(text.replace("\t", " "), yaml.SafeLoader)
    except yaml.YAMLError:
        return None
    return root


def _mappings(node: yaml.Node, seen: set[int]) -> Iterator[yaml.MappingNode]:
    if isinstance(node, yaml.MappingNode) and id(node) not in seen:
        seen.add(id(node))
        yield node
        for _, value in node.value:
            yield from _mappings(value, seen)


def _edits(text: str, key: yaml.Node, node: yaml.Node, value: str | dict[str, str]) -> list[_Edit]:
    """Return the edits that give one key of a mapping its value."""
    start, end = node.start_mark.index, node.end_mark.index
    is_alias = start < key.end_mark.index  # The node then has the position of its anchor.
    if isinstance(value, dict) and isinstance(node, yaml.MappingNode) and not is_alias:
        edits = []
        for entry, old in node.value:
            if entry.value in value:
                edits += _edits(text, entry, old, value[entry.value])
        missing: Variables = {k: v for k, v in value.items() if child(node, k) is None}
        return [*edits, _insertion(text, node, missing)] if missing else edits
    if not isinstance(node, yaml.ScalarNode):
        raise NotEditable
    if isinstance(value, dict) and node.tag != f"{TAG}null":
        raise NotEditable  # A template or an encrypted value hides the existing entries.
    if (node.value, node.tag) == (value, f"{TAG}str"):
        return []
    is_plain = isinstance(value, str) and node.style not in ("'", '"')
    written = as_yaml(str(value)) if is_plain else json.dumps(value)
    if is_alias and (alias := _ALIAS.match(text, key.end_mark.index)):
        return [(*alias.span(1), written)]
    if anchor := _ANCHOR.match(text, start, end):
        start = anchor.end()
    end = start + len(text[start:end].rstrip())  # A block scalar includes its line break.
    return [(start, end, written if start < end else f" {written}")]


def _insertion(text: str, mapping: yaml.MappingNode, entries: Variables) -> _Edit:
    """Return the edit that adds entries at the start of a mapping."""
    if mapping.flow_style:
        start = text.index("{", mapping.start_mark.index) + 1
        return start, start, json.dumps(entries)[1:-1] + (", " if mapping.value else "")
    first = mapping.value[0][0].start_mark
    line_end = _newline(text) + " " * first.column
    return first.index, first.index, "".join(line + line_end for line in yaml_lines(entries))


def _apply(text: str, edits: list[_Edit]) -> str:
    for start, end, replacement in sorted(edits, reverse=True):
        text = text[:start] + replacement + text[end:]
    if not isinstance(_compose(text), yaml.MappingNode):
        raise NotEditable
    return text


def _newline(text: str) -> str:
    return "\r\n" if "\r\n" in text else "\n"


def _with_ini_value(text: str, name: str, value: str | dict[str, str]) -> str:
    def replaced(found: re.Match[str]) -> str:
        if found[2].strip("\"'") == value:
            return found[0]
        # Ansible evaluates an INI value as a Python literal, and quotes do not always prevent that.
        if not isinstance(value, str) or as_yaml(value) != value:
            raise NotEditable
        return found[1] + value

    definition = rf"^((?![ \t]*;)(?:[^#\r\n]*[ \t])?{re.escape(name)}[ \t]*=[ \t]*){_INI_VALUE}"
    return re.sub(definition, replaced, text, flags=re.MULTILINE)

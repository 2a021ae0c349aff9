"""Parse the lines of an INI inventory, by the rules of the `ansible.builtin.ini` plugin."""

import ast
import re
import shlex
import warnings
from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

_SECTION = re.compile(r"\[([^:\]\s]+)(?::(hosts|children|vars))?\]\s*(?:#.*)?")
_CHILD = re.compile(r"([^:\]\s]+)\s*(?:#.*)?")


class Entry(NamedTuple):
    """A line that defines a group, or adds a host pattern, a child group or variables to it."""

    line: int
    kind: Literal["group", "host", "child", "vars"]
    group: str
    name: str = ""
    variables: Mapping[str, object] = {}


def entries(text: str) -> Iterator[Entry]:
    """Yield an entry for each line that is not empty or a comment.

    Raises:
        ValueError: A line is invalid. The message does not quote it, as it may contain a password.
    """
    group, section = "ungrouped", "hosts"
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if not line or line[0] in "#;":
            continue
        try:
            if header := _SECTION.fullmatch(line):
                group, section = header[1], header[2] or "hosts"
                yield Entry(number, "vars" if section == "vars" else "group", group)
            elif line.startswith("[") and line.endswith("]"):
                raise ValueError("expected [GROUP], [GROUP:children] or [GROUP:vars]")
            elif section == "vars":
                yield Entry(number, "vars", group, variables=_group_variable(line))
            elif section == "hosts":
                yield Entry(number, "host", group, *_host(line))
            elif child := _CHILD.fullmatch(line):
                yield Entry(number, "child", group, child[1])
            else:
                raise ValueError("expected the name of one group")
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from error


def _group_variable(line: str) -> dict[str, object]:
    name, equals, value = line.partition("=")
    if not equals:
        raise ValueError("expected NAME=VALUE")
    return {name.strip(): _value(value.strip())}


def _host(line: str) -> tuple[str, dict[str, object]]:
    pattern, *words = shlex.split(line, comments=True)
    if pattern == "---" or pattern.endswith(":"):
        raise ValueError("looks like YAML; give the file the extension .yml")
    variables = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not name or not equals:
            raise ValueError("expected NAME=VALUE after the host name, without spaces around `=`")
        variables[name] = _value(value)
    return pattern, variables


def _value(text: str) -> object:
    """Return the value of a Python literal, or else the text itself."""
    try:
        with warnings.catch_warnings(action="ignore"):  # such as an unknown escape sequence
            return ast.literal_eval(text)
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
        return text

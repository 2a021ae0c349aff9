"""Builds the shell commands that pawl suggests, so that they are safe to paste."""

import shlex
from string.templatelib import Interpolation, Template, convert


def command(template: Template) -> str:
    """Return a shell command in which each value is one quoted word.

    A list or tuple becomes one word for each item. A value that is already shell syntax, such as
    the result of another call, needs the format `raw`.
    """
    return "".join(part if isinstance(part, str) else _quoted(part) for part in template)


def suggestion(template: Template) -> str:
    """Return a message in which the text between backticks is quoted like a `command`."""
    parts = []
    is_in_command = False
    for part in template:
        if isinstance(part, str):
            is_in_command ^= part.count("`") % 2 == 1
            parts.append(part)
        elif is_in_command:
            parts.append(_quoted(part))
        else:
            parts.append(format(convert(part.value, part.conversion), part.format_spec))
    return "".join(parts)


def _quoted(part: Interpolation[object]) -> str:
    if part.format_spec == "raw":
        return str(part.value)
    words = part.value if isinstance(part.value, list | tuple) else [part.value]
    return shlex.join(map(str, words))

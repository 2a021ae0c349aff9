"""Builds the shell commands that pawl suggests, so that they are safe to paste."""

import shlex
from collections.abc import Sequence
from string.templatelib import Template


def command(template: Template) -> str:
    """Return a shell command in which each value is one quoted word.

    A list or tuple becomes one word for each item. A value that is itself a shell command, such as
    the result of another call, needs the format `raw`.

    >>> path = "/home/ada/my keys/id"
    >>> command(t"chmod 600 {path}")
    "chmod 600 '/home/ada/my keys/id'"
    """
    parts = []
    for part in template:
        if isinstance(part, str):
            parts.append(part)
        elif part.format_spec == "raw":
            parts.append(part.value)
        elif isinstance(part.value, Sequence) and not isinstance(part.value, str):
            parts.append(shlex.join(map(str, part.value)))
        else:
            parts.append(shlex.quote(format(part.value, part.format_spec)))
    return "".join(parts)

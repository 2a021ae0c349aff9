"""An output stream that prevents command injection into CI systems through logs.

CI systems interpret certain lines of job output as commands, for example to set a variable or
publish a file. An object name or a webhook's denial message could contain such a line.
"""

import re
from typing import Any, TextIO

_BRACKET_COMMAND = re.compile(r"(##\w*)\[")
"""Matches CI log commands: GitHub's `##[set-output]`, Azure's `##vso[...]` and TeamCity's
`##teamcity[...]`."""
_COLON_COMMAND = re.compile(r"(\n[^\S\n]*:):(?=[A-Za-z-]+(?: |::)|[A-Za-z-]*:?\Z)")
"""Matches a GitHub command such as `::stop-commands::` at the start of a line (actions/runner,
ActionCommand.cs), even if incomplete. Does not match IPv6 addresses such as ::1."""
_PARTIAL_COMMAND = re.compile(r"\n[^\S\n]*:?\Z|##?\w*\Z")


class LogStream:
    r"""A text stream wrapper that escapes CI commands and delegates everything else.

    The bracket or colon that marks a command is replaced with `\\u005b` or `\\u003a`, which leaves
    the meaning of JSON output unchanged.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._tail = "\n"
        """The last characters of the previous write, kept if the next write could complete them
        into a CI log command."""

    def write(self, text: str) -> int:
        tail = self._tail  # read once, because another thread draws the live status line
        safe = _BRACKET_COMMAND.sub(r"\1\\u005b", tail + text)
        safe = _COLON_COMMAND.sub(r"\1\\u003a", safe)
        self._stream.write(safe[len(tail) :])
        end = _PARTIAL_COMMAND.search(safe, max(safe.rfind("\n"), 0))
        self._tail = end[0] if end else ""
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

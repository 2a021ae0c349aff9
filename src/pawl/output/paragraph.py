"""Wrap text without breaking the commands in it, so that they can be copied."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator

from rich.console import Console, ConsoleOptions
from rich.segment import Segment

from pawl.output.suggested import with_user_options

_COMMAND = re.compile(r"`[^`]*`|(?<=: )pawl (?:approve|check|plan|rollback|runs?) .*")
_NO_BREAK = "\N{NO-BREAK SPACE}"


class Paragraph:
    """Text for a rich console, with a hanging indent. A command can exceed the console's width, so
    print it with `crop=False`."""

    def __init__(self, text: str, style: str = "") -> None:
        self._text, self._style = text, style

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        text = with_user_options(self._text)
        for line in textwrap.wrap(
            _COMMAND.sub(lambda command: command[0].replace(" ", _NO_BREAK), text),
            options.max_width,
            subsequent_indent="    ",
            break_long_words=False,
            break_on_hyphens=False,
        ):
            yield Segment(line.replace(_NO_BREAK, " "), console.get_style(self._style))
            yield Segment.line()

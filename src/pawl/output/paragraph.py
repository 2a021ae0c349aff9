"""Wrap text without breaking the commands in it, so that they can be copied."""

from collections.abc import Iterator

from rich.console import Console, ConsoleOptions
from rich.segment import Segment

from pawl.output.suggested import with_user_options
from pawl.output.wrapping import split_lines


class Paragraph:
    """Text for a rich console, with a hanging indent. A command can exceed the console's width, so
    print it with `crop=False`."""

    def __init__(self, text: str, style: str = "") -> None:
        self._text, self._style = text, style

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        text = with_user_options(self._text)
        for line in split_lines(text, options.max_width, indent=4):
            yield Segment(line, console.get_style(self._style))
            yield Segment.line()

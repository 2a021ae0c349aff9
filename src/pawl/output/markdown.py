"""Print Markdown: rendered on a terminal, and unchanged in a pipe or a file."""

import re
import sys
from typing import ClassVar

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import Heading, Markdown, TableElement
from rich.table import Table
from rich.text import Text
from rich.theme import Theme

from pawl.output import terminal
from pawl.output.suggested import with_user_options

_THEME = Theme(
    {
        "markdown.h1": "bold underline",
        "markdown.h2": "bold cyan",
        "markdown.h3": "bold",
        "markdown.code": "cyan",
        "markdown.table.header": "bold",
        "markdown.table.border": "dim",
    }
)
_COLUMN_GAP = 2
_LINE_BREAK_TAG = re.compile(r"\n( +)<br>")
_TASK_BOX = re.compile(r"^- \[ \] ", re.MULTILINE)


class _LeftHeading(Heading):
    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        yield Text.assemble(self.text)


class _FoldingTable(TableElement):
    """A table that wraps long names in its cells instead of truncating them.

    If the names do not fit side by side, each row is printed as a list of headings and values.
    """

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for table in super().__rich_console__(console, options):
            assert isinstance(table, Table)
            if _unbroken_width(table) > options.max_width:
                table = _transposed(table)
            table.show_edge = False
            for column in table.columns:
                column.overflow = "fold"
            yield table


def _unbroken_width(table: Table) -> int:
    """Return the smallest width at which a table splits no word."""
    columns = (" ".join(map(str, (c.header, *c.cells))).split() for c in table.columns)
    return sum(max(map(len, words), default=0) + _COLUMN_GAP for words in columns) - _COLUMN_GAP


def _transposed(table: Table) -> Table:
    grid = Table.grid(padding=(0, _COLUMN_GAP))
    for row in zip(*(column.cells for column in table.columns), strict=True):
        if grid.rows:
            grid.add_row()
        for column, cell in zip(table.columns, row, strict=True):
            grid.add_row(column.header, cell)
    return grid


class _Document(Markdown):
    elements: ClassVar = {
        **Markdown.elements,
        "heading_open": _LeftHeading,
        "table_open": _FoldingTable,
    }


def print_markdown(text: str) -> None:
    """Print a Markdown document to standard output."""
    if not sys.stdout.isatty():
        sys.stdout.write(text)
        return
    text = _TASK_BOX.sub("- ", _LINE_BREAK_TAG.sub(r"\\\n\1", with_user_options(text)))
    console = terminal.console()
    with console.use_theme(_THEME):
        console.print(_Document(text, hyperlinks=False))  # show each URL instead of hiding it

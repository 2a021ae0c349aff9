"""Print command output as a table, JSON or YAML."""

import sys
from collections.abc import Sequence
from typing import Any, Literal

import msgspec
lazy from rich.table import Column, Table

from pawl.core.model.text import single_line
from pawl.output import terminal
lazy from pawl.cli.options import Format
lazy from pawl.core.documents.writing import dump

PROSE_COLUMN_WIDTH = 40
"""If a table's last column is wider than this many characters and does not fit the terminal, its
text is printed below each row."""


def emit(rows: Sequence[object], columns: Sequence[str], output: Format) -> None:
    """Print a list of structs: every field as JSON or YAML, or the given columns as a table."""
    plain: list[dict[str, Any]] = msgspec.to_builtins(list(rows))
    if output == "table":
        print_table([[cell(row.get(column)) for column in columns] for row in plain], columns)
    else:
        sys.stdout.write(document(plain, output))


def document(value: object, output: Literal["json", "yaml"]) -> str:
    """Return a value as one JSON or YAML document that ends with a newline."""
    if output == "json":
        return msgspec.json.format(msgspec.json.encode(value), indent=2).decode() + "\n"
    plain = msgspec.to_builtins(value)
    return dump(plain, allow_unicode=True)


def cell(value: object) -> str:
    """Format a value for a table cell."""
    match value:
        case None:
            return "unknown"
        case bool():
            return "yes" if value else "no"
        case list() | tuple():
            return ", ".join(cell(v) for v in value)
        case dict():
            return " ".join(f"{k}={cell(v)}" for k, v in value.items())
        case _:
            return str(value) or "-"


def print_table(rows: Sequence[Sequence[str]], columns: Sequence[str]) -> None:
    """Print rows as aligned columns, wrapping long cells on a narrow terminal.

    If the last column holds prose that does not fit, it is printed below its row, so that commands
    in it can be copied.
    """
    cells = [[single_line(value) for value in row] for row in rows]
    titles = [c.replace("_", " ").upper() for c in columns]
    widths = [max([len(t), *(len(r[i]) for r in cells)]) for i, t in enumerate(titles)]
    below = False
    if sys.stdout.isatty():
        console = terminal.console()
        available_width = console.width - sum(w + 2 for w in widths[:-1])
        below = max(widths[-1:], default=0) > max(available_width, PROSE_COLUMN_WIDTH)
        if not below:
            heads = [Column(c.replace("_", " "), overflow="fold") for c in columns]
            table = Table(*heads, box=None, header_style="bold", pad_edge=False)
            for row in rows:
                table.add_row(*row)
            console.print(table)
            return
    for row in [titles, *cells]:
        text = "  ".join(v.ljust(w) for v, w in zip(row, widths, strict=True))
        if below:
            text = text[: sum(w + 2 for w in widths[:-1])].rstrip()
            text += "" if row is titles else f"\n  {row[-1]}"
        print(text.rstrip())

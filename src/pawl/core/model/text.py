"""Escape untrusted text for terminals, Markdown and HTML.

A pod name, a webhook's message or a host's error output may contain terminal escape sequences (to
clear the screen, set the title or write to the clipboard), characters that reverse the text
direction, or markup.
"""

import re
from collections.abc import Iterable, Sequence
lazy from html import escape

_CONTROL_CHARACTERS = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f"  # C0 but tab and newline, DEL, C1
    "\u061c\u200e\u200f\u2028-\u202e\u2066-\u206f"  # line separators, reading order (UAX #9)
    # Invisible characters.
    "\u200b\u2060-\u2065\ufeff\ufff9-\ufffb\ud800-\udfff\U000e0000-\U000e007f"
    "\ufffe\uffff]"  # XML does not allow these.
)
_BREAKS = re.compile(r"(?<!\s)\s*[\n\t]\s*")
"""Matches a newline or tab with its surrounding whitespace. The lookbehind keeps matching linear,
because untrusted text may have a megabyte of whitespace."""
_MARKDOWN = re.compile(
    r"([\\`*\[\]<>|~]|(?<![0-9A-Za-z])_|_(?![0-9A-Za-z])|^[#+=-]|&(?=[#0-9A-Za-z]))"
)
_MENTION = re.compile(r"(?<![0-9A-Za-z_])@(?=[0-9A-Za-z])")


def escape_controls(text: str) -> str:
    """Return the text with terminal control characters escaped as `\\u001b`; newlines stay."""
    if text.isprintable():
        return text
    return _CONTROL_CHARACTERS.sub(_escaped, text.replace("\r\n", "\n"))


def _escaped(match: re.Match[str]) -> str:
    units = match[0].encode("utf-16-be", "surrogatepass").hex()
    return "".join(f"\\u{units[offset : offset + 4]}" for offset in range(0, len(units), 4))


def single_line(text: str) -> str:
    """Return the text as a single escaped line, so that it cannot imitate pawl's own lines."""
    return text if text.isprintable() else escape_controls(_BREAKS.sub(" ", text.rstrip()))


def markdown(text: str) -> str:
    """Escape text as one line of Markdown, so that it creates no link, image, HTML or @-mention."""
    return _MENTION.sub("@&#8203;", _MARKDOWN.sub(r"\\\1", single_line(text)))


def code(text: str) -> str:
    """Return the text as a Markdown code span that is safe within a table."""
    return f"`{single_line(text).replace('`', chr(39)).replace('|', chr(92) + '|')}`"


def markdown_table(
    head: Sequence[str], rows: Iterable[Sequence[str]], code_column: int | None = None
) -> list[str]:
    """Return the lines of a Markdown table, with every cell of `rows` escaped. The cells with the
    index `code_column` are code spans."""
    lines = [list(head), ["---"] * len(head)]
    for row in rows:
        lines.append([code(c) if i == code_column else markdown(c) for i, c in enumerate(row)])
    return [f"| {' | '.join(cells)} |" for cells in lines]


def html(text: str) -> str:
    """Return the text escaped for HTML and SVG, between tags and in quoted attributes."""
    return escape(escape_controls(text))

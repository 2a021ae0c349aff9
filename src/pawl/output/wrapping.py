"""Wrap plain text for a terminal, without breaking the commands in it."""

import re
import shutil
import sys
import textwrap
from typing import TextIO

MAX_TEXT_WIDTH = 110
_COMMAND = re.compile(r"`[^`]*`|(?<=: )pawl (?:approve|check|plan|rollback|runs?) .*")
_SENTENCE = re.compile(r"\S[.:]$")
_NO_BREAK = "\N{NO-BREAK SPACE}"
_LABEL = re.compile(r" +(?:(?:\S+(?: \S+){0,3} {2,}){3}|\S+(?: \S+)? {2,}|- )?")
"""Matches the indentation at the start of a line, and its label or the first three cells of a
table row. Wrapped text is indented past them."""


def split_lines(text: str, width: int, indent: int) -> list[str]:
    """Split text into lines with a hanging indent, without breaking names or commands."""
    lines = textwrap.wrap(
        _COMMAND.sub(lambda command: command[0].replace(" ", _NO_BREAK), text),
        width,
        subsequent_indent=" " * indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace(_NO_BREAK, " ") for line in lines]


def wrap(line: str, width: int) -> str:
    """Wrap a line, and indent its continuation past its label."""
    label = _LABEL.match(line)
    return "\n".join(split_lines(line, min(width, MAX_TEXT_WIDTH), label.end() if label else 2))


def wrap_sentences(message: str, width: int) -> str:
    """Wrap the lines that end a sentence. The others can be commands, settings or log lines."""
    lines = message.split("\n")
    return "\n".join(wrap(line, width) if _SENTENCE.search(line) else line for line in lines)


def wrap_for(stream: TextIO, message: str) -> str:
    """Wrap the sentences of a message if the stream is a terminal."""
    if not stream.isatty():
        return message
    return wrap_sentences(message, shutil.get_terminal_size().columns)


def print_error(message: str) -> None:
    """Print a message on standard error, and wrap it if that is a terminal."""
    print(wrap_for(sys.stderr, message), file=sys.stderr)

"""Tokenize systemd unit files and environment files, and track the position of every character.

The rules are from systemd.syntax(7) and from "EnvironmentFile=" in systemd.exec(5).
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

_SINGLE, _DOUBLE = r"'((?:[^'\\]|\\.)*+)'?", r'"((?:[^"\\]|\\.)*+)"?'
_WORD_PART = re.compile(rf"""{_SINGLE}|{_DOUBLE}|((?:[^\s'"\\]|\\.)++)""", re.DOTALL)
_WORD = re.compile(rf"(?:{_WORD_PART.pattern})+", re.DOTALL)
_VALUE_PART = re.compile(rf"[ \t]*+(?:'([^']*+)'?|{_DOUBLE}|((?:[^\r\n\\]|\\.)++))", re.DOTALL)
_ASSIGNMENT = re.compile(
    rf"^[ \t]*+(?P<name>[^#;=\s][^=\n]*+)=(?P<value>(?:{_VALUE_PART.pattern})*)",
    re.DOTALL | re.MULTILINE,
)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_QUOTED_ESCAPE = re.compile(r'\\(["\\`$\n])')
_UNIT_ESCAPE = re.compile(r"""\\(["'\\s])""")
"""The escapes that pawl decodes in a unit file. Others, such as `\\.` in a regular expression, are
left unchanged."""


@dataclass(frozen=True, slots=True)
class Text:
    """A string from the file `path`. `spans` has the start and end offset of each character in that
    file, which are further apart for an escape sequence or a line continuation."""

    value: str
    path: str
    spans: tuple[tuple[int, int], ...]

    @staticmethod
    def of_file(content: str, path: str) -> Text:
        return Text(content, path, tuple(enumerate(range(1, len(content) + 1))))

    def __getitem__(self, part: slice) -> Text:
        return Text(self.value[part], self.path, self.spans[part])

    def collapsed(self, character: str) -> Text:
        """Return a single character that has the position of this whole text."""
        return Text(character, self.path, ((self.spans[0][0], self.spans[-1][1]),))


@dataclass(frozen=True, slots=True)
class Word:
    """An argument or a variable assignment.

    Attributes:
        text: The content, without quotes and escapes.
        raw: The word with its quotes and escapes.
        separator: The text to delete together with the word, such as the whitespace before it.
    """

    text: Text
    raw: Text
    separator: Text


def logical_lines(file: Text) -> Iterator[Text]:
    """Yield the lines of a unit file, with continuation lines joined and comments skipped."""
    parts: list[Text] = []
    for match in re.finditer(r".*\n?", file.value):
        line, content = file[slice(*match.span())], match[0].rstrip("\r\n")
        if content.lstrip().startswith(("#", ";")):
            continue
        if (len(content) - len(content.rstrip("\\"))) % 2:
            parts += [line[: len(content) - 1], line[len(content) - 1 :].collapsed(" ")]
        else:
            yield join(file.path, [*parts, line])
            parts = []


def words(text: Text, *, is_variable: bool = False) -> list[Word]:
    """Split the value of a directive, or of a `$NAME` argument, at unquoted whitespace."""
    found, end = [], 0
    for match in _WORD.finditer(text.value):
        raw = text[slice(*match.span())]
        parts = (raw[slice(*m.span(m.lastindex or 0))] for m in _WORD_PART.finditer(raw.value))
        decoded = (_unescape(part, _ESCAPE if is_variable else _UNIT_ESCAPE) for part in parts)
        found.append(Word(join(text.path, decoded), raw, text[end : match.start()]))
        end = match.end()
    return found


def assignments(file: Text) -> Iterator[Word]:
    """Yield each `NAME=value` of an environment file. Its separator is the following newline."""
    for match in _ASSIGNMENT.finditer(file.value):
        parts = [file[match.start("name") : match.start("value")]]
        for piece in _VALUE_PART.finditer(file.value, *match.span("value")):
            part = file[slice(*piece.span(piece.lastindex or 0))]
            if piece[2]:
                part = _unescape(part, _QUOTED_ESCAPE)
            elif piece[3]:
                part = _unescape(part[: len(part.value.rstrip(" \t"))], _ESCAPE)
            parts.append(part)
        start, end = match.span()
        yield Word(join(file.path, parts), file[start:end], file[end : end + 1])


def join(path: str, parts: Iterable[Text]) -> Text:
    """Concatenate parts of the file `path`."""
    listed = list(parts)
    if len(listed) == 1:
        return listed[0]
    return Text("".join(p.value for p in listed), path, tuple(s for p in listed for s in p.spans))


def _unescape(text: Text, escape: re.Pattern[str]) -> Text:
    parts, end = [], 0
    for match in escape.finditer(text.value):
        parts.append(text[end : match.start()])
        if match[1] != "\n":
            is_space = escape is _UNIT_ESCAPE and match[1] == "s"
            parts.append(text[slice(*match.span())].collapsed(" " if is_space else match[1]))
        end = match.end()
    return join(text.path, [*parts, text[end:]])

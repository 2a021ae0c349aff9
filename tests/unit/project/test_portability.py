"""pawl does not depend on the locale, or on a recent patch release of Python."""

from __future__ import annotations

import ast
import re

import pytest

from support.paths import ROOT

ENCODING_POSITION = {"read_text": 0, "write_text": 1, "TextIOWrapper": 1}
TEXT_MODE = re.compile(r"'[rwxa][t+]*'")
SOURCES = sorted((ROOT / "src").rglob("*.py"))


def uses_locale_encoding(call: ast.Call) -> bool:
    """Return whether a call opens text without an encoding. Ruff's rule misses most methods."""
    name = getattr(call.func, "attr", getattr(call.func, "id", ""))
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    if "encoding" in keywords:
        return False
    if name in ENCODING_POSITION:
        is_script = ".sh')" in ast.unparse(call.func)  # pawl's scripts are ASCII
        return len(call.args) <= ENCODING_POSITION[name] and not is_script
    if name.endswith("TemporaryFile") or name in ("open", "fdopen"):
        arguments = [ast.unparse(value) for value in (*call.args, *keywords.values())]
        if any(map(TEXT_MODE.fullmatch, arguments)):
            return True
        return ast.unparse(call.func) in ("open", "os.fdopen") and len(call.args) == 1
    return getattr(keywords.get("text"), "value", None) is True


def locale_dependent_calls(source: str) -> list[ast.Call]:
    if not re.search(r"_text\(|open\(|text=True|TemporaryFile|TextIOWrapper", source):
        return []  # parsing every module would take seconds
    calls = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
    return list(filter(uses_locale_encoding, calls))


def test_text_is_read_and_written_with_an_explicit_encoding() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{call.lineno}"
        for path in SOURCES
        for call in locale_dependent_calls(path.read_text("utf-8"))
    ]
    assert found == [], 'pass encoding="utf-8"'


@pytest.mark.parametrize(
    "call", ["p.read_text(", "p.write_text(t,", "open(p,", "p.open('a+',", "run(c, text=True,"]
)
def test_missing_encoding_is_found(call: str) -> None:
    assert locale_dependent_calls(f"{call})")
    assert not locale_dependent_calls(f"{call} encoding='utf-8')")


def test_shell_scripts_are_ascii() -> None:
    assert [path for path in (ROOT / "src").rglob("*.sh") if not path.read_bytes().isascii()] == []


def test_tar_extraction_filters_are_not_used() -> None:
    """They require Python 3.11.4, and extraction without them is unsafe. Use `extractfile`."""
    pattern = re.compile(rb"\.extractall\(|unpack_archive\(|filter=\"(data|tar)\"")
    paths = (*SOURCES, *(ROOT / "lab").rglob("*.py"))
    assert [path for path in paths if pattern.search(path.read_bytes())] == []

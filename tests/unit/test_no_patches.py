"""Tests hand in what they need: none of them changes a module of pawl.

What is patched in a module works for as long as nobody moves it, and says nothing about how the
parts fit. A constant is a parameter with a default, and a function is handed in.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.paths import TESTS


def patches(source: str) -> Iterator[str]:
    """Yield what a test changes that is not Python's own (sys.stdout, say), and every mock."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            if "mock" in ast.unparse(node):
                yield ast.unparse(node)
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "monkeypatch.setattr":
            target = node.args[0]
            text = target.value if isinstance(target, ast.Constant) else ast.unparse(target)
            if str(text).partition(".")[0] not in sys.stdlib_module_names:
                yield ast.unparse(node)


@pytest.mark.parametrize("path", sorted(TESTS.rglob("*.py")), ids=lambda p: p.name)
def test_no_test_changes_a_module_of_pawl(path: Path) -> None:
    assert list(patches(path.read_text())) == []


def test_patches_are_found() -> None:
    found = [
        "monkeypatch.setattr('pawl.app.run.drive', 1)",
        "monkeypatch.setattr(wiring, 'open_session', 1)",
        "from unittest import mock",
    ]
    assert [p for line in found for p in patches(line)] == found
    for allowed in ("monkeypatch.setattr('sys.stdout', 1)", "monkeypatch.setattr(os, 'x', 1)"):
        assert list(patches(allowed)) == []

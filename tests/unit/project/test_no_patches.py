"""Tests use dependency injection and never patch a pawl module.

A patch breaks when code moves, and does not test how the parts fit together. Make a constant a
parameter with a default, and pass a function as an argument.
"""

import ast
import sys
from collections.abc import Iterator

from support.paths import TESTS


def patches(source: str) -> Iterator[str]:
    """Yield every mock, and every patch of something outside the standard library."""
    if "mock" not in source and "setattr" not in source:
        return  # parsing every module would take seconds
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            if "mock" in ast.unparse(node):
                yield ast.unparse(node)
        elif isinstance(node, ast.Call) and ast.unparse(node.func) == "monkeypatch.setattr":
            target = node.args[0]
            text = target.value if isinstance(target, ast.Constant) else ast.unparse(target)
            if str(text).partition(".")[0] not in sys.stdlib_module_names:
                yield ast.unparse(node)


def test_no_test_patches_a_pawl_module() -> None:
    modules = sorted(TESTS.rglob("*.py"))
    assert [f"{path}: {patch}" for path in modules for patch in patches(path.read_text())] == []


def test_patches_are_found() -> None:
    found = [
        "monkeypatch.setattr('pawl.app.run.drive', 1)",
        "monkeypatch.setattr(wiring, 'open_session', 1)",
        "from unittest import mock",
    ]
    assert [p for line in found for p in patches(line)] == found
    for allowed in ("monkeypatch.setattr('sys.stdout', 1)", "monkeypatch.setattr(os, 'x', 1)"):
        assert list(patches(allowed)) == []

"""Class docstrings describe only arguments that exist. Ruff's DOC102 checks only functions."""

import ast
import re
from collections.abc import Iterator

from support.paths import ROOT


def unknown_arguments(source: str) -> Iterator[str]:
    """Yield each name in a class's `Args` section that its constructor does not accept."""
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.ClassDef):
            continue
        accepted = set()
        for member in node.body:
            if isinstance(member, ast.FunctionDef) and member.name == "__init__":
                accepted |= {a.arg for a in ast.walk(member.args) if isinstance(a, ast.arg)}
            elif isinstance(member, ast.AnnAssign):
                accepted.add(ast.unparse(member.target))
        section = (ast.get_docstring(node) or "").partition("Args:\n")[2].partition("\n\n")[0]
        for name in re.findall(r"(?m)^    (\w+):", section):
            if name not in accepted:
                yield f"{node.name}.{name}"


def test_class_docstrings_describe_only_existing_arguments() -> None:
    sources = (path.read_text() for path in (ROOT / "src").rglob("*.py"))
    assert [name for text in sources if "Args:" in text for name in unknown_arguments(text)] == []


def test_renamed_argument_is_reported() -> None:
    source = '''
class Drain:
    """Drains a node.

    Args:
        node: The node.
        busy: The old name.
    """

    def __init__(self, node, *, busy_nodes): ...
'''
    assert list(unknown_arguments(source)) == ["Drain.busy"]

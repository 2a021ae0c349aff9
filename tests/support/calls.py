"""Finds the functions and classes that Python code uses, for tests that sweep pawl's source."""

import ast
from collections.abc import Iterator


def called_names(code: str) -> Iterator[tuple[str, ast.AST]]:
    """Yield the full name of everything that is called or subclassed, and the call or class."""
    nodes, imported = list(ast.walk(ast.parse(code))), {}
    for node in nodes:
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported |= {a.asname or a.name: prefix + a.name for a in node.names}
    for node in nodes:
        if isinstance(node, ast.ClassDef):
            used = [base.value if isinstance(base, ast.Subscript) else base for base in node.bases]
        elif isinstance(node, ast.Call):
            used = [node.func, *node.args[:1]]  # A thread or a partial gets it as an argument.
        else:
            continue
        for name in (n for n in used if isinstance(n, ast.Name | ast.Attribute)):
            first, dot, rest = ast.unparse(name).partition(".")
            yield imported.get(first, first) + dot + rest, node

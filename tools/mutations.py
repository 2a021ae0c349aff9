"""List the mutations of a Python module, and apply one to the running process.

A mutation replaces the code of a function or the value of a constant in memory. No file changes.
"""

import ast
import copy
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from types import CodeType, FunctionType, ModuleType

Function = ast.FunctionDef | ast.AsyncFunctionDef
BOUNDARIES = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
OPPOSITES = {"any": "all", "all": "any", "min": "max", "max": "min"}
DELETED = "deleted"


@dataclass(frozen=True)
class Mutation:
    """One change to a module.

    Attributes:
        owner: The qualified name of the function, or the name of the constant.
        top: The top-level statement that contains the change.
        lines: A test can only detect the change if it executes one of these lines.
        occurrence: Distinguishes the changes of a function that have the same description.
    """

    owner: str
    top: ast.stmt
    node: ast.stmt | ast.expr
    replacement: ast.stmt | ast.expr
    lines: frozenset[int]
    occurrence: int = 1

    @property
    def is_deletion(self) -> bool:
        return isinstance(self.node, ast.stmt)

    @property
    def is_constant(self) -> bool:
        return isinstance(self.top, ast.Assign)

    def __str__(self) -> str:
        """Describe the change without a line number, so that unrelated edits do not affect it."""
        after = DELETED if self.is_deletion else _first_line(self.replacement)
        suffix = f" ({self.occurrence})" if self.occurrence > 1 else ""
        return f"{self.owner}: {_first_line(self.node)} -> {after}{suffix}"


def _first_line(node: ast.AST) -> str:
    return ast.unparse(node).partition("\n")[0]


def mutations_of(source: str) -> Iterator[Mutation]:
    """Yield the mutations of a module's functions, methods and numeric constants."""
    seen: Counter[str] = Counter()
    for mutation in _module_mutations(ast.parse(source)):
        seen[str(mutation)] += 1
        yield replace(mutation, occurrence=seen[str(mutation)])


def _module_mutations(tree: ast.Module) -> Iterator[Mutation]:
    for top in tree.body:
        if isinstance(top, Function):
            yield from _function_mutations(top.name, top, top)
        elif isinstance(top, ast.ClassDef):
            for method in top.body:
                if isinstance(method, Function):
                    yield from _function_mutations(f"{top.name}.{method.name}", method, top)
        else:
            yield from _constant_mutations(top, tree)


def _constant_mutations(top: ast.stmt, tree: ast.Module) -> Iterator[Mutation]:
    match top:
        case ast.Assign([ast.Name(name)], ast.Constant(int() | float() as value) as node):
            uses = (n for n in ast.walk(tree) if isinstance(n, ast.Name) and n.id == name)
            lines = frozenset(use.lineno for use in uses)
            for changed in (type(value)(value / 2), value * 2):
                if changed != value:
                    yield Mutation(name, top, node, ast.Constant(changed), lines)


def _function_mutations(owner: str, function: Function, top: ast.stmt) -> Iterator[Mutation]:
    bound = {argument.arg for argument in ast.walk(function.args) if isinstance(argument, ast.arg)}

    def visit(node: ast.AST, first_line: int) -> Iterator[Mutation]:
        if isinstance(node, ast.JoinedStr | ast.Assert | ast.arguments):
            return  # Messages, assertions and signatures decide nothing.
        if isinstance(node, ast.keyword) and node.arg == "strict":
            return  # `zip(strict=True)` is an assertion.
        changes: list[tuple[ast.stmt | ast.expr, ast.stmt | ast.expr]] = [*_changes(node)]
        if isinstance(node, ast.stmt):
            first_line = node.lineno
            changes += [(node, rest) for rest in _deletions(node, bound)]
        for old, new in changes:
            lines = frozenset(range(first_line, (old.end_lineno or first_line) + 1))
            yield Mutation(owner, top, old, new, lines)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            bound.add(node.id)
        for child in ast.iter_child_nodes(node):
            yield from visit(child, first_line)

    for statement in function.body:
        yield from visit(statement, statement.lineno)


def _deletions(node: ast.stmt, bound: set[str]) -> Iterator[ast.stmt]:
    """Yield what remains of a deleted statement, unless its absence is just a NameError."""
    match node:
        case ast.Expr(ast.Constant() | ast.Yield()) | ast.Pass() | ast.Return() | ast.AnnAssign():
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Try() | ast.Nonlocal():
            return
        case ast.If(orelse=[_, *_]):
            return  # `_changes` selects each of its branches.
        case ast.Expr() if "super()" in ast.unparse(node):
            return  # A function cannot lose the closure that `super` needs.
        case ast.Assign(targets):
            names = (n for target in targets for n in ast.walk(target) if isinstance(n, ast.Name))
            if all(name.id in bound for name in names if isinstance(name.ctx, ast.Store)):
                yield ast.Pass()
        case ast.With(body=body) | ast.AsyncWith(body=body):
            yield ast.If(ast.Constant(True), body, [])
        case _:
            yield ast.Pass()


def _changes(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr]]:
    """Yield the changes of a condition or an operator, as the old and the new expression."""
    match node:
        case ast.If(test, _, orelse) | ast.IfExp(test, _, orelse):
            yield test, ast.Constant(True)
            if orelse:
                yield test, ast.Constant(False)
        case ast.comprehension(ifs=filters):
            for each in filters:
                yield each, ast.Constant(True)
        case ast.BoolOp(operator, operands):
            for operand in operands:
                if not isinstance(operand, ast.Constant | ast.Tuple):  # A default is no condition.
                    yield operand, ast.Constant(isinstance(operator, ast.And))
        case ast.Compare(left, operators, others):
            for index, comparison in enumerate(operators):
                if moved := BOUNDARIES.get(type(comparison)):
                    changed = [*operators[:index], moved(), *operators[index + 1 :]]
                    yield node, ast.Compare(left, changed, others)
            yield node, ast.UnaryOp(ast.Not(), copy.copy(node))
        case ast.UnaryOp(ast.Not(), operand):
            yield node, operand
        case ast.BinOp(left, ast.Add() | ast.Sub() as sign, right):
            yield (
                node,
                ast.BinOp(left, ast.Sub() if isinstance(sign, ast.Add) else ast.Add(), right),
            )
        case ast.Call(ast.Name(name) as called) if name in OPPOSITES:
            yield called, ast.Name(OPPOSITES[name], ast.Load())
        case ast.Constant(bool() as value):
            yield node, ast.Constant(not value)


def apply(mutation: Mutation, module: ModuleType, functions: Iterable[FunctionType]) -> None:
    """Change an imported module for the rest of this process. `functions` are all the function
    objects that its source defines, including those that a decorator hides."""
    if mutation.is_constant:
        assert isinstance(mutation.replacement, ast.Constant)
        old = vars(module)[mutation.owner]
        for importer in [*sys.modules.values()]:
            if getattr(importer, "__dict__", {}).get(mutation.owner) is old:
                setattr(importer, mutation.owner, mutation.replacement.value)
        return

    class Replace(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST:
            if node is mutation.node:
                return ast.copy_location(mutation.replacement, node)
            return self.generic_visit(node)

    tree = ast.Module([mutation.top], [])
    ast.fix_missing_locations(Replace().visit(tree))
    compiled = compile(tree, str(module.__file__), "exec")
    codes = {(code.co_qualname, code.co_firstlineno): code for code in _nested_code(compiled)}
    matches = [each for each in functions if each.__code__.co_qualname == mutation.owner]
    if not matches:
        raise LookupError(f"{module.__name__} has no function {mutation.owner}")
    for function in matches:
        function.__code__ = codes[mutation.owner, function.__code__.co_firstlineno]


def _nested_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested_code(constant)

"""Code outside the configuration and the wiring uses capabilities instead of `layout.kind`."""

import ast
from typing import get_args, get_type_hints

from pawl.core.model.settings.layout import LayoutConfig
from support.paths import ROOT

KINDS = get_args(get_type_hints(LayoutConfig)["kind"])


def reads_kind(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(attr="kind", value=owner):
            return ast.unparse(owner).endswith("layout")
        case ast.Compare(left=ast.Attribute(attr="kind"), comparators=[ast.Constant(value)]):
            return value in KINDS
    return False


def test_only_configuration_and_wiring_read_the_layout_kind() -> None:
    source = ROOT / "src/pawl"
    readers = {
        str(file.parent.relative_to(source))
        for file in source.rglob("*.py")
        if ".kind" in (text := file.read_text()) and any(map(reads_kind, ast.walk(ast.parse(text))))
    }
    assert readers == {"app/session"}


def test_every_layout_kind_has_its_own_capabilities() -> None:
    assert len({LayoutConfig(kind=kind).supports for kind in KINDS}) == len(KINDS)

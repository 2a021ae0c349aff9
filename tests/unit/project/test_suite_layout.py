"""Test modules are independent of each other and of their location in the tree."""

import re

from support.paths import ROOT, TESTS

TEST_MODULE_IMPORT = re.compile(r"^\s*(from|import) (\w+\.)*(test_\w+|conftest)\b", re.MULTILINE)
OWN_LOCATION = re.compile(r"(?<![.\w])__file_{2}")


def files_matching(pattern: re.Pattern[str], glob: str) -> list[str]:
    return [str(p.relative_to(ROOT)) for p in TESTS.rglob(glob) if pattern.search(p.read_text())]


def test_no_module_imports_a_test_module() -> None:
    assert files_matching(TEST_MODULE_IMPORT, "*.py") == [], "move shared code to tests/support"


def test_no_test_module_depends_on_its_own_location() -> None:
    assert files_matching(OWN_LOCATION, "test_*.py") == [], "use support.paths"

"""Directories of the repository, so that test modules do not depend on their own location."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
TESTS = ROOT / "tests"
CASES = TESTS / "cases"
FIXTURES = TESTS / "fixtures"
GOLDEN = TESTS / "golden"

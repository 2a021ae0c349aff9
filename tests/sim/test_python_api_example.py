"""Runs the example in docs/reference/python.md, unmodified, against the simulator."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import pawl
from support.paths import ROOT

PAGE = (ROOT / "docs/reference/python.md").read_text()
LAZY_IMPORT_SCRIPT = """
import sys
import pawl
held = set(sys.modules)
from pawl import status
print(any(name.startswith("pawl.") for name in held), callable(status))
"""


def test_examples_run_together_and_print_the_documented_output(
    capsys: pytest.CaptureFixture[str],
) -> None:
    script = "".join(re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL))
    exec(compile(script, "docs/reference/python.md", "exec"), {"__name__": "__main__"})
    output = capsys.readouterr().out
    assert "Outcome: done\n" in output
    assert f"```text\n{output}```" in PAGE


def test_public_names_are_documented_and_differ_from_submodule_names() -> None:
    """Importing a submodule with the same name would shadow the function."""
    for name in pawl.__all__:
        assert name == "__version__" or re.search(rf"`(await |pawl\.)?{name}[`(]", PAGE), name
        assert getattr(pawl, name)
    submodules = {p.name.removesuffix(".py") for p in Path(pawl.__file__).parent.iterdir()}
    assert submodules.isdisjoint(pawl.__all__)


def test_submodules_are_imported_lazily() -> None:
    process = subprocess.run(
        [sys.executable, "-c", LAZY_IMPORT_SCRIPT], capture_output=True, text=True, check=True
    )
    assert process.stdout == "False True\n"

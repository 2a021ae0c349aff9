"""The example of docs/python.md, run as it stands there, against the simulator."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

import pawl
from support.paths import ROOT

PAGE = (ROOT / "docs" / "python.md").read_text()
ASKED = """
import sys
import pawl
held = set(sys.modules)
from pawl import status
print(any(name.startswith("pawl.") for name in held), callable(status))
"""


def test_the_example_of_the_page_runs(capsys: pytest.CaptureFixture[str]) -> None:
    example, simulated = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    place = {"__name__": "example"}
    exec(compile(example + simulated, "docs/python.md", "exec"), place)
    first, *_, last = capsys.readouterr().out.splitlines()
    assert (first, last) == ("['1.36.0']", "done")


def test_every_name_is_documented_and_none_is_a_room() -> None:
    """A package of the same name would take the function's place as soon as it is imported."""
    for name in pawl.__all__:
        assert name == "__version__" or f"{name}" in PAGE
        assert getattr(pawl, name)
    rooms = {p.name.removesuffix(".py") for p in Path(pawl.__file__).parent.iterdir()}
    assert rooms.isdisjoint(pawl.__all__)


def test_nothing_is_loaded_before_it_is_asked_for() -> None:
    end = subprocess.run([sys.executable, "-c", ASKED], capture_output=True, text=True, check=True)
    assert end.stdout == "False True\n"

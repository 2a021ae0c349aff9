"""Only `describe_changes` claims that a command has changed nothing, because only it checks."""

import re
from pathlib import Path

import pawl

SOURCE = Path(pawl.__file__).parent


def test_one_module_claims_that_nothing_was_changed() -> None:
    claim = re.compile("nothing was changed", re.IGNORECASE)
    files = [path for path in SOURCE.rglob("*.py") if claim.search(path.read_text())]
    assert files == [SOURCE / "cli" / "changes.py"]

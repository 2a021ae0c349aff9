"""Loads the test cases in `tests/cases`: command inputs with their expected results.

The README in that directory explains how to add a case.
"""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from support.paths import CASES

ANSWER, AFTER = ".answer", ".after"

_KEYS = ("run", "exit", "expect", "contains", "excludes", "open")
_LINE = re.compile(rf"^# ({'|'.join(_KEYS)}): (.+?)\s*$", re.MULTILINE)


@dataclass(frozen=True)
class Case:
    """A test case: one file or directory under `tests/cases/COMMAND`."""

    path: Path

    @property
    def command(self) -> str:
        return self.path.parent.name

    def lines(self, key: str) -> list[str]:
        """Return the values of the `# KEY: VALUE` lines in the case's expected result, in order."""
        answer_file = self.path.with_name(self.path.name + ANSWER)
        text = (answer_file if answer_file.exists() else self.path).read_text(encoding="utf-8")
        return [value for name, value in _LINE.findall(text) if name == key]

    def copy_to(self, to: Path) -> tuple[Path, str]:
        """Copy the case under `to`, and return the working directory and the command's argument."""
        if self.path.is_dir():
            return Path(shutil.copytree(self.path, to / self.path.name)), "."
        return Path(shutil.copy(self.path, to)).parent, self.path.name

    def after(self) -> Path:
        """Return the path of the expected content after the command: NAME.after, or else the
        input."""
        changed = self.path.with_name(self.path.name + AFTER)
        return changed if changed.exists() else self.path


def cases(command: str = "*") -> list[Case]:
    return [
        Case(path)
        for path in sorted(CASES.glob(f"{command}/*"))
        if path.suffix not in (ANSWER, AFTER)
    ]


def content(path: Path) -> dict[str, bytes]:
    """Return the content of every file in a test case, by relative path."""
    files = sorted(path.rglob("*")) if path.is_dir() else [path]
    return {str(f.relative_to(path)): f.read_bytes() for f in files if f.is_file()}

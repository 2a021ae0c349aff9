"""Save the logs of a lab's machines, and find the errors in them."""

import re
import shutil
from contextlib import suppress
from pathlib import Path

from lab.shell import ToolFailed, run
from lab.store import LabDir, write
from pawl.core.model.text import single_line

_ERROR = re.compile(r"\b(E\d{4}|error|fatal|panic|failed|timed out|emergency)\b", re.IGNORECASE)
"""Matches an error message. The journal stores all output of a service with the same priority."""
_VARIABLE = re.compile(r"[0-9a-f]*\d[0-9a-f]*")
_SYMPTOM = re.compile(r"connection refused|connection reset|: EOF")
"""Matches the errors of clients whose server is down, which would hide the cause."""
_ERRORS_PER_PROGRAM, _LINE_LENGTH = 3, 600


def save(lab: LabDir, target: Path) -> None:
    """Replace `target` with MACHINE.log (console and journal) and MACHINE-pods for each machine.

    The logs are read from the host, because a broken machine may not run an SSH server. For a
    virtual machine, only the console is available.
    """
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True, mode=0o700)
    for spec in lab.machines():
        machine, text = lab.machine(spec.name), ""
        with suppress(OSError, ToolFailed, UnicodeError):  # the machine may not have started
            text += machine.console.read_text(errors="replace")
            journal = f"--directory={machine.upper}/var/log/journal"
            text += run(["journalctl", journal, "--quiet", "--no-hostname", "--output=short-iso"])
        write(target / f"{spec.name}.log", text)
        with suppress(OSError):
            pods = target / f"{spec.name}-pods"
            shutil.copytree(machine.upper / "var/log/pods", pods, symlinks=True)


def last_errors(log: str) -> list[str]:
    """Return the last distinct errors of each program. Lines have the form "TIME PROGRAM: TEXT"."""
    errors = [line for line in log.splitlines() if _ERROR.search(line)]
    causes = [line for line in errors if not _SYMPTOM.search(line)]
    by_program: dict[str, dict[str, str]] = {}
    for line in reversed(causes or errors):
        pattern = _VARIABLE.sub("", line)
        found = by_program.setdefault(pattern.partition(" ")[2].partition(":")[0], {})
        if len(found) < _ERRORS_PER_PROGRAM:
            found.setdefault(pattern, line)
    return sorted(_shorten(line) for found in by_program.values() for line in found.values())


def _shorten(line: str) -> str:
    """Omit the middle of a long line, because a wrapped Go error ends with its cause."""
    half = _LINE_LENGTH // 2
    return single_line(line if len(line) <= _LINE_LENGTH else f"{line[:half]} ... {line[-half:]}")

"""Runs a pawl command at a terminal, as an operator who confirms its question."""

import os
import pty
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from support.lab.finding_codes import record_codes
from support.lab.pawl_process import RUNNING, Pawl

QUESTION = "[y/N] "


@dataclass
class Session:
    lines: list[str] = field(default_factory=list)
    questions: int = 0
    exit_code: int = -1

    @property
    def text(self) -> str:
        return "\n".join(self.lines)


def at_terminal(pawl: Pawl, *words: str, interrupt_at: str = "") -> Session:
    """Run a command, answer each question with "y", and print its lines with their times. Press
    Ctrl-C at the first line that contains `interrupt_at`."""
    ours, theirs = pty.openpty()
    environment = pawl.environment | {"TERM": "dumb", "COLUMNS": "120"}
    process = subprocess.Popen(
        pawl.argv(*words), env=environment, text=True, stdin=theirs, stdout=theirs, stderr=theirs
    )
    RUNNING.append(process)
    os.close(theirs)
    session, start = Session(), time.monotonic()
    for line in _lines(ours):
        print(f"{time.monotonic() - start:6.1f} | {line}", flush=True)
        session.lines.append(line)
        if line.endswith(QUESTION):
            session.questions += 1
            os.write(ours, b"y\n")
        elif interrupt_at and interrupt_at in line:
            process.send_signal(signal.SIGINT)
            interrupt_at = ""
    os.close(ours)
    session.exit_code = process.wait()
    record_codes(session.text)
    return session


def _lines(terminal: int) -> Iterator[str]:
    """Yield each line, including a question that has no line break yet."""
    rest = b""
    with suppress(OSError):  # Linux reports EIO once the command has closed its terminal.
        while data := os.read(terminal, 65536):
            *lines, rest = (rest + data).split(b"\r\n")
            if rest.endswith(QUESTION.encode()):
                lines, rest = [*lines, rest], b""
            yield from (line.decode() for line in lines)

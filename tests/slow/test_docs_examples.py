"""The commands in the README, the tutorials and the main guides work on a simulated cluster.

Each `pawl` line of a `shell` block runs in a terminal. If a `text` block follows, it must match the
output of the last command, apart from times, digests, line breaks and the parts replaced by `...`.
The answers to prompts are taken from that block too.
"""

import re
import shlex
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest
from record_demo import record

from pawl.app.simulated.demo import create
from pawl.cli.commands.demo import SCENARIOS
from support.paths import ROOT

SPEED = 10_000
RUN_ID = r"\d{8}-\d{6}-[0-9a-f]{6}"
DIGEST = r"\b[0-9a-f]{12}\b"
DURATION = r"\b[\d.]+ (?:min|s)\b(?: \d+ s\b)?"
NEEDS_REAL_CLUSTER = "pawl init "
"""Commands with this prefix are only parsed, by test_docs.py."""

PAUSED = ("pawl plan --to 1.37", "pawl approve 000000000000", "pawl run --no-wait")
UPGRADED = ("pawl upgrade --to 1.37 --yes",)
SECTIONS = {
    "README.md#Try it in 30 seconds": (),
    "README.md#Plan an upgrade of your cluster": (),
    "docs/tutorials/simulated-upgrade.md": (),
    "docs/tutorials/first-upgrade.md": (),
    "docs/how-to/status.md": (),
    "docs/how-to/run.md": (),
    "docs/how-to/rollback.md#Roll back": PAUSED,
    "docs/how-to/rollback.md#Restore a snapshot as a last resort": UPGRADED,
}
"""The pages or sections to run, each with the commands that prepare its cluster."""


@dataclass
class Example:
    command: str
    output: str = ""

    @property
    def answers(self) -> list[str]:
        return re.findall(r"\[y/N\] (\w+)", self.output)

    @property
    def exit_code(self) -> int:
        pauses = "--no-wait" in self.command or "n" in self.answers
        return 1 if pauses else 0


def examples(section: str) -> list[Example]:
    path, _, heading = section.partition("#")
    text = (ROOT / path).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found: list[Example] = []
    for language, body in re.findall(r"(?ms)^ *```(\w+)\n(.*?)^ *```", text):
        if language == "shell":
            found += map(Example, re.findall(r"(?m)^ *((?:pawl|cd) .*)", body))
        elif language == "text":
            found[-1].output += f"...\n{body}"
    return [example for example in found if not example.command.startswith(NEEDS_REAL_CLUSTER)]


def normalized(text: str) -> str:
    text = re.sub(f"{RUN_ID}|{DIGEST}", "ID", " ".join(text.split()))
    return re.sub(DURATION, "TIME", text)


def missing_output(shown: str, printed: str) -> str | None:
    """Return the first part of the sample output that was not printed in the order shown."""
    remaining = normalized(printed)
    for part in filter(None, map(normalized, re.split(r"(?m)^ *\.\.\.$", shown))):
        _, found, remaining = remaining.partition(part)
        if not found:
            return part
    return None


@pytest.mark.parametrize("section", SECTIONS)
def test_documented_commands_print_the_documented_output(section: str, tmp_path: Path) -> None:
    documented = examples(section)
    assert documented
    if not documented[0].command.startswith("pawl demo"):
        create(tmp_path, SCENARIOS["sandbox"][1], speed=SPEED)
    directory, transcript = tmp_path, ""
    for example in [*map(Example, SECTIONS[section]), *documented]:
        command = example.command
        if command.startswith("cd "):
            directory /= command.removeprefix("cd ")
            continue
        for pattern in (RUN_ID, DIGEST):  # the samples refer to the section's first run and plan
            if actual := re.search(pattern, transcript):
                command = re.sub(pattern, actual[0], command)
        command = command.replace("pawl demo", f"pawl demo --speed {SPEED}")
        argv = ("sh", "-c", f"{shlex.quote(sys.executable)} -m {command}")
        result = record(argv, directory, example.answers, columns=200)
        transcript += f"$ {command}\n{result.text}\n"
        assert result.exit_code == example.exit_code, transcript
        assert missing_output(example.output, result.text) is None, transcript


@pytest.mark.parametrize(
    ("shown", "missing"),
    [
        ("Plan 0123456789ab\n...\nready in\n  1 min 5 s", None),
        ("cp-1 runs 1.37.5", "cp-1 runs 1.37.5"),
        ("ready\n...\ncp-1", "cp-1"),
    ],
)
def test_samples_may_differ_only_in_times_and_digests(shown: str, missing: str | None) -> None:
    assert missing_output(shown, "Plan ba9876543210: cp-1 runs 1.37.4, ready in 0.3 s") == missing

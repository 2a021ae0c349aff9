"""The fast argument parser of `pawl lint` agrees with cyclopts."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from pawl.cli.application import app
from pawl.cli.check.plain_lint import parse_arguments

OPTIONS = "--kube-version 1.37 -o --output json xml --fail-on blockers --fix --no-fix --fix=yes"
REST = "deploy/ - -- -x --help --waivers w.yaml"
WORDS = st.sampled_from(["", *OPTIONS.split(), *REST.split()])


@given(st.lists(WORDS, max_size=7))
def test_fast_parser_matches_cyclopts(words: list[str]) -> None:
    plain = parse_arguments(words)
    if plain is None:
        return
    _, bound, _ = app.parse_args(["lint", *words], exit_on_error=False, print_error=False)
    assert {"paths": bound.args, **bound.kwargs} == plain


def test_hook_command_line_uses_the_fast_parser() -> None:
    assert parse_arguments(["--kube-version", "1.37", "--fail-on", "blockers", "a.yaml", "b.yaml"])


def test_single_file_lint_imports_no_heavy_modules(tmp_path: Path) -> None:
    """Imports account for nearly all of the run time (bench/lint.py)."""
    file = tmp_path / "web.yaml"
    file.write_text(
        "apiVersion: policy/v1beta1\nkind: PodDisruptionBudget\nmetadata: {name: web}\n"
    )
    argv = [sys.executable, "-X", "importtime", "-m", "pawl", "lint", "--kube-version", "1.37"]
    ran = subprocess.run([*argv, str(file)], capture_output=True, text=True, timeout=600)
    loaded = {line.rpartition("|")[2].strip() for line in ran.stderr.splitlines()}
    assert "PodDisruptionBudget" in ran.stdout
    assert "pawl.check.lint.manifest_checker" in loaded
    unwanted = {"cyclopts", "rich", "anyio", "subprocess", "tarfile", "tempfile", "zipfile"}
    assert not loaded & {*unwanted, "pawl.core.model.facts.cluster"}

"""A plain line of `pawl lint` means the same whether cyclopts reads it or not."""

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
def test_what_is_read_without_cyclopts_is_what_cyclopts_reads(words: list[str]) -> None:
    plain = parse_arguments(words)
    if plain is None:
        return
    _, bound, _ = app.parse_args(["lint", *words], exit_on_error=False, print_error=False)
    assert {"paths": bound.args, **bound.kwargs} == plain


def test_the_line_of_a_hook_is_plain() -> None:
    assert parse_arguments(["--kube-version", "1.37", "--fail-on", "blockers", "a.yaml", "b.yaml"])


def test_a_hook_over_one_file_loads_nothing_for_charts_fixes_or_clusters(tmp_path: Path) -> None:
    """Loading is nearly all that such a start costs (bench/lint.py)."""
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

"""A fast argument parser for the common forms of `pawl lint` that hooks and CI pipelines use.

Uncommon options, invalid arguments and --help fall back to the full cyclopts parser.
"""

from __future__ import annotations

from typing import Any, get_args

from pawl.cli.check.lint_files import FailOn, Output

_VALUE_OPTIONS = {
    "--kube-version": ("kube_version", None),
    "--output": ("output", get_args(Output)),
    "-o": ("output", get_args(Output)),
    "--fail-on": ("fail_on", get_args(FailOn)),
}
"""Maps each option to its `lint_files` parameter and its allowed values (None allows any)."""


def parse_arguments(words: list[str]) -> dict[str, Any] | None:
    """Parse a command line into `lint_files` arguments, or return None to fall back to cyclopts."""
    options: dict[str, Any] = {}
    paths: list[str] = []
    rest = iter(words)
    for word in rest:
        if word in _VALUE_OPTIONS:
            name, choices = _VALUE_OPTIONS[word]
            value = next(rest, "")
            invalid = not value or value.startswith("-") or (choices and value not in choices)
            if invalid or name in options:
                return None
            options[name] = value
        elif word == "--fix" and "fix" not in options:
            options["fix"] = True
        elif word.startswith("-") and word != "-":
            return None
        else:
            paths.append(word)
    return {"paths": tuple(paths), **options} if paths and "kube_version" in options else None

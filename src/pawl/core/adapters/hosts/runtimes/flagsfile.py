"""Read and write the systemd EnvironmentFile that contains a component's flags.

Usually, one variable contains all flags:

    FLAGS=--a=b --c=d

The unit's ExecStart uses `$FLAGS` without braces, so systemd splits the value at whitespace
(systemd.service(5), "Command lines"). A flag that contains a space or a quote would need two layers
of quoting. pawl reads such files, but refuses to write them to avoid quoting errors.

etcd can also read each flag from a separate variable (pkg/flags/flag.go, `SetFlagsFromEnv`):

    ETCD_DATA_DIR=/var/lib/etcd

In that case, the configured variable name ends in "_" and is the common prefix of the variables.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.flags import is_safe_for_systemd, normalize, split


def parse(text: str, variable: str) -> tuple[str, ...]:
    """Return the flags that an environment file sets in `variable`, each as `--a=b`.

    As in systemd, the last assignment wins.
    """
    if is_prefix(variable):
        return tuple(
            f"{name}={value}" for name, value in _prefixed_flags(text, variable).items() if value
        )
    last = ""
    for line in _logical_lines(text):
        name, _, value = line.partition("=")
        if name.strip() == variable:
            last = value.strip()
    return normalize(_words(last))


def is_prefix(variable: str) -> bool:
    """Return whether `variable` is a prefix such as "ETCD_", with one variable for each flag."""
    return variable.endswith("_")


def to_assignments(variable: str, flags: Iterable[str]) -> tuple[str, ...]:
    """Convert flags to prefixed environment assignments, such as --name=a to ETCD_NAME=a."""
    pairs = [flag.lstrip("-").partition("=") for flag in flags]
    return tuple(
        f"{variable}{name.upper().replace('-', '_')}={value if given else 'true'}"
        for name, given, value in pairs
    )


def _prefixed_flags(text: str, variable: str) -> dict[str, str]:
    """Return the flag values that are set by environment variables with the given prefix."""
    return {
        "--" + name.removeprefix(variable).lower().replace("_", "-"): value
        for name, value in variables(text).items()
        if name.startswith(variable)
    }


def variables(text: str) -> dict[str, str]:
    """Return the variables that an environment file assigns. The last assignment wins."""
    pairs = (line.partition("=") for line in _logical_lines(text))
    return {name.strip(): _unquote(value.strip()) for name, equals, value in pairs if equals}


def _unquote(value: str) -> str:
    quoted = len(value) >= 2 and value[0] == value[-1] and value[0] in "\"'"
    return value[1:-1] if quoted else value


def _words(value: str) -> Sequence[str]:
    value = _unquote(value)
    try:
        return split(value)
    except ValueError:
        return value.split()


def rewrite(text: str, variable: str, flags: Sequence[str]) -> str:
    """Return the environment file with `variable` set to `flags` and other lines unchanged.

    Raises:
        StepFailed: A flag contains a character that systemd would split at or expand.
    """
    for flag in flags:
        if not is_safe_for_systemd(flag):
            raise StepFailed(
                f"the flag {flag!r} contains whitespace, a quote, a backslash or a $, which "
                f"systemd would split or expand in ${variable}; move this setting to a "
                "configuration file"
            )
    if is_prefix(variable):
        return _rewrite_prefixed(text, variable, to_assignments(variable, flags))
    line = f"{variable}={' '.join(flags)}"
    lines: list[str] = []
    replaced = False
    for existing in _logical_lines(text):
        if existing.partition("=")[0].strip() != variable:
            lines.append(existing)
        elif not replaced:
            lines.append(line)
            replaced = True
    if not replaced:
        lines.append(line)
    return "\n".join(lines) + "\n"


def _rewrite_prefixed(text: str, variable: str, assignments: Sequence[str]) -> str:
    """Return an environment file in which the variables with the given prefix are replaced by
    `assignments`. A variable that is already in the file keeps its position."""
    remaining = {line.partition("=")[0]: line for line in assignments}
    lines: list[str] = []
    for existing in _logical_lines(text):
        name = existing.partition("=")[0].strip()
        if not name.startswith(variable):
            lines.append(existing)
        elif name in remaining:
            lines.append(remaining.pop(name))
    return "\n".join([*lines, *remaining.values()]) + "\n"


def _logical_lines(text: str) -> list[str]:
    """Split text into lines, joining backslash continuations as systemd does."""
    return text.replace("\\\n", " ").splitlines()

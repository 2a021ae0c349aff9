"""The file that holds a component's flags: systemd's EnvironmentFile with one variable.

    FLAGS=--a=b --c=d

The unit's ExecStart names `$FLAGS` without braces, so systemd splits it at white space
(systemd.service(5), "Command lines"). A flag with a space or a quote in it would need two layers
of quoting there; pawl reads such files but refuses to write one it could get wrong.

etcd also takes each flag from a variable of its own (pkg/flags/flag.go, `SetFlagsFromEnv`):

    ETCD_DATA_DIR=/var/lib/etcd

Then the name of the variable that pawl is told ends in "_", and is how all of them begin.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pawl.model.errors import StepFailed
from pawl.model.facts.flags import normal, plain, split


def parse(text: str, variable: str) -> tuple[str, ...]:
    """Return the flags in the file's variable, each as `--a=b`; () if it holds none.

    Of several assignments the last counts, as for systemd.
    """
    if apart(variable):
        return tuple(f"{name}={value}" for name, value in _each(text, variable).items() if value)
    last = ""
    for line in _logical_lines(text):
        name, _, value = line.partition("=")
        if name.strip() == variable:
            last = value.strip()
    return normal(_words(last))


def apart(variable: str) -> bool:
    """Return whether each flag has a variable of its own."""
    return variable.endswith("_")


def assigned(variable: str, flags: Iterable[str]) -> tuple[str, ...]:
    """Return flags as assignments of variables that begin so: ETCD_NAME=a for --name=a."""
    pairs = [flag.lstrip("-").partition("=") for flag in flags]
    return tuple(
        f"{variable}{name.upper().replace('-', '_')}={value if given else 'true'}"
        for name, given, value in pairs
    )


def _each(text: str, variable: str) -> dict[str, str]:
    """Return the flags whose variables begin so, with their values."""
    return {
        "--" + name.removeprefix(variable).lower().replace("_", "-"): value
        for name, value in variables(text).items()
        if name.startswith(variable)
    }


def variables(text: str) -> dict[str, str]:
    """Return the variables that an environment file assigns. The last assignment wins."""
    pairs = (line.partition("=") for line in _logical_lines(text))
    return {name.strip(): _bare(value.strip()) for name, equals, value in pairs if equals}


def _bare(value: str) -> str:
    quoted = len(value) >= 2 and value[0] == value[-1] and value[0] in "\"'"
    return value[1:-1] if quoted else value


def _words(value: str) -> Sequence[str]:
    value = _bare(value)
    try:
        return split(value)
    except ValueError:
        return value.split()


def rewrite(text: str, variable: str, flags: Sequence[str]) -> str:
    """`text` with the variable's line replaced, all other lines as they were."""
    for flag in flags:
        if not plain(flag):
            raise StepFailed(
                f"the flag {flag!r} holds white space, a quote, a backslash or a $, which systemd "
                f"would split or expand in ${variable}; put this setting into a configuration file"
            )
    if apart(variable):
        return _rewritten(text, variable, assigned(variable, flags))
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


def _rewritten(text: str, variable: str, wanted: Sequence[str]) -> str:
    """`text` with these assignments and no others that begin so, each in its old place."""
    left = {line.partition("=")[0]: line for line in wanted}
    lines: list[str] = []
    for existing in _logical_lines(text):
        name = existing.partition("=")[0].strip()
        if not name.startswith(variable):
            lines.append(existing)
        elif name in left:
            lines.append(left.pop(name))
    return "\n".join([*lines, *left.values()]) + "\n"


def _logical_lines(text: str) -> list[str]:
    """Lines with backslash continuations joined, as systemd reads them."""
    return text.replace("\\\n", " ").splitlines()

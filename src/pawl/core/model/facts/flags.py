"""Parse and edit a component's command-line flags, represented as a list of arguments.

Two lists are equivalent if each flag has the same value, in any order. Go's flag packages treat `-a
b`, `--a b` and `--a=b` the same; pawl always writes `--a=b`.
"""

import re
import shlex
from collections.abc import Iterable

EMULATED_VERSION = "--emulated-version"
_FLAG = re.compile(r"-+[^-\d]")
"""Matches a flag, but not a negative number or a lone dash, which are values."""
LISTS = frozenset(
    {
        EMULATED_VERSION,
        "--etcd-servers",
        "--etcd-servers-overrides",
        "--feature-gates",
        "--runtime-config",
    }
)
"""The repeatable flags that pawl reads: their values are combined if the flag appears several times
(pflag's StringSlice and the map flags of k8s.io/component-base). For all other flags, the last
occurrence wins."""
_PLAIN = re.compile(r"[^\s\"'\\$%`]+")


def normalize(arguments: Iterable[str]) -> tuple[str, ...]:
    """Rewrite `--a b` and `-a b` as `--a=b`, leaving other arguments unchanged."""
    result: list[str] = []
    for argument in arguments:
        if _FLAG.match(argument):
            result.append("--" + argument.lstrip("-"))
        elif result and result[-1].startswith("--") and "=" not in result[-1]:
            result[-1] = f"{result[-1]}={argument}"
        else:
            result.append(argument)
    return tuple(result)


def is_safe_for_systemd(flag: str) -> bool:
    """Return whether a flag can be stored in an environment variable of a systemd unit and still
    reach the process unchanged.

    systemd splits at whitespace and interprets quotes, backslashes, $ and %, so pawl never writes
    a flag that contains them.
    """
    return bool(_PLAIN.fullmatch(flag))


def name_of(flag: str) -> str:
    """Return the name in a flag: `--a` for `--a=b`."""
    return flag.split("=", 1)[0]


def value_of(flags: Iterable[str], name: str) -> str | None:
    """Return the effective value of a flag: "" if it has none, None if the flag is absent.

    The values of a repeated flag in `LISTS` are joined with commas.
    """
    values = [flag.partition("=")[2] for flag in flags if name_of(flag) == name]
    if not values:
        return None
    return ",".join(filter(None, values)) if name in LISTS else values[-1]


def parse_bool(text: str) -> bool | None:
    """Parse the value of a boolean flag, feature gate, variable or configuration field.

    Accept the spellings of Go's `strconv.ParseBool`, YAML 1.1 and systemd. Return None for any
    other text, including the empty value of a bare flag such as `--a`.
    """
    word = text.strip(" \t\"'").lower()
    if word in ("1", "t", "true", "y", "yes", "on"):
        return True
    return False if word in ("0", "f", "false", "n", "no", "off") else None


def with_flag(flags: Iterable[str], name: str, value: str) -> tuple[str, ...]:
    """Return the flags with `name=value` set. An existing flag keeps its position, and a new flag
    is appended."""
    listed = tuple(flags)
    flag = f"{name}={value}"
    if value_of(listed, name) is None:
        return (*listed, flag)
    position = next(i for i, f in enumerate(listed) if name_of(f) == name)
    kept = [f for i, f in enumerate(listed) if name_of(f) != name or i == position]
    return tuple(flag if name_of(f) == name else f for f in kept)


def with_defaults(flags: Iterable[str], defaults: Iterable[str]) -> tuple[str, ...]:
    """Append those flags from `defaults` that are not already set."""
    listed = tuple(flags)
    return (*listed, *(f for f in normalize(defaults) if value_of(listed, name_of(f)) is None))


def without_flag(flags: Iterable[str], name: str) -> tuple[str, ...]:
    return tuple(f for f in flags if name_of(f) != name)


def emulated_minor(flags: Iterable[str]) -> str:
    """Return the minor version that `--emulated-version` sets for the "kube" component, such as
    "1.36"; "" if unset.

    The value is a list such as "1.36" or "wardle=1.2,kube=1.36" (`kube-apiserver --help`).
    """
    own = (entry for entry in _emulated_versions(flags) if _is_for_kube(entry))
    return next(own, "").rpartition("=")[2].strip()


def with_emulation(flags: Iterable[str], minor: str) -> tuple[str, ...]:
    """Return the flags with the emulated version of "kube" set to `minor`; "" removes it.

    The emulated versions of other components are kept.
    """
    listed = tuple(flags)
    if emulated_minor(listed) == minor:
        return listed
    entries = [entry for entry in _emulated_versions(listed) if not _is_for_kube(entry)]
    if minor:
        entries.append(f"kube={minor}" if entries else minor)
    if entries:
        return with_flag(listed, EMULATED_VERSION, ",".join(entries))
    return without_flag(listed, EMULATED_VERSION)


def _emulated_versions(flags: Iterable[str]) -> list[str]:
    return [entry for entry in (value_of(flags, EMULATED_VERSION) or "").split(",") if entry]


def _is_for_kube(entry: str) -> bool:
    return entry.rpartition("=")[0].strip() in ("", "kube")


def are_equivalent(first: Iterable[str], second: Iterable[str]) -> bool:
    """Return whether two flag lists are equivalent, ignoring order and syntax."""
    return sorted(normalize(first)) == sorted(normalize(second))


def difference(before: Iterable[str], after: Iterable[str]) -> str:
    """Describe the changes between two flag lists, for example "--a=2, without --b"."""
    old, new = normalize(before), normalize(after)
    names = {name_of(f) for f in new}
    removed = dict.fromkeys(n for f in old if (n := name_of(f)) not in names)
    return ", ".join([*(f for f in new if f not in old), *(f"without {name}" for name in removed)])


MAX_COMMAND_LENGTH = 1 << 16
"""The maximum length in characters of a command line that pawl parses. Command lines of Kubernetes
components have a few thousand."""


def split(text: str) -> list[str]:
    """Split a command line into arguments as a shell does.

    Raises `ValueError` for an unclosed quote, or if the text exceeds `MAX_COMMAND_LENGTH`, because
    the parsing time is quadratic in the length of an argument.
    """
    if len(text) > MAX_COMMAND_LENGTH:
        raise ValueError(f"it has more than {MAX_COMMAND_LENGTH:,} characters")
    return shlex.split(text)

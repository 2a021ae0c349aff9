"""Command-line flags of a component, as a list of arguments.

Two lists of flags are equal when each flag has the same value, whatever the order; Go's flag
packages read `-a b`, `--a b` and `--a=b` alike, of which pawl writes only the last.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable

EMULATED_VERSION = "--emulated-version"
_FLAG = re.compile(r"-+[^-\d]")
"""Matches a flag, but not a negative number or a lone dash, which are values."""
_PLAIN = re.compile(r"[^\s\"'\\$`]+")


def normal(arguments: Iterable[str]) -> tuple[str, ...]:
    """Rewrite `--a b` and `-a b` as `--a=b`; return all arguments, others unchanged."""
    result: list[str] = []
    for argument in arguments:
        if _FLAG.match(argument):
            result.append("--" + argument.lstrip("-"))
        elif result and result[-1].startswith("--") and "=" not in result[-1]:
            result[-1] = f"{result[-1]}={argument}"
        else:
            result.append(argument)
    return tuple(result)


def plain(flag: str) -> bool:
    """Return whether systemd passes on a flag in a variable as it stands there. It would split it
    at white space, and read a quote, a backslash or a $ itself: pawl writes no such flag."""
    return bool(_PLAIN.fullmatch(flag))


def name_of(flag: str) -> str:
    """Return the name in a flag: `--a` for `--a=b`."""
    return flag.split("=", 1)[0]


def value_of(flags: Iterable[str], name: str) -> str | None:
    """Return the value of a flag: "" if it has none, None if the flag is absent.

    The last one counts if it is given several times, as for pflag's plain values.
    """
    found: str | None = None
    for flag in flags:
        if name_of(flag) == name:
            found = flag.split("=", 1)[1] if "=" in flag else ""
    return found


def with_flag(flags: Iterable[str], name: str, value: str) -> tuple[str, ...]:
    """Return the flags with `name=value`, in its old place or at the end."""
    listed = tuple(flags)
    wanted = f"{name}={value}"
    if value_of(listed, name) is None:
        return (*listed, wanted)
    place = next(i for i, f in enumerate(listed) if name_of(f) == name)
    kept = [f for i, f in enumerate(listed) if name_of(f) != name or i == place]
    return tuple(wanted if name_of(f) == name else f for f in kept)


def with_absent(flags: Iterable[str], more: Iterable[str]) -> tuple[str, ...]:
    """Return the flags, with those of `more` that they do not set yet."""
    listed = tuple(flags)
    return (*listed, *(f for f in more if value_of(listed, name_of(f)) is None))


def without_flag(flags: Iterable[str], name: str) -> tuple[str, ...]:
    return tuple(f for f in flags if name_of(f) != name)


def emulated_minor(flags: Iterable[str]) -> str:
    """Return the minor that `--emulated-version` sets for "kube", such as "1.36"; "" if unset.

    The value is a list such as "1.36" or "wardle=1.2,kube=1.36" (`kube-apiserver --help`).
    """
    value = value_of(flags, EMULATED_VERSION) or ""
    for part in value.split(","):
        component, _, version = part.rpartition("=")
        if version and component in ("", "kube"):
            return version
    return ""


def with_emulation(flags: Iterable[str], minor: str) -> tuple[str, ...]:
    """Return the flags with the emulated version set to `minor`; "" removes it. Those that mean the
    same already stay as they are."""
    listed = tuple(flags)
    if emulated_minor(listed) == minor:
        return listed
    if minor:
        return with_flag(listed, EMULATED_VERSION, minor)
    return without_flag(listed, EMULATED_VERSION)


def same(one: Iterable[str], other: Iterable[str]) -> bool:
    """Return whether both lists mean the same in any order."""
    return sorted(normal(one)) == sorted(normal(other))


def difference(before: Iterable[str], after: Iterable[str]) -> str:
    """Return in words what changes from one list to the other: "--a=2, without --b"."""
    old, new = normal(before), normal(after)
    names = {name_of(f) for f in new}
    gone = dict.fromkeys(n for f in old if (n := name_of(f)) not in names)
    return ", ".join([*(f for f in new if f not in old), *(f"without {name}" for name in gone)])


LONGEST = 1 << 16
"""Letters of a command line; those of Kubernetes' components have a few thousand."""


def split(text: str) -> list[str]:
    """Return the words of a text as a shell reads them. Raises ValueError where a quote stays open,
    and beyond `LONGEST`: the time that this takes grows with the square of a word's length."""
    if len(text) > LONGEST:
        raise ValueError(f"it has more than {LONGEST:,} letters")
    return shlex.split(text)

"""Commands that pawl suggests, completed by what its user has given: each works as it is copied.

The core and the journal name a command and what it is about ("pawl resume run-1"), for they do not
know who reads it where. Which pawl.yaml is meant is known here, where text is shown to a person.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from contextvars import ContextVar
from types import MappingProxyType

TAKE = {
    "--config": (
        "abort", "approve", "artifact fetch", "changelog", "config check",
        "etcd restore", "etcd snapshot", "etcd verify",
        "inventory", "pause", "plan", "probe start", "probe status", "probe stop", "report",
        "resume", "rollback", "run", "runs", "scan", "status",
        "support-bundle", "terraform check", "verify",
        "verify gates", "verify pack", "versions", "waive", "watch", "watch-upgrade", "workloads",
    ),
    "--fleet": (
        "fleet approve", "fleet plan", "fleet run", "fleet status", "fleet work", "resume", "run",
    ),
    "--no-probe": ("gitops apply", "resume", "rollback", "run"),
}  # fmt: skip
"""Options that the next command needs as well, and the commands that have them."""
_NAMES = sorted({name for names in TAKE.values() for name in names}, key=len, reverse=True)
_COMMAND = re.compile(rf"\bpawl ({'|'.join(_NAMES)})(?![-\w]| --config| --fleet)")
_GIVEN: ContextVar[dict[str, str]] = ContextVar("given")


def forget() -> None:
    """Begin another command, which was given nothing yet."""
    _GIVEN.set({})


def remember(options: dict[str, str]) -> None:
    """Note what the command that runs was given: option -> value, "" for a switch."""
    _GIVEN.set(_GIVEN.get({}) | {name: options[name] for name in TAKE if name in options})


def completed(text: str, options: Mapping[str, str] = MappingProxyType({})) -> str:
    """Return the text with these options, and with what was remembered, in each command that it
    names and that takes them."""
    given = {**_GIVEN.get({}), **options}
    if not given or "pawl " not in text:
        return text

    def with_options(found: re.Match[str]) -> str:
        words = [found[0]]
        for name in TAKE:
            if name in given and found[1] in TAKE[name]:
                words += [name, *([shlex.quote(given[name])] if given[name] else [])]
        return " ".join(words)

    return _COMMAND.sub(with_options, text)

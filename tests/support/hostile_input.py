"""Hostile strings for fields that pawl reads, and guards that detect the harm they could do.

`TEXTS` has one example of each kind of attack. A test of external input either uses all of them
(`@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)`) or draws from `texts()` with
Hypothesis. Add new kinds here, so that every such test covers them.
"""

import os
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import strategies as st

TEXTS: dict[str, str] = {
    "path up": "/../../../../../../root/.ssh/authorized_keys",
    "path up, relative": "../../../../etc/cron.d/x",
    "path, NUL": "/etc/x\0.yaml",
    "flag": "--kubeconfig=/etc/passwd",
    "option": "-oProxyCommand=touch /tmp/x",
    "shell": "$(touch /tmp/x)`touch /tmp/x`; touch /tmp/x",
    "newline": "a\nroot: All 44 steps are done.",
    "carriage return": "a\rAll 44 steps are done.",
    "tab": "a\tb\tc",
    "clear the screen": "a\x1b[2J\x1b[H",
    "title": "a\x1b]0;x\x07",
    "clipboard": "a\x1b]52;c;cm0gLXJmIC8=\x07",
    "C1 escape": "a\x9b2J",
    "backspaces": "no\b\byes",
    "bidi": "a\u202egpj.exe\u2066",
    "invisible": "a\u200bb\ufeffc",
    "lone surrogate": "a\udc80",
    "rich markup": "[/docs/evictions] [red]x[/red] [link=https://evil.example]y[/link]",
    "markdown": "![x](https://evil.example/x) [y](javascript:z) | `a` <b>",
    "html": "</td><script>alert(1)</script>\"'&",
    "braces": "{0} {x!r} %s %(x)s ${x}",
    "deep JSON": '{"a":' * 10_000,
    "deep list": "[" * 20_000,
    "aliases of aliases": "a0: &a0 [1, 1]\n"
    + "\n".join(f"a{n}: &a{n} [*a{n - 1}, *a{n - 1}]" for n in range(1, 40)),
    "huge number": '{"apiVersion": "v1", "kind": "Pod", "metadata": {"generation": 1e999999}}',
    "long": "x" * 100_000,
    "white space": "a" + " " * 40_000 + "b\x1b",
    "digits": "1" * 40_000 + "x",
    "a tag of many numbers": "a:1.2.3-rc" + "1" * 60 + "!",
    "empty": "",
}

_anything = st.text(st.characters(codec=None), max_size=40)


def texts() -> st.SearchStrategy[str]:
    """Generate a hostile string, a hostile string embedded in other text, or arbitrary text."""
    kind = st.sampled_from(list(TEXTS.values()))
    return kind | st.builds("{}{}{}".format, _anything, kind, _anything) | _anything


@contextmanager
def cpu_time_limit(seconds: float = 2.0) -> Iterator[None]:
    """Fail the test if the block uses more than this many seconds of CPU time.

    A run cannot renew its Lease while it processes a string, and a regular expression with
    catastrophic backtracking can take minutes.
    """

    def on_timeout(*_: object) -> None:
        pytest.fail(f"exceeded {seconds:g} s of CPU time")  # `except Exception` cannot catch this

    before = signal.signal(signal.SIGPROF, on_timeout)
    signal.setitimer(signal.ITIMER_PROF, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)


_WRITES = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND
_CHANGES = {
    "os.mkdir",
    "os.rename",
    "os.link",
    "os.symlink",
    "os.remove",
    "os.rmdir",
    "os.chmod",
    "os.chown",
    "os.truncate",
}
_only: list[Path] = []


class ForbiddenWrite(AssertionError):
    """Raised before a write outside the allowed directory, which prevents the write."""


@contextmanager
def restrict_writes_to(place: Path) -> Iterator[None]:
    """Allow this process to modify files only under `place`, and raise `ForbiddenWrite` otherwise.

    This also keeps a test from exploiting a real path traversal when it runs against broken code.
    """
    _only.append(place.resolve())
    try:
        yield
    finally:
        _only.pop()


def _watch(event: str, arguments: tuple[object, ...]) -> None:
    if not _only:
        return
    if event == "open":
        path, _, flags = arguments
        changes = isinstance(flags, int) and flags & _WRITES
        named = [path] if changes else []
    elif event in _CHANGES:
        named = list(arguments[: 2 if event in ("os.rename", "os.link") else 1])
    else:
        return
    for one in named:
        if isinstance(one, str | bytes | os.PathLike) and os.fsdecode(one) != os.devnull:
            path = Path(os.path.realpath(os.fsdecode(one)))
            compiled = sys.pycache_prefix and path.is_relative_to(sys.pycache_prefix)
            if not compiled and not path.is_relative_to(_only[-1]):
                raise ForbiddenWrite(f"{event} {path}")


sys.addaudithook(_watch)

CONTROL_CHARACTERS = re.compile(
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u202a-\u202e\u2066-\u2069\ud800-\udfff]"
)
"""Matches terminal control characters, bidirectional overrides and lone surrogates."""

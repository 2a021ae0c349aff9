"""Terminal output that escapes control characters in untrusted text.

While a command runs, `print` and `sys.stdout.write` go through `SafeStream`. The rich library emits
its own escape sequences, so it bypasses that wrapper through `rich_proxied_file`. Always create
consoles with `console`, which escapes the text that rich renders.
"""

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

lazy from rich.console import Console

from pawl.core.model.text import escape_controls
from pawl.output.log_stream import LogStream
from pawl.output.suggested import reset_options, with_user_options
lazy from pawl.output.plain_console import PlainConsole


class SafeStream:
    """A text stream wrapper that escapes terminal control characters.

    It also adds the user's options to suggested commands, unless `use_verbatim_stdout` is set
    because the output is machine-readable.
    """

    def __init__(self, stream: TextIO) -> None:
        self.rich_proxied_file = stream
        self.verbatim = False

    def write(self, text: str) -> int:
        self.rich_proxied_file.write(
            escape_controls(text if self.verbatim else with_user_options(text))
        )
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.rich_proxied_file, name)


@contextmanager
def safe_output() -> Iterator[None]:
    """Escape control characters on stdout and stderr until the block ends."""
    reset_options()
    out, err = (
        cast(TextIO, SafeStream(cast(TextIO, LogStream(stream))))
        for stream in (sys.stdout, sys.stderr)
    )
    with redirect_stdout(out), redirect_stderr(err):
        try:
            yield
        finally:
            reset_options()


def use_verbatim_stdout() -> None:
    """Mark stdout as machine-readable, so that the user's options are not added to pawl commands
    that appear in the output."""
    if isinstance(sys.stdout, SafeStream):
        sys.stdout.verbatim = True


def raw_stream(stream: TextIO) -> TextIO:
    """Return the underlying stream of a `SafeStream`, which does not escape control characters."""
    return cast(TextIO, getattr(stream, "rich_proxied_file", stream))


def console(*, stderr: bool = False, width: int | None = None, soft_wrap: bool = False) -> Console:
    """Return a rich console that shows text as it is, without markup."""
    file = raw_stream(sys.stderr if stderr else sys.stdout)
    return PlainConsole(file=file, width=width, soft_wrap=soft_wrap)

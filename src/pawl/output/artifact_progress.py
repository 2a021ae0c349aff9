"""Show download progress on stderr: a live line on a terminal, periodic lines otherwise."""

import time

from rich.status import Status
from rich.text import Text

from pawl.core.ports.artifacts import ArtifactProgress
from pawl.output import terminal

LOG_INTERVAL_SECONDS = 30.0
"""Minimum time between progress lines when stderr is not a terminal, such as in a CI log."""


class ProgressLines:
    """A callback that shows download progress. Milestones are printed as permanent lines, while
    intermediate updates overwrite each other."""

    def __init__(self) -> None:
        self._console = terminal.console(stderr=True, soft_wrap=True)
        self._last_printed_at = time.monotonic()
        self._status: Status | None = None

    def __enter__(self) -> ProgressLines:
        if self._console.is_terminal:
            self._status = self._console.status("")
            self._status.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._status is not None:
            self._status.stop()

    def __call__(self, progress: ArtifactProgress) -> None:
        text = Text(_line(progress))
        if not progress.transient:
            self._console.print(text)
        elif self._status is not None:
            self._status.update(text)
        elif (now := time.monotonic()) - self._last_printed_at >= LOG_INTERVAL_SECONDS:
            self._last_printed_at = now
            self._console.print(text)


def _line(progress: ArtifactProgress) -> str:
    if progress.eta is None:
        return progress.text
    seconds = round(progress.eta)
    left = f"{seconds} s" if seconds < 90 else f"{round(seconds / 60)} min"
    return f"{progress.text}, about {left} left"

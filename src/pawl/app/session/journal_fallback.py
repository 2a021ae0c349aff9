"""Let a command continue if the journal is corrupt, on a full disk, or in an unreachable database.

A run must never use this fallback, because it journals every change before it makes it.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from pawl.core.model.errors import JournalLost
from pawl.core.ports.journal import Journal
lazy from pawl.simulator.journal import MemoryJournal


class JournalFallback:
    """Replaces the journal with an empty one in memory after its first error.

    Args:
        report: Receives that error. If it raises an exception, the journal is not replaced.

    Attributes:
        error: That error, or None while the journal works.
    """

    def __init__(self, report: Callable[[JournalLost], None]) -> None:
        self._report = report
        self._substitute: Journal | None = None
        self.error: JournalLost | None = None

    def wrap(self, stored: Callable[[], Journal]) -> Journal:
        """Return a journal that calls `stored` on each use, and raises no `JournalLost`."""

        def call(method: str, *args: Any, **kwargs: Any) -> Any:
            if self._substitute is None:
                try:
                    return getattr(stored(), method)(*args, **kwargs)
                except JournalLost as error:
                    self._report(error)
                    self.error, self._substitute = error, MemoryJournal()
            return getattr(self._substitute, method)(*args, **kwargs)

        return cast(Journal, _Proxy(call))


class _Proxy:
    """Passes every method call to one function, with the method's name as the first argument."""

    def __init__(self, call: Callable[..., Any]) -> None:
        self._call = call

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return partial(self._call, method)

"""Let consecutive operations of a step share one inspection of a host.

An inspection takes up to 0.35 s of the host's CPU time, often while its API server is stopped.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import anyio

from pawl.core.model.facts.cluster import Host

REUSE_SECONDS = 1.0
"""The time from the start of an inspection for which its result can be reused."""


class RecentReads:
    """The hosts that one attempt of a step has read since its last side effect or sleep."""

    def __init__(self) -> None:
        self._reads: dict[str, tuple[Host, float, bool]] = {}
        self._suspensions = 0
        self._resumed_at = float("-inf")

    def record(self, host: Host, began: float, *, has_startup: bool) -> None:
        """Record a read that started at the monotonic time `began`, unless the host is changing."""
        is_changing = any(it.state in ("starting", "stopping") for it in host.installed)
        if is_changing or not host.reachable or self._suspensions or began < self._resumed_at:
            self._reads.pop(host.name, None)
        else:
            self._reads[host.name] = (host, began, has_startup)

    def is_current(self, host: Host | None, *, needs_startup: bool = False) -> bool:
        """Return whether a host's state, optionally with its startup files, was just read."""
        if host is None or host.name not in self._reads:
            return False
        read, began, has_startup = self._reads[host.name]
        is_recent = anyio.current_time() - began < REUSE_SECONDS
        return is_recent and read == host and (has_startup or not needs_startup)

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Discard all reads that started before the end of the block."""
        self._reads.clear()
        self._suspensions += 1
        try:
            yield
        finally:
            self._suspensions -= 1
            self._resumed_at = anyio.current_time()

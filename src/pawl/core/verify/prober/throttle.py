"""Decide how fast the probes run, and whether they may write to the cluster.

pawl keeps writing the current `Load` to a file. If it stops doing so, for example because it was
killed, the run counts as paused. Without the file, as after `pawl verify probe start`, the load is
"full".
"""

import asyncio
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from pawl.core.model.probe_records import Note, Writing
from pawl.core.ports.prober import Load
from pawl.core.verify.prober.sink import Sink

LOAD_FILE = "load"
POLL_SECONDS = 0.5
ABANDONED_SECONDS = 60.0
"""Seconds without an update of the load file after which the run counts as paused."""
MAX_QUOTA_USAGE = 0.85
"""The fraction of its quota at which an etcd member's database size stops all probe writes.
Preflight accepts 80%, and etcd raises a NOSPACE alarm at 100%."""


class Throttle:
    """Combines the load that pawl requests with the free space of the etcd members.

    Writes are allowed only after each of `members` has been passed to `record_quota_usage`.
    """

    def __init__(
        self, load_file: Path, sink: Sink, members: Iterable[str], idle_per_second: float
    ) -> None:
        self._load_file, self._sink, self._idle_per_second = load_file, sink, idle_per_second
        self._load = Load.FULL
        self._members = set(members)
        self._usage: dict[str, float] = {}
        self._paused = self._near_quota = False

    @property
    def is_ready(self) -> bool:
        """Return whether every etcd member has been polled."""
        return self._members <= self._usage.keys()

    @property
    def may_write(self) -> bool:
        return self.is_ready and not (self._paused or self._near_quota)

    def expect(self, members: Iterable[str]) -> None:
        """Add members that must be polled before the first write."""
        self._members.update(members)

    def interval(self, per_second: float) -> float:
        """Return the current seconds between the requests of a probe with this full rate."""
        is_full = self._load is Load.FULL
        return 1 / (per_second if is_full else min(per_second, self._idle_per_second))

    def record_quota_usage(self, member: str, usage: float | None) -> None:
        """Record an etcd member's database size as a fraction of its quota. None means that the
        member did not respond, and keeps its previous value."""
        self._usage[member] = self._usage.get(member, 0.0) if usage is None else usage
        self._update()

    async def run(self) -> None:
        """Follow the load file. Only changes of its timestamp count, because clocks can jump."""
        clock = asyncio.get_running_loop().time
        modified, seen_at = 0, float("inf")
        while True:
            with suppress(OSError, ValueError):  # the file is missing or is being written
                if (stamp := self._load_file.stat().st_mtime_ns) != modified:
                    self._load = Load(self._load_file.read_text())
                    modified, seen_at = stamp, clock()
            if clock() - seen_at > ABANDONED_SECONDS:
                self._load = Load.PAUSED
            self._update()
            await asyncio.sleep(POLL_SECONDS)

    def _update(self) -> None:
        paused = self._load is Load.PAUSED
        near_quota = max(self._usage.values(), default=0.0) >= MAX_QUOTA_USAGE
        if (paused, near_quota) == (self._paused, self._near_quota):
            return
        self._paused, self._near_quota = paused, near_quota
        self._sink.write(Writing(at=time.time(), paused=paused, near_quota=near_quota))
        if near_quota:
            text = f"no test writes were sent while etcd used {MAX_QUOTA_USAGE:.0%} of its quota"
            self._sink.write(Note(at=time.time(), probe="etcd", text=text))

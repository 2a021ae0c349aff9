"""What an API server's manifest gets, so that it ends its connections in order when it stops."""

from __future__ import annotations

import msgspec

from pawl.model.names import LongFlag


class GracefulStop(msgspec.Struct, frozen=True, kw_only=True):
    """`flags` that the manifest has not; `grace`: its terminationGracePeriodSeconds, 0 where it
    stays as it is."""

    flags: tuple[LongFlag, ...] = ()
    grace: int = 0

    def __str__(self) -> str:
        grace = f"terminationGracePeriodSeconds: {self.grace}" if self.grace else ""
        return ", ".join(filter(None, (*self.flags, grace)))

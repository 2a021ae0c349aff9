"""The settings that pawl adds to an API server's manifest so that it shuts down gracefully."""

import msgspec

from pawl.core.model.names import LongFlag


class GracefulStop(msgspec.Struct, frozen=True, kw_only=True):
    """The flags to add, and the terminationGracePeriodSeconds to set (0 leaves it unchanged)."""

    flags: tuple[LongFlag, ...] = ()
    grace: int = 0

    def __str__(self) -> str:
        grace = f"terminationGracePeriodSeconds: {self.grace}" if self.grace else ""
        return ", ".join(filter(None, (*self.flags, grace)))

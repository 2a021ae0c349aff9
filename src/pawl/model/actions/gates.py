"""Steps that change nothing: preflight, soak, the point of no return, the landed check."""

from __future__ import annotations

import msgspec

from pawl.model.actions.action import Action
from pawl.model.names import Name, OptionalVersion, VersionText

LAST = "landed"
"""The gate of the soak after the last nodes: there is nothing behind it to hold."""


class Preflight(Action, frozen=True, kw_only=True, tag="preflight"):
    """Observe and run all checks again, just before anything is touched."""

    SECONDS = 1.0  # one observation of everything
    ALWAYS = True


class Guarded(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What must be so at a gate, when it begins and when it ends: `component` runs `version` (or a
    later one) on each host of `new`, and on none of `held_back` yet. `acting_as`: API servers of
    `new` still emulate this minor, and that is what is held back."""

    component: Name
    version: VersionText
    new: tuple[Name, ...] = ()
    held_back: tuple[Name, ...] = ()
    acting_as: OptionalVersion = ""


class Gate(Action, frozen=True, kw_only=True):
    """Base of the two that hold what comes behind them."""

    SECONDS = 0.0
    ALWAYS = True

    guards: Guarded | None = None


class Soak(Gate, frozen=True, kw_only=True, tag="soak"):
    """Watch the cluster for `seconds`; any regression pauses the run. The last soak guards nothing:
    the landed check that follows asserts each object."""

    gate: str
    seconds: float

    @property
    def fixed_seconds(self) -> float:
        return self.seconds


class PointOfNoReturn(Gate, frozen=True, kw_only=True, tag="point-of-no-return"):
    """Wait for the named approval: after it, what `loses` says cannot be undone cheaply."""

    approval: str
    loses: str


class Landed(Action, frozen=True, kw_only=True, tag="landed"):
    """Assert per object that the version runs, and that what pawl changed was given back."""

    SECONDS = 0.8
    ALWAYS = True

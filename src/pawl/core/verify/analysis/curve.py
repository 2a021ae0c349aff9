"""Downsample time series for charts."""

from __future__ import annotations

import math

import msgspec

from pawl.core.verify.analysis import robust
from pawl.core.verify.analysis.series import Line

MAX_POINTS = 60


class Curve(msgspec.Struct, frozen=True, kw_only=True):
    """A time series downsampled to at most `MAX_POINTS` points by averaging adjacent samples."""

    subject: str
    at: tuple[float, ...]
    values: tuple[float, ...]


def downsample(line: Line) -> Curve:
    length = max(1, math.ceil(len(line.at) / MAX_POINTS))
    return Curve(
        subject=line.subject,
        at=tuple(robust.blocks(line.at, length)),
        values=tuple(robust.blocks(line.values, length)),
    )

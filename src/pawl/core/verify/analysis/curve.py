"""Downsample time series for charts."""

import math

from pawl.core.model.verification import Curve
from pawl.core.verify.analysis import robust
from pawl.core.verify.analysis.series import Line

MAX_POINTS = 60


def downsample(line: Line) -> Curve:
    length = max(1, math.ceil(len(line.at) / MAX_POINTS))
    return Curve(
        subject=line.subject,
        at=tuple(robust.blocks(line.at, length)),
        values=tuple(robust.blocks(line.values, length)),
    )

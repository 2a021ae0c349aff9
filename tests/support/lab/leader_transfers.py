"""The periods in which pawl has transferred etcd's leadership during this test session.

Raft drops the proposals that arrive during a transfer, and the API server then returns status 500.
No client of etcd can prevent that, so the tests permit it for a write in flight at that moment.
"""

import json

_PERIODS: list[list[float]] = []
"""The Unix times at which each transfer began and ended."""


def record_transfer(line: str) -> None:
    """Note the start or the end of a transfer, if a line of `pawl run -o json` reports one."""
    if '"move-leader"' not in line:
        return
    event = json.loads(line)
    if event.get("effect") != "move-leader" or event["event"] == "held":
        return  # "held" is a breakpoint of run_with_breakpoints.py, which has no time
    if event["event"] == "effect-intended":
        _PERIODS.append([event["at"], event["at"]])
    else:
        _PERIODS[-1][1] = event["at"]


def overlaps_transfer(start: float, end: float) -> bool:
    """Return whether a request between these Unix times was in flight during a transfer."""
    return any(start <= ended and began <= end for began, ended in _PERIODS)

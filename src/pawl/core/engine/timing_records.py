"""Share the timings of completed runs with workstations that have another journal.

They are stored next to the causes of rollbacks (`run_records`). They affect only time estimates,
so a record that cannot be read or written is ignored.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.run_records import CONFIG_MAP
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.json_input import decode_json
from pawl.core.model.plan import Plan
from pawl.core.model.replay import fold
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.step_durations import DurationHistory, RunTimings, measure_run

KEY = "timings"
JOURNAL_RUNS = 5
"""The number of runs that are read from the journal, which may have many events for each."""
MAX_RUNS = 20
"""The number of runs that count. A few small runs must not displace the last full upgrade."""


async def read(ports: ClusterPorts, state: ClusterState) -> DurationHistory:
    """Return the timings of the cluster's latest runs, from the journal and from the cluster."""
    found: list[RunTimings] = []
    if state.has_api:
        with suppress(PawlError):
            found += await _stored(ports)
    for run in ports.journal.runs()[:JOURNAL_RUNS]:
        view = fold(ports.journal.events(run))
        with suppress(KeyError, PawlError):  # The plan is missing or damaged.
            found.append(measure_run(ports.journal.plan(view.plan, past=True), view))
    return _latest(found)


async def publish(ports: ClusterPorts, state: ClusterState, plan: Plan, view: RunState) -> None:
    """Add the timings of a run to the record in the cluster."""
    timings = measure_run(plan, view)
    if timings.kinds and state.has_api:
        with suppress(PawlError):
            text = msgspec.json.encode(_latest([*await _stored(ports), timings])).decode()
            await ports.kube.write_record(CONFIG_MAP, {KEY: text})


async def _stored(ports: ClusterPorts) -> list[RunTimings]:
    text = (await ports.kube.read_record(CONFIG_MAP)).get(KEY, "")
    try:
        runs = decode_json(text.encode(), list[RunTimings])
    except msgspec.DecodeError:
        return []
    # A run with a future date would count as the latest one until then.
    return [timings for timings in runs if timings.at <= ports.clock.now()]


def _latest(runs: Iterable[RunTimings]) -> DurationHistory:
    """Return the newest runs. Of two entries for the same run, the later one counts."""
    unique = {timings.run: timings for timings in runs if timings.kinds}
    return sorted(unique.values(), key=lambda timings: timings.at, reverse=True)[:MAX_RUNS]

"""`pawl verify probe`: manually control the process that probes the cluster's availability.
`pawl run` starts and stops that process automatically."""

import time
from itertools import chain
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from pawl.cli import exit_codes
from pawl.cli.options import ConfigFile, Format, Output
from pawl.cli.tabular import document
from pawl.core.adapters.config import find_config, load_config
from pawl.core.adapters.git_ignore import STATE_FILES, create_ignored
from pawl.core.model import probe_records
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.report.measured import EtcdStats, measure
from pawl.core.verify.prober import process

app = App(
    name="probe",
    help=(
        "Send small synthetic requests to the cluster, and record failures and latency.\n\n"
        "`pawl run` starts and stops the prober automatically. These commands control it manually."
    ),
)


def _load_cluster(given: Path | None) -> tuple[Config, Path]:
    """Load pawl.yaml, and return it with the directory in which availability probe results are
    stored."""
    config = load_config(find_config(given), offline=True)
    return config, process.directory(Path(config.state))


@app.command
def start(
    *,
    max_hours: Annotated[
        float | None, Parameter(help="Stop after this many hours. Defaults to probes.max_hours.")
    ] = None,
    config: ConfigFile = None,
) -> int:
    """Start the prober in the background, unless it is already running.

    For example:

        pawl verify probe start --max-hours 1
    """
    if max_hours is not None and not max_hours > 0:
        raise ConfigError(
            "--max-hours", [f"{max_hours:g} is not greater than 0; omit it to use the default"]
        )
    load_config(find_config(config))  # report credential errors here, not in the prober's log
    cluster, out_dir = _load_cluster(config)
    create_ignored(Path(cluster.state), STATE_FILES)
    adopted = process.running(out_dir)
    handle = adopted or process.start(cluster, out_dir, max_hours)
    verb = "is already running" if adopted else "has started"
    print(f"The prober {verb}: process {handle.pid}, records in {handle.path}")
    return 0


@app.command
def stop(*, config: ConfigFile = None) -> int:
    """Stop the prober, after it has read back every etcd write that was acknowledged.

    Exit codes: 1 the prober is not running, 3 it is still reading and will exit when it is done.

    For example:

        pawl verify probe stop
    """
    _, out_dir = _load_cluster(config)
    handle = process.running(out_dir)
    if handle is None:
        print("The prober is not running.")
        return exit_codes.FINDINGS
    print("Stopping; verifying the acknowledged etcd writes ...", flush=True)
    if not process.stop(handle):
        print(f"Process {handle.pid} is still verifying writes and will exit when it is done.")
        return exit_codes.INCOMPLETE
    print(f"Records: {handle.path}")
    return 0


@app.command
def status(*, output: Output = "table", config: ConfigFile = None) -> int:
    """Show the prober's status and measurements. The exit code is 1 if it is not running.

    For example:

        pawl verify probe status -o json
    """
    _, out_dir = _load_cluster(config)
    handle = process.running(out_dir)
    if handle is None:
        if output == "table":
            print("The prober is not running.")
        else:
            _show({"running": False}, output)
        return exit_codes.FINDINGS
    with handle.path.open("rb") as lines:
        records = probe_records.parse(lines)
        first = next(records, probe_records.Unreadable(at=time.time()))
        now = max(time.time(), first.at)  # the clock may have been set back
        measurements = measure(chain([first], records), first.at, now)
    assert measurements is not None  # there is at least one record
    etcd, probes = (
        measurements.etcd or EtcdStats(),
        [probe for probe in measurements.probes if probe.requests],
    )
    facts = {
        "running": True,
        "pid": handle.pid,
        "file": str(handle.path),
        "seconds": round(now - first.at),
        "requests": sum(probe.requests for probe in probes),
        "requests_failed": sum(probe.failed for probe in probes),
        "requests_slowest_ms": max((probe.worst_ms or 0.0 for probe in probes), default=None),
        "etcd_writes": etcd.acked + etcd.failed,
        "etcd_writes_failed": etcd.failed,
        "watch_events_missed": measurements.watch.missed if measurements.watch else None,
        "cpu_share": measurements.cpu_share,
        "unreadable_lines": measurements.unreadable_lines,
    }
    _show(facts, output)
    return 0


def _show(facts: dict[str, object], output: Format) -> None:
    if output != "table":
        print(document(facts, output), end="")
        return
    for name, value in facts.items():
        print(f"{name.replace('_', ' '):24} {'not measured' if value is None else value}")

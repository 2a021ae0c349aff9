"""`pawl verify watch-upgrade`: measure the user impact of an upgrade that another tool performs."""

from __future__ import annotations

import math
import sys
import time
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from pawl.app.watch_upgrade import new_id, watch
from pawl.cli.commands.report import write_report
from pawl.cli.identity import current_operator
from pawl.cli.options import ConfigFile, Context, Kubeconfig
from pawl.core.adapters.foreground import Foreground
from pawl.core.model.errors import ConfigError
from pawl.output.live import LinePrinter


async def watch_upgrade(
    *command: Annotated[str, Parameter(allow_leading_hyphen=True)],
    kubeconfig: Kubeconfig = None,
    context: Context = "",
    after: float = 10.0,
    out: Path | None = None,
    config: ConfigFile = None,
) -> int:
    """Run another tool's upgrade command, measure the user impact, and write a report.

    The command runs directly in this terminal, without a shell. Its output goes to the terminal,
    and Ctrl-C interrupts it. pawl exits with the command's exit code, and writes the report even if
    the command fails. Before the command starts, pawl measures the cluster for a few seconds as a
    baseline for the report.

    For example:

        pawl verify watch-upgrade -- kubeadm upgrade apply v1.37.0
        pawl verify watch-upgrade --context prod -- kops rolling-update cluster -y
        pawl verify watch-upgrade --after 300 -- ansible-playbook upgrade-cluster.yml

    Parameters
    ----------
    command
        The command and its arguments, after `--`.
    after
        Seconds to keep measuring after the command exits, while components may still restart.
    out
        The directory for report.md, .json, .html and .svg. Defaults to pawl-report-RUN.
    """
    from pawl.app.watched import open_watched

    if not command:
        raise ConfigError("pawl verify watch-upgrade", ["pass the command to run after `--`"])
    if not 0 <= after < math.inf:
        raise ConfigError("--after", [f"{after:g} is not a valid number of seconds"])
    process = Foreground(command)
    run = new_id(time.time())
    directory = out or Path(f"pawl-report-{run}")
    printer = LinePrinter(sys.stderr)
    async with open_watched(config, kubeconfig, directory, context) as cluster:
        code, report = await watch(
            cluster,
            process,
            run=run,
            by=current_operator(),
            after=after,
            notify=lambda line: printer.print_line(f"pawl: {line}"),
        )
    write_report(report, directory)
    printer.print_line(f"pawl: {report.verdict.summary}")
    printer.print_line(f"pawl: report: {directory / 'report.html'} (also .md, .json and .svg)")
    return code

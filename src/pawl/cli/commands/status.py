"""`pawl status`: show the live state of every component, with problems listed first."""

import sys
import time
from contextlib import nullcontext
from typing import Annotated

import anyio
import msgspec
from rich.console import Console, Group
from rich.live import Live

from pawl.app import wiring
from pawl.app.cluster import Cluster
from pawl.app.reporting.status import Problems, problems
from pawl.app.reporting.status import status as read_status
from pawl.app.runs.unfinished_run import describe_unfinished_run, has_journal
from pawl.cli import exit_codes, status_tables
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import SWITCH, ConfigFile, Format, Output
from pawl.cli.tabular import document
from pawl.core.model.facts.cluster import ClusterState
from pawl.output import terminal

REFRESH_SECONDS = 2.0
PIPE_WIDTH = 200


def status(
    *, output: Output = "table", watch: Annotated[bool, SWITCH] = False, config: ConfigFile = None
) -> int:
    """Show the live version and health of every component, querying each one directly.

    The output starts with the unfinished run of any workstation, and who runs it.
    The exit code is 1 if a component or node has failed or a problem blocks every upgrade, and 3
    if some data could not be read.

    For example:

        pawl status
        pawl status -o json | jq '.members[] | {name, version, leader}'
        pawl status --watch

    Parameters
    ----------
    watch
        Refresh every 2 seconds until you press Ctrl-C.
    """

    async def execute() -> int:
        journal = OptionalJournal()
        async with wiring.open_session(config, fallback=journal) as session:
            if has_journal(session):
                session.journal.runs()  # A fault gives the same warning in every output format.
            code = await (show_continuously if watch else show)(session, output)
        return journal.exit_code(code)

    return anyio.run(execute)


async def show(cluster: Cluster, output: Format) -> int:
    """Print the current cluster state once, and return the exit code."""
    started = time.monotonic()
    state = await read_status(cluster)
    seconds, found = time.monotonic() - started, problems(state, cluster.config)
    if output == "table":
        _print_tables(_console(), await _render(cluster, state, found, seconds))
    else:
        sys.stdout.write(document(state, output))
    return _exit_code(state, found)


def _exit_code(state: ClusterState, found: Problems) -> int:
    if not state.complete:
        return exit_codes.INCOMPLETE
    return exit_codes.FINDINGS if found.is_broken else exit_codes.DONE


async def _render(cluster: Cluster, state: ClusterState, found: Problems, seconds: float) -> Group:
    run = await describe_unfinished_run(cluster, state)
    return Group(*status_tables.render(state, cluster.config, found, seconds, run))


def _console() -> Console:
    """Return a console as wide as the terminal, or wide enough not to wrap names in a pipe."""
    return terminal.console(width=None if sys.stdout.isatty() else PIPE_WIDTH)


def _print_tables(console: Console, tables: Group) -> None:
    """Print the status tables, without trailing spaces if the output is not a terminal."""
    if console.is_terminal:
        console.print(tables, crop=False)
        return
    with console.capture() as drawn:
        console.print(tables, crop=False)
    print("\n".join(line.rstrip() for line in drawn.get().splitlines()))


async def show_continuously(
    cluster: Cluster, output: Format, interval_seconds: float = REFRESH_SECONDS
) -> int:
    """Print the cluster state every `interval_seconds` seconds until Ctrl-C, and return the last
    exit code.

    Tables are redrawn on a terminal and appended otherwise. JSON is printed as one document per
    line, and YAML as a stream of documents.
    """
    code = exit_codes.DONE
    console = _console()
    redraws = output == "table" and console.is_terminal and not console.is_dumb_terminal
    live = Live(console=console, auto_refresh=False, screen=True) if redraws else None
    try:
        with live or nullcontext():
            while True:
                started = time.monotonic()
                state = await read_status(cluster)
                seconds, found = time.monotonic() - started, problems(state, cluster.config)
                code = _exit_code(state, found)
                if output == "table":
                    tables = await _render(cluster, state, found, seconds)
                    if live is not None:
                        live.update(tables, refresh=True)
                    else:
                        _print_tables(console, tables)
                elif output == "json":
                    print(msgspec.json.encode(state).decode())
                else:
                    sys.stdout.write(f"---\n{document(state, 'yaml')}")
                sys.stdout.flush()
                await anyio.sleep(interval_seconds)
    except KeyboardInterrupt, anyio.get_cancelled_exc_class():
        pass
    return code

"""`pawl check watch`: scan periodically, keep a history, and notify owners once per finding."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import anyio
import msgspec
from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.options import ConfigFile
from pawl.cli.tabular import document, print_table
from pawl.core.model.plural import counted

if TYPE_CHECKING:
    from pawl.app.check.watch_loop import Watcher
    from pawl.check.watch.state import WatchState
    from pawl.check.watch.tracked_finding import RoundResult
    from pawl.core.model.notification import Notification

Output = Literal["text", "json"]


def watch(
    *,
    to: Annotated[
        str, Parameter(help="Target minor version (default: watch.to, or the next minor version).")
    ] = "",
    once: Annotated[bool, Parameter(help="Run one scan, then exit.", negative=())] = False,
    dry_run: Annotated[
        bool, Parameter(help="Print the notifications instead of sending them.", negative=())
    ] = False,
    show: Annotated[
        bool,
        Parameter(help="Show the open findings from the history without scanning.", negative=()),
    ] = False,
    output: Annotated[
        Output, Parameter(name=["--output", "-o"], help="Output format for --show and --dry-run.")
    ] = "text",
    config: ConfigFile = None,
) -> int:
    """Scan the cluster periodically, serve metrics, and notify owners once per new finding.

    Configure the schedule, the deadline and the notifiers under `watch` in pawl.yaml. SIGTERM and
    Ctrl-C shut down gracefully: a running scan is canceled, but notifications in progress are sent.

    Exit codes: 0 success. With --once: 1 warnings, 2 blockers, 3 a source could not be read or a
    notification could not be sent.

    For example:

        pawl check watch
        pawl check watch --once --to 1.37
        pawl check watch --once --dry-run
        pawl check watch --show -o json
    """
    if show:
        return show_history(_history_path(config), output)
    return anyio.run(_watch, config, to, once, dry_run, output)


async def _watch(config: Path | None, to: str, once: bool, dry_run: bool, output: Output) -> int:
    from pawl import __version__
    from pawl.app.check.watch import build_watcher
    from pawl.app.wiring import open_session
    from pawl.check.adapters.metrics import MetricsServer
    from pawl.check.adapters.notify import build_notifiers
    from pawl.check.adapters.sqlite_history import SqliteHistory
    from pawl.check.watch.metrics import exposition
    from pawl.core.adapters.store import FileLock

    async with open_session(config) as session:
        settings = session.config.watch
        configured_notifiers = build_notifiers(settings.notifiers, agent=f"pawl/{__version__}")
        with (
            FileLock(session.state_dir / "watch.lock"),
            closing(SqliteHistory(session.state_dir / "watch.db")) as history,
        ):
            loop = build_watcher(
                session,
                to,
                history=_ReadOnlyHistory(history) if dry_run else history,
                notifiers={n: _PrintingNotifier(n, output) for n in configured_notifiers}
                if dry_run
                else configured_notifiers,
                log=_log,
            )
            if once:
                return _exit_code(await loop.run_round(), loop)
            server = MetricsServer(
                settings.listen or "127.0.0.1:0",
                lambda: exposition(
                    loop.state,
                    version=__version__,
                    cluster=session.config.cluster,
                    deadline=settings.deadline,
                ),
            )
            if settings.listen:
                await server.open()
                _log(f"metrics at http://{server.address}/metrics")
            try:
                return await _run_until_signal(lambda stop: loop.run(settings.interval, stop))
            finally:
                await server.aclose()


async def _run_until_signal(run: Callable[[anyio.Event], Awaitable[None]]) -> int:
    """Run the watch loop until a signal arrives. Return exit code 0 for SIGTERM, 130 for Ctrl-C."""
    stop = anyio.Event()
    code = 0

    async def listen(*, task_status: anyio.abc.TaskStatus[None]) -> None:
        nonlocal code
        with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            task_status.started()
            async for received in signals:
                if stop.is_set():
                    continue
                code = exit_codes.INTERRUPTED if received is signal.SIGINT else 0
                _log(f"{received.name}: stopping")
                stop.set()

    async with anyio.create_task_group() as group:
        await group.start(listen)
        await run(stop)
        group.cancel_scope.cancel()
    return code


def _exit_code(result: RoundResult | None, watcher: Watcher) -> int:
    from pawl.core.model.findings import Severity

    if result is None:
        return exit_codes.INCOMPLETE
    severities = {o.finding.severity for o in watcher.state.open.values()}
    if Severity.BLOCKER in severities:
        return exit_codes.REFUSED
    if result.unread or watcher.pending_notifications(result.target):
        return exit_codes.INCOMPLETE
    return exit_codes.FINDINGS if severities else exit_codes.DONE


def _log(line: str) -> None:
    stamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    print(f"{stamp} {line}", file=sys.stderr, flush=True)


class _ReadOnlyHistory:
    """A wrapper around the history of `pawl check watch` that discards all writes, for
    --dry-run."""

    def __init__(self, history: object) -> None:
        self.events = history.events  # type: ignore[attr-defined]

    def append(self, events: object) -> None:
        return


class _PrintingNotifier:
    """Prints notifications instead of sending them, for --dry-run."""

    def __init__(self, name: str, output: Output) -> None:
        self.name, self._output = name, output

    async def send(self, notification: Notification) -> None:
        if self._output == "json":
            print(msgspec.json.encode(notification).decode())
        else:
            print(f"To: {notification.route}\nSubject: {notification.subject}\n")
            print(notification.text)


def _history_path(config: Path | None) -> Path:
    from pawl.core.adapters.config import find_config, load_config

    return Path(load_config(find_config(config), offline=True).state) / "watch.db"


def show_history(file: Path, output: Output) -> int:
    """Print the open findings in the watch history. The history file does not have to exist."""
    from pawl.check.adapters.sqlite_history import SqliteHistory
    from pawl.check.watch.state import replay_history

    if not file.exists():
        if output == "json":
            print("[]")
        print("no history yet: `pawl check watch` has not run for this cluster", file=sys.stderr)
        return 0
    with closing(SqliteHistory(file)) as history:
        state = replay_history(history.events())
    if output == "json":
        rows = [
            {
                **msgspec.to_builtins(o.finding),
                "since": _format_time(o.since),
                "notified": sorted(o.notified_routes),
            }
            for o in state.open.values()
        ]
        print(document(rows, "json"), end="")
    else:
        _print_table(state)
    return 0


def _print_table(state: WatchState) -> None:
    headers = ("severity", "code", "subject", "owner", "since", "notified")
    print_table(
        [
            [str(o.finding.severity), o.finding.code, o.finding.subject,
             o.finding.owner or "?", _format_time(o.since),
             ", ".join(sorted(o.notified_routes)) or "-"]
            for o in state.open.values()
        ],
        headers,
    )  # fmt: skip
    if state.last:
        unread = (
            f", {counted(len(state.last.unread), 'source')} not read" if state.last.unread else ""
        )
        print(f"last scan {_format_time(state.last.at)}: Kubernetes {state.last.server}{unread}")


def _format_time(at: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M", time.gmtime(at))

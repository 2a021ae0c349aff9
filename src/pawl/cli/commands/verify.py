"""`pawl verify`: evaluate the metric checks now, or backtest them on past data."""

import math
import sys
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import App, Parameter

from pawl.app import wiring
from pawl.app.reporting.verify import evaluate_now, run_backtest
from pawl.app.session.complete import Session
from pawl.cli import exit_codes, tabular
from pawl.cli.command_list import add_subcommands
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import ConfigFile, Format, Output
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted
from pawl.core.model.verification import (
    BacktestResult,
    BacktestWindow,
    MetricEvaluation,
    MetricResult,
)
from pawl.core.verify.analysis import charts, replay
from pawl.core.verify.analysis.checks import MetricCheck, format_value
from pawl.core.verify.analysis.pack import worst
from pawl.core.verify.analysis.replay import MAX_FALSE_ALARM_RATE
from pawl.core.verify.analysis.results import WORST_FIRST
from pawl.core.verify.checks.collector import MetricsCollector

app = App(
    name="verify",
    help=(
        "Check from metrics whether upgraded nodes serve users as well as old nodes do.\n\n"
        "Queries the Prometheus-compatible server set in `metrics` in pawl.yaml, and changes "
        "nothing. Pods on new nodes are compared with pods on old nodes over the same period, or "
        "with the same hour in earlier weeks. Limits and alerting rules are evaluated directly.\n\n"
        "Exit codes: 0 pass, 1 fail, 3 inconclusive or some data could not be read.\n\n"
        "For example:\n\n"
        "    pawl verify                   # evaluate now, with a sparkline per check\n"
        "    pawl verify --check http-latency -o json\n"
        "    pawl verify --new worker-1 --minutes 20\n"
        "    pawl verify --backtest        # false alarms over the last week\n"
        "    pawl verify checks            # the active checks and their thresholds\n"
        "    pawl verify pack shop.yaml --phase after"
    ),
)
add_subcommands(app)

EXIT_CODE_BY_VERDICT = {
    "pass": exit_codes.DONE,
    "fail": exit_codes.FINDINGS,
    "inconclusive": exit_codes.INCOMPLETE,
}


@app.default
async def verify(
    *,
    backtest: Annotated[
        bool, Parameter(negative=(), help="Backtest the checks on past data instead.")
    ] = False,
    windows: Annotated[int, Parameter(help="The number of past time windows to backtest.")] = 40,
    days: Annotated[float, Parameter(help="The number of past days to backtest.")] = 7.0,
    new: Annotated[
        tuple[str, ...],
        Parameter(
            help=(
                "Nodes to treat as upgraded. Defaults to the nodes that run the plan's target "
                "version, or else the newest version."
            ),
            consume_multiple=True,
            negative=(),
        ),
    ] = (),
    minutes: Annotated[
        float | None,
        Parameter(
            help=(
                "Minutes of metrics to evaluate. Defaults to the time since the run upgraded its "
                "first node, or else 30."
            )
        ),
    ] = None,
    check: Annotated[
        tuple[str, ...],
        Parameter(help="Run only these checks.", consume_multiple=True, negative=()),
    ] = (),
    all_: Annotated[
        bool, Parameter(name="--all", negative=(), help="Also list checks that have no data.")
    ] = False,
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """Evaluate the metric checks now, or backtest them with --backtest."""
    errors = [
        f"{name} {value:g}: must be greater than 0"
        for name, value in (("--windows", windows), ("--days", days), ("--minutes", minutes))
        if value is not None and not 0 < value < math.inf
    ]
    if errors:
        raise ConfigError("pawl verify", errors)
    journal = OptionalJournal()
    async with wiring.open_session(config, fallback=journal) as session:
        measurer = session.measuring.require_collector(check)
        if backtest:
            return await _backtest(session, measurer, journal, windows, days, output)
        evaluation = await evaluate_now(session, measurer, new, minutes)
    if output == "table":
        _print(evaluation, everything=all_)
    else:
        sys.stdout.write(tabular.document(evaluation, output))
    return journal.exit_code(EXIT_CODE_BY_VERDICT[evaluation.verdict])


def _print(evaluation: MetricEvaluation, *, everything: bool) -> None:
    listed = [r for r in evaluation.results if everything or r.verdict != "absent" or r.required]
    listed.sort(
        key=lambda r: (WORST_FIRST.index(r.verdict), r.preexisting is False, r.check, r.group)
    )
    rows = [_row(r) for r in listed]
    if rows:
        tabular.print_table(
            rows, ("check", "target", "new", "control", "change", "q", "", "verdict")
        )
        print()
    for result in listed:
        if result.verdict in ("fail", "inconclusive") or result.preexisting:
            print(f"{result.verdict}: {result.why}")
    for error in evaluation.errors:
        print(f"could not read: {error}")
    absent = sum(r.verdict == "absent" for r in evaluation.results)
    note = f" {absent} checks and rules have no data (--all lists them)." if absent else ""
    span = format_duration(evaluation.at - evaluation.since)
    print(f"{evaluation.verdict} over the last {span}: {evaluation.why}{note}")


def _row(result: MetricResult) -> tuple[str, ...]:
    def value(given: float | None) -> str:
        return "" if given is None else format_value(given, result.unit)

    control = value(result.control)
    if result.limit is not None:
        control = f"limit {format_value(result.limit, result.unit)}"
    change = "" if result.change is None or result.limit is not None else f"{result.change:+.0%}"
    where = f"{result.group} on {result.subject}" if result.subject else result.group
    return (
        result.check,
        where,
        value(result.treatment),
        control,
        change,
        "" if result.q is None else f"{result.q:.2g}",
        charts.text(result),
        "known" if result.preexisting else result.verdict,
    )


# -- backtest ----------------------------------------------------------------------------------


async def _backtest(
    session: Session,
    measurer: MetricsCollector,
    journal: OptionalJournal,
    windows: int,
    days: float,
    output: Format,
) -> int:
    def on_window(window: BacktestWindow) -> None:
        if output == "table" and sys.stderr.isatty():
            print(f"  {window.outcome:<12} {window.comparisons} comparisons", file=sys.stderr)

    history = await run_backtest(session, measurer, windows=windows, days=days, on_window=on_window)
    if output == "table":
        _print_history(history)
    else:
        sys.stdout.write(tabular.document(history, output))
    if history.rate is None or history.errors:
        return exit_codes.INCOMPLETE
    is_too_noisy = history.rate > MAX_FALSE_ALARM_RATE
    return journal.exit_code(exit_codes.FINDINGS if is_too_noisy else exit_codes.DONE)


def _print_history(history: BacktestResult) -> None:
    for window in history.windows:
        if window.outcome == "fail":
            print(
                f"false alarm with {', '.join(window.treated_as_new)} treated as new: {window.why}"
            )
    for error in history.errors:
        print(f"could not read: {error}")
    inconclusive = len(history.windows) - history.conclusive_windows
    if inconclusive:
        why = next(w.why for w in history.windows if w.outcome == "inconclusive")
        print(f"{counted(inconclusive, 'window')} could not be evaluated, for example: {why}")
    for gate, times in history.by_gate.items():
        print(f"  {gate}: {counted(times, 'false alarm')}")
    if history.rate is None:
        print(f"None of the {len(history.windows)} past windows could be evaluated.")
        return
    bound = 1 - 0.05 ** (1 / history.conclusive_windows) if not history.alarms else None
    confidence = f" (the true rate is below {bound:.1%}, with 95 % confidence)" if bound else ""
    print(
        f"False alarms: {history.alarms} of {history.conclusive_windows} past windows of "
        f"{replay.WINDOW_SECONDS / 60:.0f} min, {history.rate:.1%}{confidence}."
    )


# -- configured checks -------------------------------------------------------------------------


@app.command(name="checks")
async def list_checks(*, output: Output = "table", config: ConfigFile = None) -> int:
    """List the active metric checks, both built-in and custom, with this cluster's thresholds.

    For example:

        pawl verify checks
        pawl verify checks -o json
    """
    async with wiring.open_session(config, offline=True) as session:
        checks = session.measuring.gates
        rules = session.measuring.rules
    rows = [
        {
            "check": g.name,
            "kind": g.kind,
            "by": g.by,
            "allowed": _format_threshold(g),
            "query": " ".join(g.query.split()),
            "description": g.why,
        }
        for g in checks
    ]
    rows += [
        {
            "check": f"rule {r.name}",
            "kind": "rule",
            "by": "cluster",
            "allowed": "not firing twice",
            "query": " ".join(r.expr.split()),
            "description": r.summary,
        }
        for r in rules
    ]
    columns = ("check", "kind", "by", "allowed", "query")
    if output == "table":
        tabular.print_table([[row[c] for c in columns] for row in rows], columns)
    else:
        sys.stdout.write(tabular.document(rows, output))
    return 0


@app.command
async def pack(
    file: Annotated[Path, Parameter(help="The verification pack file.")],
    /,
    *,
    phase: Annotated[
        Literal["before", "during", "after"], Parameter(help="The phase whose checks to run.")
    ] = "before",
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """Run the checks of a verification pack once.

    Exit codes: 0 all passed, 1 a check failed, 3 a check could not run or the phase has no checks.

    For example:

        pawl verify pack shop.yaml --phase after
    """
    async with wiring.open_session(config) as session:
        outcomes = await session.load_pack_runner(file).make(phase)
    if output == "table":
        rows = [(o.check, o.verdict, format_duration(o.seconds), o.why) for o in outcomes]
        tabular.print_table(rows, ("check", "verdict", "duration", "details"))
        for o in outcomes:
            if o.verdict != "pass" and o.output:
                print(f"-- the last output of {o.check}:\n{o.output}")
    else:
        sys.stdout.write(tabular.document(outcomes, output))
    return {"pass": 0, "fail": 1, "error": 3, "none": 3}[worst(outcomes)]


def _format_threshold(check: MetricCheck) -> str:
    if check.kind == "limit":
        sign = "≥" if check.direction == "down" else "≤"
        return f"{sign} {format_value(check.limit, check.unit)}"
    if check.kind == "trend":
        return f"+{check.ratio - 1:.0%} an hour"
    up = f"×{check.ratio:g}" if check.direction != "down" else ""
    down = f"×{check.ratio_down:g}" if check.direction != "up" else ""
    return " to ".join(p for p in (down, up) if p)

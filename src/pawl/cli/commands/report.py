"""`pawl report`: report on a run and its user impact."""

from pathlib import Path
from typing import Annotated, Literal

from pawl.app import wiring
from pawl.app.reporting.report import report_on
from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, SWITCH, ConfigFile
from pawl.cli.tabular import document
from pawl.core.adapters.files import write_atomic
from pawl.core.report import html, markdown
from pawl.core.report.report import Report
from pawl.output.markdown import print_markdown


async def report(
    run: str = "",
    /,
    *,
    output: Annotated[Literal["md", "json", "yaml", "html", "svg"], OUTPUT] = "md",
    summary: Annotated[bool, SWITCH] = False,
    out: Path | None = None,
    config: ConfigFile = None,
) -> int:
    """Report on a run: its steps, versions, user impact and reverted temporary changes.

    The exit code is that of the run (see `pawl run`), or 3 if the run is in progress or was
    interrupted. A gap in the prober's measurements does not change the exit code.

    For example:

        pawl report                      # the latest run, as Markdown
        pawl report --summary            # one screen
        pawl report 20261124-002530-4f2a91 -o json
        pawl report -o svg > run.svg     # only the timeline, for a pull request
        pawl report --out report/        # report.md, .json, .html and .svg

    Parameters
    ----------
    run
        The ID of the run (see `pawl runs`). Defaults to the latest run.
    summary
        In the Markdown output, show only the result, outages, incidents and follow-up tasks.
    out
        Write report.md, .json, .html and .svg to this directory instead of printing the report.
    """
    async with wiring.open_session(config, offline=True) as session:
        run_report = report_on(session, run)
    if out is None and output == "yaml":
        print(document(run_report, "yaml"), end="")
    elif out is None and output == "md":
        print_markdown(markdown.render(run_report, summary=summary))
    elif out is None:
        print(_render_all(run_report)[output], end="")
    else:
        write_report(run_report, out)
        print(run_report.verdict.text())
        print(f"Report: {out / 'report.html'} (also .md, .json and .svg)")
    return exit_codes.BY_RESULT[run_report.verdict.result]


def print_summary(run_report: Report, *, verdict: bool = True) -> None:
    """Print the summary of a report, and the command that shows the full report."""
    print()
    print_markdown(markdown.render(run_report, summary=True, verdict=verdict))
    print(f"\nFull report: pawl report {run_report.run}")


def write_report(run_report: Report, out: Path) -> None:
    """Write the report to a directory in every format, readable only by the current user."""
    out.mkdir(parents=True, exist_ok=True, mode=0o700)
    for kind, text in _render_all(run_report).items():
        write_atomic(out / f"report.{kind}", text.encode())


def _render_all(run_report: Report) -> dict[str, str]:
    return {
        "md": markdown.render(run_report),
        "json": document(run_report, "json"),
        "html": html.render(run_report),
        "svg": html.svg(run_report),
    }

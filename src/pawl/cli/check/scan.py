"""`pawl check scan`: find upgrade incompatibilities in a live cluster, with graded evidence."""

import sys
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter
lazy import anyio

from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, Context, Corrections, Kubeconfig, Waivers
from pawl.cli.tabular import document
from pawl.core.model.errors import ConfigError
from pawl.core.model.pawl_version import __version__
lazy from pawl.app.check.api_only import open_cluster
lazy from pawl.app.check.notify import scan_and_notify
lazy from pawl.app.check.release_data import load_release_data
lazy from pawl.app.check.scanning import scan_live
lazy from pawl.app.wiring import open_session
lazy from pawl.check.adapters.notify import build_notifiers
lazy from pawl.check.lint import render
lazy from pawl.check.lint.finding import Report
lazy from pawl.check.ports.scan import AuditLogs
lazy from pawl.check.scan.rules import RULES
lazy from pawl.core.model.findings import Code
lazy from pawl.core.model.notification import Notification
lazy from pawl.core.release_data.queries import require_known_minor

Output = Literal["text", "json", "sarif", "junit", "markdown"]


def scan(
    *,
    to: Annotated[
        str,
        Parameter(
            name=["--to", "--kube-version"],
            help="Target minor version, such as 1.37 (default: the cluster's next minor version).",
        ),
    ] = "",
    config: Annotated[
        Path | None,
        Parameter(
            name=["--config", "-c"],
            help="Path to pawl.yaml ($PAWL_CONFIG). Enables scanning hosts and their audit logs.",
        ),
    ] = None,
    kubeconfig: Kubeconfig = None,
    context: Context = "",
    audit_log: Annotated[
        tuple[Path, ...],
        Parameter(help="Local audit log file to read, plain or .gz; repeatable.", negative=()),
    ] = (),
    audit_days: Annotated[
        float,
        Parameter(help="Number of days of audit logs to read. Older calls are graded as stale."),
    ] = 7.0,
    output: Annotated[Output, OUTPUT] = "text",
    waivers: Waivers = None,
    corrections: Corrections = (),
    notify: Annotated[
        bool,
        Parameter(
            help="Send each owner their findings, including those of `pawl check inventory`.",
            negative=(),
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        Parameter(
            help="Print the notifications to standard error without sending them.", negative=()
        ),
    ] = False,
) -> int:
    """Scan a live cluster for incompatibilities with a Kubernetes minor version (read-only).

    Each finding has an evidence grade: proven (an audit record, a Helm manifest or a live object),
    likely (a field manager last wrote the object with that API version) or stale (possibly
    outdated). Proven and likely findings can block an upgrade; stale findings never do.

    Exit codes: 0 no findings, 1 warnings, 2 blockers, 3 a source could not be read, 4 an error or
    an undelivered notification.

    For example:

        pawl check scan --to 1.37
        pawl check scan --to 1.37 --context prod
        pawl check scan --notify --dry-run
        pawl check scan --to 1.37 --kubeconfig ~/.kube/config -o markdown
        pawl check scan --audit-log audit.log --audit-log old.log.gz
    """
    if notify and (kubeconfig or context):
        raise ConfigError("--notify", ["needs the notifiers in pawl.yaml; use --config"])
    if dry_run and not notify:
        raise ConfigError("--dry-run", ["requires --notify; a scan never changes the cluster"])
    release_data = load_release_data(corrections)
    logs = AuditLogs(files=audit_log, days=audit_days)
    if to:  # validate the target before reading the cluster
        require_known_minor(release_data, to, or_newer=True)

    async def run() -> Report:
        async with open_cluster(config, kubeconfig, context) as cluster:
            return await scan_live(cluster, to, corrections=corrections, waivers=waivers, logs=logs)

    async def run_and_notify() -> tuple[Report, list[str]]:
        async with open_session(config) as session:
            configured = session.config.notifiers
            if not configured:
                problem = "--notify needs a `notifiers` section; see docs/how-to/notifications.md"
                raise ConfigError(str(session.path), [problem])
            notifiers = (
                {n.name: _PrintingNotifier(n.name) for n in configured}
                if dry_run
                else build_notifiers(configured, agent=f"pawl/{__version__}")
            )
            return await scan_and_notify(
                session, notifiers, to, corrections=corrections, waivers=waivers, logs=logs
            )

    report, errors = anyio.run(run_and_notify) if notify else (anyio.run(run), [])
    sys.stdout.write(render_report(report, output))
    for error in errors:
        print(f"pawl: {error}", file=sys.stderr)
    return exit_codes.ERROR if errors else report.exit_code


class _PrintingNotifier:
    """Prints notifications instead of sending them, for --dry-run."""

    def __init__(self, name: str) -> None:
        self.name = name

    async def send(self, notification: Notification) -> None:
        header = f"To: {notification.route}\nSubject: {notification.subject}"
        print(f"{header}\n\n{notification.text}", file=sys.stderr)


def render_report(report: Report, output: Output) -> str:
    """Render the scan report in the requested format."""
    if output == "sarif":
        reported = {found.code for found in report.findings}
        titles = {str(code): code.text.title for code in Code if code in reported}
        return render.sarif(report, __version__, RULES | titles)
    return document(report, "json") if output == "json" else render.FORMATS[output](report)

"""The table of all commands, with the group, import path and one-line help of each."""

from __future__ import annotations

COMMANDS: tuple[tuple[str, str, str, str], ...] = (
    # group, name, module and function, one line of help; in the order of use
    ("Start", "demo", "demo:demo", "Watch an upgrade of a simulated cluster. Needs no root."),
    ("Start", "init", "init:init", "Generate a pawl.yaml by inspecting a cluster."),
    ("Start", "status", "status:status", "Show the live version and health of every component."),
    ("Start", "upgrade", "upgrade:upgrade", "Plan, confirm, run and report in one command."),
    ("Upgrade", "plan", "plan:plan", "Create an upgrade plan with its risks and rollback paths."),
    ("Upgrade", "workloads", "workloads:workloads", "Show how and when each pod will be moved."),
    ("Upgrade", "rehearse", "rehearse:rehearse", "Try a plan on a copy of the cluster's data."),
    ("Upgrade", "waive", "waive:waive", "Accept a blocker, with an owner and a reason."),
    ("Upgrade", "approve", "run:approve", "Approve a plan or a point of no return, by digest."),
    ("Upgrade", "run", "run:run", "Run an approved plan, or continue an unfinished run."),
    ("Upgrade", "pause", "run:pause", "Pause a run at its next safe point."),
    ("Upgrade", "resume", "run:resume", "Resume a paused run, or retry a failed step."),
    ("Upgrade", "abort", "run:abort", "Abort a run and revert its temporary changes."),
    ("Upgrade", "rollback", "rollback:rollback", "Show or run the nearest available rollback."),
    ("Upgrade", "runs", "run:runs", "List runs and their status."),
    ("Upgrade", "report", "report:report", "Report on a run as Markdown, JSON or HTML."),
    ("Upgrade", "serve", "serve:serve", "Serve the web UI for live status and plan approvals."),
    ("Check", "versions", "versions:versions", "Show support dates and upgrade targets."),
    ("Check", "changelog", "changelog:changelog", "Check the urgent release notes."),
    ("Check", "lint", "lint:lint", "Find removed APIs in manifests."),
    ("Check", "scan", "scan:scan", "Find what an upgrade will break in a live cluster."),
    ("Check", "inventory", "inventory:inventory", "List add-ons, charts and API clients."),
    ("Check", "watch", "watch:watch", "Scan on a schedule and notify owners of findings."),
    ("Check", "knowledge", "knowledge:app", "Show the release data that the checks use."),
    ("Automate", "fleet", "fleet:app", "Upgrade many clusters in waves."),
    ("Automate", "gitops", "gitops:app", "Upgrade by pull request: plan, apply, promote, revert."),
    ("Measure", "probe", "probe:app", "Measure availability with synthetic requests."),
    ("Measure", "verify", "verify:app", "Compare the metrics of upgraded nodes and old nodes."),
    ("Measure", "watch-upgrade", "watch_upgrade:watch_upgrade", "Measure another tool's upgrade."),
    ("Maintain", "maintain", "maintain:maintain", "Plan reboots, hooks and other maintenance."),
    ("Maintain", "etcd", "etcd:app", "Save an etcd snapshot, or restore one on every member."),
    ("Maintain", "config", "config:app", "Check pawl.yaml, or print its schema."),
    ("Maintain", "artifact", "artifact:app", "Fetch, list and prune verified binaries."),
    ("Maintain", "data", "data:app", "Show or update the release data."),
    ("Maintain", "support-bundle", "support_bundle:support_bundle", "Archive logs for debugging."),
    ("Other", "completion", "completion:completion", "Print a shell completion script."),
    ("Other", "version", "about:version", "Print the version of pawl."),
    ("Other", "help", "about:show_help", "Show the options and examples of a command."),
)

GROUPS = {
    "Start": "cli.commands",
    "Upgrade": "cli.commands",
    "Check": "cli.check",
    "Automate": "cli.commands",
    "Measure": "cli.commands",
    "Maintain": "cli.commands",
    "Other": "cli.commands",
}
"""Maps each command group to the subpackage of `pawl` that defines its commands."""

INTRO = (
    "Upgrade self-hosted Kubernetes clusters, one verified step at a time.",
    "Try `pawl demo`. On your cluster: `pawl init`, then `pawl upgrade --to 1.37`.",
)
NOTES = (
    "Run `pawl help COMMAND` for options and examples. Every command accepts -v, which logs "
    "changes to standard error, and -vv, which also logs reads. Set NO_COLOR to disable colors.",
    "Exit codes: 0 success, 1 findings or a missing approval, 2 refused or blocked, 3 some data "
    "could not be read, 4 error, 75 another pawl process is running, 130 stopped safely by a "
    "signal.",
)
MAX_WIDTH = 100


def print_overview() -> None:
    """Print the text of `pawl --help`, wrapped to the width of the terminal."""
    import shutil
    import textwrap

    width = min(shutil.get_terminal_size().columns, MAX_WIDTH)

    def paragraphs(texts: tuple[str, ...]) -> list[str]:
        return [textwrap.fill(text, width, break_on_hyphens=False) for text in texts]

    name_width = max(len(name) for _, name, _, _ in COMMANDS) + 4
    sections = []
    for group in GROUPS:
        lines = [f"{group}:"]
        for _, name, _, summary in (c for c in COMMANDS if c[0] == group):
            lines += textwrap.wrap(
                summary,
                width,
                initial_indent=f"  {name}".ljust(name_width),
                subsequent_indent=" " * name_width,
            )
        sections.append("\n".join(lines))
    print("\n\n".join(["Usage: pawl COMMAND", *paragraphs(INTRO), *sections, *paragraphs(NOTES)]))

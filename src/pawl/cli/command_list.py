"""The table of all commands, with the group, import path and one-line help of each."""

from __future__ import annotations

from pawl import __version__

COMMANDS: tuple[tuple[str, str, str, str], ...] = (
    # group, name, module and function, one line of help
    ("Upgrade", "status", "status:status", "Show the live version and health of every component."),
    ("Upgrade", "plan", "plan:plan", "Create an upgrade plan with its risks and rollback paths."),
    ("Upgrade", "waive", "waive:waive", "Accept a blocker, with an owner and a reason."),
    ("Upgrade", "workloads", "workloads:workloads", "Show how and when each pod will be moved."),
    ("Upgrade", "approve", "run:approve", "Approve a plan or a point of no return, by digest."),
    ("Upgrade", "run", "run:run", "Run an approved plan, or continue an unfinished run."),
    ("Upgrade", "pause", "run:pause", "Pause a run at its next safe point."),
    ("Upgrade", "resume", "run:resume", "Resume a paused run, or retry a failed step."),
    ("Upgrade", "abort", "run:abort", "Abort a run and revert its temporary changes."),
    ("Upgrade", "rollback", "rollback:rollback", "Show or run the nearest available rollback."),
    ("Upgrade", "etcd", "etcd:app", "Save an etcd snapshot, or restore one on every member."),
    ("Upgrade", "runs", "run:runs", "List runs and their status."),
    ("Upgrade", "fleet", "fleet:app", "Upgrade many clusters in waves."),
    ("Upgrade", "serve", "serve:serve", "Serve the web UI for live status and plan approvals."),
    ("Upgrade", "report", "report:report", "Report on a run as Markdown, JSON or HTML."),
    ("Upgrade", "watch-upgrade", "watch_upgrade:watch_upgrade", "Measure another tool's upgrade."),
    ("Upgrade", "support-bundle", "support_bundle:support_bundle", "Archive logs for debugging."),
    ("Upgrade", "verify", "verify:app", "Compare the metrics of upgraded nodes and old nodes."),
    ("Upgrade", "gitops", "gitops:app", "Upgrade by pull request: plan, apply, promote, revert."),
    ("Upgrade", "probe", "probe:app", "Measure availability with synthetic requests."),
    ("Compatibility", "versions", "versions:versions", "Show support dates and upgrade targets."),
    ("Compatibility", "changelog", "changelog:changelog", "Check the urgent release notes."),
    ("Compatibility", "lint", "lint:lint", "Find removed APIs in manifests."),
    ("Compatibility", "scan", "scan:scan", "Find what an upgrade will break in a live cluster."),
    ("Compatibility", "inventory", "inventory:inventory", "List add-ons, charts and API clients."),
    ("Compatibility", "watch", "watch:watch", "Scan on a schedule and notify owners of findings."),
    ("Compatibility", "knowledge", "knowledge:app", "Show the release data that the checks use."),
    ("Set up", "init", "init:init", "Generate a pawl.yaml by inspecting a cluster."),
    ("Set up", "config", "config:app", "Check pawl.yaml, or print its schema."),
    ("Set up", "terraform", "terraform:app", "Check that a Terraform module is safe to upgrade."),
    ("Set up", "artifact", "artifact:app", "Fetch, list and prune verified binaries."),
    ("Set up", "data", "data:app", "Show or update the release data."),
    ("Set up", "completion", "completion:completion", "Print a shell completion script."),
)

GROUPS = {
    "Upgrade": "cli.commands",
    "Compatibility": "cli.check",
    "Set up": "cli.commands",
}
"""Maps each command group to the subpackage of `pawl` that defines its commands."""

INTRO = (
    "Upgrade self-hosted Kubernetes clusters on VMs, one checked step at a time.",
    "A typical upgrade: `pawl init`, `pawl status`, `pawl plan --to 1.37`, `pawl approve`, "
    "`pawl run`, `pawl report`.",
    "Exit codes: 0 success, 1 findings or a missing approval, 2 refused or blocked, 3 some data "
    "could not be read, 4 error, 75 another pawl process is running, 130 stopped safely by a "
    "signal. Run `pawl COMMAND --help` for examples.",
    "Every command accepts -v, which logs changes to standard error, and -vv, which also logs "
    "reads.",
)


def overview(width: int) -> str:
    """Return the text of `pawl --help`, wrapped at `width` columns."""
    import textwrap

    lines = ["Usage: pawl COMMAND", ""]
    for paragraph in INTRO:
        lines += [*textwrap.wrap(paragraph, width, break_on_hyphens=False), ""]
    name_width = max(len(name) for _, name, _, _ in COMMANDS) + 4
    for group in GROUPS:
        lines.append(f"{group}:")
        for _, name, _, summary in (c for c in COMMANDS if c[0] == group):
            lines += textwrap.wrap(
                summary,
                width,
                initial_indent=f"  {name}".ljust(name_width),
                subsequent_indent=" " * name_width,
            )
        lines.append("")
    return "\n".join([*lines, f"pawl {__version__}; --version prints only the version.", ""])

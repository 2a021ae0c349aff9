"""The commands as data: names, groups, where each stands, and one line of help for each."""

from __future__ import annotations

from pawl import __version__

COMMANDS: tuple[tuple[str, str, str, str], ...] = (
    # group, name, module and function, one line of help
    ("Upgrade", "status", "status:status", "Show what runs now, read live from every component."),
    ("Upgrade", "plan", "plan:plan", "Compute a plan: steps, reasons, risks, ways back."),
    ("Upgrade", "waive", "waive:waive", "Accept a blocker, with an owner and a reason."),
    ("Upgrade", "workloads", "workloads:workloads", "Show how each pod leaves its node, and when."),
    ("Upgrade", "approve", "run:approve", "Approve a plan or a point of no return, by digest."),
    ("Upgrade", "run", "run:run", "Run an approved plan, or go on with an unfinished run."),
    ("Upgrade", "pause", "run:pause", "Pause a run at its next safe point."),
    ("Upgrade", "resume", "run:resume", "Lift a pause, or try a failed step again."),
    ("Upgrade", "abort", "run:abort", "End a run and give back what it took."),
    ("Upgrade", "rollback", "rollback:rollback", "Go back by the nearest way that is open."),
    ("Upgrade", "etcd", "etcd:app", "Save an etcd snapshot, or restore one on every member."),
    ("Upgrade", "runs", "run:runs", "List runs and how they stand."),
    ("Upgrade", "fleet", "fleet:app", "Upgrade many clusters in waves."),
    ("Upgrade", "serve", "serve:serve", "Serve a web page: live state, plans to approve."),
    ("Upgrade", "report", "report:report", "Prove what a run did: Markdown, JSON, a page."),
    ("Upgrade", "watch-upgrade", "watch_upgrade:watch_upgrade", "Measure another tool's upgrade."),
    ("Upgrade", "support-bundle", "support_bundle:support_bundle", "Archive logs for debugging."),
    ("Upgrade", "verify", "verify:app", "Judge new nodes by measurements, now or over the past."),
    ("Upgrade", "gitops", "gitops:app", "Upgrade by pull request: plan, apply, promote, revert."),
    ("Upgrade", "probe", "probe:app", "Measure what users notice, by own requests."),
    ("Know before", "versions", "versions:versions", "Show support dates, and what to go to next."),
    ("Know before", "changelog", "changelog:changelog", "List urgent release notes, judged."),
    ("Know before", "lint", "lint:lint", "Find removed APIs in manifests."),
    ("Know before", "scan", "scan:scan", "Find what an upgrade will break in a live cluster."),
    ("Know before", "inventory", "inventory:inventory", "List what depends on the API."),
    ("Know before", "watch", "watch:watch", "Scan on a schedule, tell each owner once."),
    ("Know before", "knowledge", "knowledge:app", "Show the tables behind the checks."),
    ("Set up", "init", "init:init", "Write pawl.yaml from what a cluster tells by itself."),
    ("Set up", "config", "config:app", "Check pawl.yaml, or print its schema."),
    ("Set up", "terraform", "terraform:app", "Find what makes a Terraform module unsafe."),
    ("Set up", "artifact", "artifact:app", "Fetch, list and prune verified binaries."),
    ("Set up", "data", "data:app", "Show or update the release data."),
    ("Set up", "completion", "completion:completion", "Print a shell's completion script."),
    ("Lab", "lab", "lab:app", "Raise a real cluster on this machine, for tests."),
    ("Lab", "demo", "demo:demo", "Raise a lab, upgrade it one minor under load, show the report."),
)

GROUPS = {
    "Upgrade": "cli.commands",
    "Know before": "compat.cli",
    "Set up": "cli.commands",
    "Lab": "cli.commands",
}
"""Group -> the package below `pawl` in which its commands stand."""

INTRO = (
    "Upgrade self-hosted Kubernetes clusters on VMs, one checked step at a time.",
    "The way of an upgrade: `pawl init`, `pawl status`, `pawl plan --to 1.37`, `pawl approve`, "
    "`pawl run`, `pawl report`.",
    "Exit codes: 0 done, 1 findings or an approval that is missing, 2 refused or blockers, 3 "
    "something could not be read, 4 an error, 75 another pawl is at work, 130 stopped safely by a "
    "signal. "
    "`pawl COMMAND --help` has examples.",
    "Every command accepts -v, which logs changes to standard error, and -vv, which also logs "
    "reads.",
)


def overview(width: int) -> str:
    """Return what `pawl --help` prints: every command with its line, folded at `width` letters."""
    import textwrap

    lines = ["Usage: pawl COMMAND", ""]
    for paragraph in INTRO:
        lines += [*textwrap.wrap(paragraph, width, break_on_hyphens=False), ""]
    left = max(len(name) for _, name, _, _ in COMMANDS) + 4
    for group in GROUPS:
        lines.append(f"{group}:")
        for _, name, _, said in (c for c in COMMANDS if c[0] == group):
            lines += textwrap.wrap(
                said, width, initial_indent=f"  {name}".ljust(left), subsequent_indent=" " * left
            )
        lines.append("")
    return "\n".join([*lines, f"pawl {__version__}; --version prints this alone.", ""])

"""The table of all commands, with the group, import path and one-line help of each."""

lazy import shutil
lazy import textwrap

lazy from cyclopts import App

COMMANDS: tuple[tuple[str, str, str, str], ...] = (
    # group, name, module in `pawl.cli` and function, one line of help; in the order of use
    ("Everyday", "demo", "commands.demo:demo", "Watch an upgrade of a simulated cluster."),
    ("Everyday", "init", "commands.init:init", "Generate a pawl.yaml by inspecting a cluster."),
    ("Everyday", "status", "commands.status:status", "Show the unfinished run and cluster health."),
    ("Everyday", "upgrade", "commands.upgrade:upgrade", "Plan, confirm and run an upgrade."),
    (
        "Everyday",
        "maintain",
        "commands.upgrade:maintain",
        "Plan, confirm and run node maintenance.",
    ),
    ("Step by step", "plan", "commands.plan:plan", "Create a plan with its risks and rollbacks."),
    ("Step by step", "approve", "commands.run:approve", "Approve a plan or its finalization."),
    ("Step by step", "run", "commands.run:run", "Run an approved plan, or continue a stopped run."),
    (
        "Step by step",
        "runs",
        "commands.run:runs_app",
        "List, pause or abort runs, or archive logs.",
    ),
    ("Step by step", "rollback", "commands.rollback:rollback", "Return to a previous version."),
    ("Step by step", "report", "commands.report:report", "Report on a run and its user impact."),
    ("Check", "lint", "check.lint:lint", "Find removed APIs in manifests."),
    ("Check", "check", "check.group:app", "Choose a version, scan the cluster or rehearse a plan."),
    ("Check", "verify", "commands.verify:app", "Compare metrics, and measure availability."),
    ("Automate", "serve", "commands.serve:serve", "Serve the web UI for status and approvals."),
    ("Automate", "gitops", "commands.gitops:app", "Upgrade by pull request."),
    ("Administer", "etcd", "commands.etcd:app", "Save or restore an etcd snapshot."),
    ("Administer", "config", "commands.config:app", "Check pawl.yaml, or set up shell completion."),
    ("Administer", "artifact", "commands.artifact:app", "Download and manage binaries."),
)
GROUPS = tuple(dict.fromkeys(group for group, *_ in COMMANDS))

SUBCOMMANDS = {
    "runs": {
        "pause": "commands.run:pause",
        "abort": "commands.run:abort",
        "support-bundle": "commands.support_bundle:support_bundle",
    },
    "check": {
        "versions": "check.versions:versions",
        "changelog": "check.changelog:changelog",
        "scan": "check.scan:scan",
        "inventory": "check.inventory:inventory",
        "workloads": "commands.workloads:workloads",
        "rehearse": "commands.rehearse:rehearse",
        "waive": "commands.waive:waive",
    },
    "verify": {"probe": "commands.probe:app"},
    "config": {"completion": "commands.completion:completion"},
}
"""The import paths of the subcommands that are loaded on demand, by parent command and name."""

INTRO = (
    "Upgrade self-hosted Kubernetes clusters, one verified step at a time.",
    "Try `pawl demo`. On your cluster: `pawl init`, then `pawl upgrade --to 1.37`.",
)
NOTES = (
    "Run `pawl COMMAND --help` for options and examples. Every command accepts -v, which logs "
    "changes to standard error, and -vv, which also logs reads. Set NO_COLOR to disable colors.",
    "Exit codes: 0 success, 1 findings or a missing approval, 2 refused or blocked, 3 some data "
    "could not be read, 4 error, 75 another pawl process is running, 130 stopped safely by a "
    "signal.",
)
MAX_WIDTH = 100


def add_subcommands(parent: App) -> None:
    """Register the entries of `SUBCOMMANDS` that belong to a command."""
    for position, (name, path) in enumerate(SUBCOMMANDS[parent.name[0]].items()):
        parent.command(f"pawl.cli.{path}", name=name, sort_key=position)


def print_overview() -> None:
    """Print the text of `pawl --help`, wrapped to the width of the terminal."""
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

"""`pawl plan`: print an upgrade plan, or every reason why the upgrade is refused."""

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Literal

import anyio
import msgspec
from cyclopts import Parameter

from pawl.cli import exit_codes
from pawl.cli.changes import describe_changes
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import OUTPUT, SWITCH, ConfigFile
from pawl.cli.tabular import document
from pawl.core.adapters.files import write_atomic
from pawl.core.model import similar_findings
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.findings import Trait
from pawl.core.model.operations import HostOperations
from pawl.core.model.plan import Plan, encode
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.planning import overview, render
from pawl.core.planning.kubectl import kubectl_advice
from pawl.output import terminal
from pawl.output.wrapping import print_error, wrap
lazy from pawl.app.operator_commands import record_plan_author
lazy from pawl.app.planning.goal import Goal
lazy from pawl.app.planning.kubectl import installed_kubectl
lazy from pawl.app.planning.operations import observe_operations
lazy from pawl.app.planning.plan import plan as create_plan
lazy from pawl.app.planning.plan import plan_for_state
lazy from pawl.app.planning.runbook import export_runbook
lazy from pawl.app.runs.launch import active_run_notice
lazy from pawl.app.wiring import open_session, run_in_loop
lazy from pawl.cli.facts import load_matching_state
lazy from pawl.cli.goal import parse_goal
lazy from pawl.cli.identity import current_operator
lazy from pawl.core.adapters.config import find_config, load_config
lazy from pawl.core.ports.artifacts import ArtifactProgress
lazy from pawl.output.artifact_progress import ProgressLines
lazy from pawl.output.markdown import print_markdown

Output = Literal["text", "table", "json", "yaml", "markdown"]
Releases = Annotated[
    list[str] | None,
    Parameter(help="Pin a Kubernetes or etcd minor version, as in 1.37=1.37.3.", negative=()),
]
Containerd = Annotated[
    str, Parameter(help="Install this containerd release (2.1.9) while each node is drained.")
]
Hooks = Annotated[
    list[str] | None,
    Parameter(help="Run this hook from pawl.yaml once on each node. Repeatable.", negative=()),
]
Reboot = Annotated[
    RebootPolicy | None,
    Parameter(help="Whether to reboot the hosts. By default, `policy.reboot` applies to drains."),
]
Pool = Annotated[
    str, Parameter(help="Change only this node pool, `control-plane` or (for maintenance) `etcd`.")
]
Nodes = Annotated[
    list[str] | None,
    Parameter(help="Change only these nodes. Repeatable, or comma-separated.", negative=()),
]
ConfirmNodes = Annotated[
    bool, SWITCH, Parameter(help="Change one node at a time, and require an approval for each.")
]
RenewCertificates = Annotated[
    bool, SWITCH, Parameter(help="Renew the control plane certificates that kubeadm manages.")
]
AllowUntested = Annotated[
    bool, SWITCH, Parameter(help="Allow a minor version that pawl has not been tested with.")
]
DefragmentEtcd = Annotated[
    bool, SWITCH, Parameter(help="Defragment the etcd members, one at a time.")
]
Details = Annotated[
    bool, SWITCH, Parameter(help="Also show every finding, step, diff, checksum and host command.")
]


def format_plan(plan: Plan, output: Output, *, details: bool = False) -> str:
    """Return the plan in the requested format. `details` adds the steps to the text format."""
    match output:
        case "json":
            return encode(plan).decode().rstrip()
        case "yaml":
            return document(json.loads(encode(plan)), "yaml").rstrip()
        case "table":
            return "\n".join([*render.summary(plan), "", render.table(plan), ""])
        case _:
            if details:
                return render.text(plan)
            return f"{overview.text(plan)}\n{overview.details_hint(plan)}"


def refusal_code(refused: Refused) -> int:
    """Return the exit code for an upgrade that pawl refused to plan: 3 if it was refused only
    because some data could not be read, and 2 otherwise."""
    is_incomplete = refused.blockers and all(f.has(Trait.UNREAD) for f in refused.blockers)
    return exit_codes.INCOMPLETE if is_incomplete else exit_codes.REFUSED


def _style(line: str) -> str:
    """Return the terminal style of a line: headings bold, blockers red, warnings yellow."""
    bare = line.strip()
    if bare.startswith("blocker"):
        return "red"
    if bare.startswith(("warning", "Finalization", "Point of no return")):
        return "yellow"
    if bare.startswith("Digest"):
        return "dim"
    if line.startswith(("Plan ", "  STAGE ")) or (line[:1].strip() and not line.endswith(".")):
        return "bold"
    return "green" if bare.startswith("rollback ") else ""


def print_plan(plan: Plan, output: Output, *, details: bool = False) -> bool:
    """Print a plan, wrapped and colored on a terminal. Returns whether it changes anything."""
    has_changes, is_text = len(plan.steps) > 1, output in ("text", "table")
    text = format_plan(plan, output, details=details)
    if is_text and not has_changes:
        target = render.describe_target(plan)
        print(f"Nothing to do, the cluster is already at the target: {target}.")
    elif is_text:
        print_text(text, wrapped=output == "text")
    else:
        print(text.rstrip("\n"))
    return has_changes


def print_text(text: str, *, wrapped: bool = True) -> None:
    """Print a plan or a rehearsal. On a terminal, the text is colored and optionally wrapped."""
    if not sys.stdout.isatty():
        print(text.rstrip("\n"))
        return
    console = terminal.console(soft_wrap=True)
    for line in text.splitlines():
        console.print(wrap(line, console.width) if wrapped else line, style=_style(line))


def print_operations(operations: HostOperations) -> None:
    """Print what a plan does on each host. Commands are not wrapped."""
    if lines := render.host_operations(operations):
        print_text("\n".join(lines), wrapped=False)
        print()


async def plan_live(
    given: Path | None,
    goal: Goal,
    journal: OptionalJournal,
    without: Sequence[str] = (),
    by: str = "",
) -> Plan:
    """Create a plan for the live cluster and save it in the journal."""
    async with open_session(given, fallback=journal) as session:
        if run := active_run_notice(session):
            print(run, file=sys.stderr)
        with ProgressLines() as lines:

            def report(progress: ArtifactProgress) -> None:
                if progress.transient:
                    lines(progress)

            new_plan = await create_plan(
                session, goal, without=without, report=report, may_repair=True
            )
        record_plan_author(session, new_plan, by=by or current_operator())
        kubectl = await installed_kubectl(session.config)
        if kubectl and (advice := kubectl_advice(new_plan, kubectl)):
            print(f"Warning: {advice}", file=sys.stderr)
        return new_plan


async def _plan_from_saved_state(given: Path | None, goal: Goal, saved: Path) -> tuple[Plan, str]:
    """Create a review-only plan from a saved cluster state, which needs no credentials."""
    config = load_config(find_config(given), offline=True)
    state = load_matching_state(config, saved)
    new_plan = await plan_for_state(config, state, goal)
    observed_at = time.strftime("%Y-%m-%d %H:%M", time.gmtime(state.taken_at))
    return new_plan, (
        f"This plan is for review only and reflects the cluster as of {observed_at} UTC. To "
        "create a plan that you can run, omit --from-state."
    )


def plan(
    *,
    to: Annotated[
        str, Parameter(help="Target Kubernetes minor version (1.37) or release (1.37.0).")
    ] = "",
    etcd: Annotated[
        str,
        Parameter(
            help="Target etcd minor version (3.6) or release (3.6.14), or `keep`. If kubeadm "
            "manages etcd, the default is the version that kubeadm installs."
        ),
    ] = "",
    only: Annotated[
        list[str] | None,
        Parameter(help="Upgrade only these parts: etcd, control-plane, nodes.", negative=()),
    ] = None,
    pool: Pool = "",
    node: Nodes = None,
    confirm_nodes: ConfirmNodes = False,
    containerd: Containerd = "",
    hook: Hooks = None,
    reboot: Reboot = None,
    renew_certificates: RenewCertificates = False,
    defragment_etcd: DefragmentEtcd = False,
    single_step: Annotated[
        bool,
        Parameter(
            help="Upgrade a canary API server first, instead of using --emulated-version.",
            negative=(),
        ),
    ] = False,
    allow_untested: AllowUntested = False,
    release: Releases = None,
    scan: Annotated[bool, Parameter(help="Scan API objects for removed APIs and fields.")] = True,
    hosts: Annotated[
        bool, Parameter(help="Check the flags and features used on the hosts.")
    ] = True,
    binaries: Annotated[bool, Parameter(help="Test the target binaries on this machine.")] = True,
    changelog: Annotated[bool, Parameter(help="Check the urgent release notes.")] = True,
    inventory: Annotated[
        bool, Parameter(help="Check add-on compatibility with each minor version.")
    ] = True,
    from_state: Annotated[
        Path | None, Parameter(help="Plan offline from the saved output of `pawl status -o json`.")
    ] = None,
    by: Annotated[
        str, Parameter(help="The author's user name in the web UI. Defaults to the current user.")
    ] = "",
    out: Annotated[Path | None, Parameter(help="Also write the plan to this file as JSON.")] = None,
    details: Details = False,
    output: Annotated[Output, OUTPUT] = "text",
    config: ConfigFile = None,
) -> int:
    """Create an upgrade plan, and show its duration, downtime, approvals and findings.

    The cluster is not changed. The plan is saved, and you approve it by its digest with
    `pawl approve`. If the cluster cannot be upgraded safely, pawl lists every reason with its fix
    instead (exit code 2, or 3 if the only reason is that some data could not be read).

    pawl first checks what the upgrade would break by examining the hosts, the API objects, the
    release notes, the add-ons and the new binaries. Options such as --no-scan skip a check, and the
    plan records each skipped check.

    For example:

        pawl plan --to 1.37
        pawl plan --to 1.37 --etcd 3.6 --details        # every step and host command
        pawl plan --to 1.37 --only nodes -o json
        pawl plan --to 1.37 -o markdown > runbook.md    # for a change ticket
        pawl plan --to 1.37 --containerd 2.2.0          # one drain for both
        pawl plan --to 1.37 --hook os-update --reboot if-required
        pawl plan --reboot always --node worker-1       # only maintenance
        pawl plan --etcd 3.5 --only etcd                # an online downgrade
        pawl plan --to 1.37 --only nodes --pool default
        pawl plan --to 1.37 --from-state status.json    # offline, for a review
        pawl plan --to 1.37 --no-scan                   # skips a check
    """
    checks = {
        "scan": scan,
        "hosts": hosts,
        "binaries": binaries,
        "changelog": changelog,
        "inventory": inventory,
    }
    without = [name for name, enabled in checks.items() if not enabled]
    requested = parse_goal(
        to=to,
        etcd=etcd,
        only=only or (),
        pool=pool,
        single_step=single_step,
        allow_untested=allow_untested,
        release=release or (),
        containerd=containerd,
        hook=hook or (),
        reboot=reboot,
        node=node or (),
        confirm_nodes=confirm_nodes,
        renew_certificates=renew_certificates,
        defragment_etcd=defragment_etcd,
    )
    journal = OptionalJournal()
    try:
        if from_state is None:
            new_plan = run_in_loop(plan_live(config, requested, journal, without, by), config)
            next_hint = f"Approve it with: pawl approve {new_plan.digest[:12]}"
            if journal.error:
                next_hint = (
                    "This plan was not saved. To approve it, fix the journal and plan again."
                )
        else:
            new_plan, next_hint = anyio.run(_plan_from_saved_state, config, requested, from_state)
        if out is not None:
            write_atomic(out, encode(new_plan))
    except Refused as refused:
        if output == "markdown":
            return _print_runbook(refused, config, from_state)
        return print_refusal(refused, output, describe_changes(None))
    except OSError as error:
        raise PawlError(f"{out or from_state}: {error.strerror}") from error
    if output == "markdown":
        operations = _operations(config, new_plan, from_state)
        return journal.exit_code(_print_runbook(new_plan, config, from_state, operations))
    if print_plan(new_plan, output, details=details) and output in ("text", "table"):
        if details and output == "text":
            print_operations(_operations(config, new_plan, from_state))
        print(next_hint)
    return journal.exit_code()


def _operations(given: Path | None, plan: Plan, saved: Path | None) -> HostOperations:
    if saved:
        return HostOperations(gap="It needs a plan from the live cluster.")
    return run_in_loop(observe_operations(given, plan), given)


def _print_runbook(
    outcome: Plan | Refused,
    config: Path | None,
    from_state: Path | None,
    operations: HostOperations | None = None,
) -> int:
    """Print a plan or its refusal as Markdown, and return the exit code."""
    export = export_runbook(config, outcome, operations, offline=from_state is not None)
    print_markdown(run_in_loop(export, config))
    return refusal_code(outcome) if isinstance(outcome, Refused) else 0


def print_refusal(refused: Refused, output: Output, changes: str) -> int:
    """Print why no plan could be created and the command's `changes`, and return the exit code."""
    if output in ("json", "yaml"):
        blockers = msgspec.to_builtins(refused.blockers)
        print(json.dumps({"refused": refused.reasons, "blockers": blockers}, indent=2))
    else:
        print(f"Refused. {changes} Reasons:", file=sys.stderr)
        merged = similar_findings.merge_reasons(refused.reasons)
        for reason in merged:
            print_error(f"  - {reason}")
        if len(merged) < len(refused.reasons):
            print("To list every affected object, add -o json.", file=sys.stderr)
    return refusal_code(refused)

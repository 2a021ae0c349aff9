"""`pawl check rehearse`: run a plan's upgrade and rollback on a copy of the cluster's data."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Literal

from pawl.app import wiring
from pawl.app.cluster import Cluster
from pawl.app.rehearsals import rehearse as use_case
from pawl.app.runs.selection import select_plan
from pawl.cli import exit_codes
from pawl.cli.commands.plan import print_text
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import OUTPUT, ConfigFile
from pawl.cli.tabular import document
from pawl.core.decision.rehearsal_policy import control_plane_hops, rehearsal_blocker
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.findings import Severity
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.report.rehearsal import text
from pawl.output.artifact_progress import ProgressLines


async def rehearse(
    plan: str = "",
    /,
    *,
    snapshot: Path | None = None,
    output: Annotated[Literal["text", "json", "yaml"], OUTPUT] = "text",
    config: ConfigFile = None,
) -> int:
    """Run a plan's upgrade and rollback in a sandbox, on a copy of the cluster's own data.

    pawl restores an etcd snapshot on this machine, without its Secrets and without network access.
    It starts the real control plane with the cluster's flags, upgrades it, rolls it back, and
    reports what broke and which workloads were restarted. The cluster is not changed, so Ctrl-C is
    always safe. The result is stored with the plan and is shown at approval. Requires Linux.

    Exit codes: 0 passed, 1 passed with warnings, 2 failed or refused, 3 not rehearsed.

    For example:

        pawl check rehearse                       # the newest plan
        pawl check rehearse 4f2a91c0 -o json
        pawl check rehearse --snapshot backups/shop-manual-etcd-2-4711.db

    Parameters
    ----------
    plan
        A plan digest or a plan file. Defaults to the newest plan.
    snapshot
        An existing etcd snapshot of this cluster. By default, pawl takes a temporary snapshot.
    """
    journal = OptionalJournal()
    async with wiring.open_session(config, fallback=journal) as session:
        selected = select_plan(session.journal, plan)
        result = await rehearse_with_progress(session, selected, snapshot=snapshot)
        if output == "text":
            print_text(text(result))
            print(_next_step(session, selected, result))
        else:
            print(document(result, output), end="")
    return journal.exit_code(exit_code(result))


async def rehearse_with_progress(
    cluster: Cluster,
    plan: Plan,
    *,
    snapshot: Path | None = None,
    keep: bool = True,
    sandbox: use_case.Sandbox = use_case.LOCAL_SANDBOX,
) -> Rehearsal:
    """Rehearse a plan, and show the progress on standard error."""
    with ProgressLines() as lines:
        return await use_case.rehearse(
            cluster, plan, snapshot=snapshot, report=lines, keep=keep, sandbox=sandbox
        )


async def offer_rehearsal(
    cluster: Cluster,
    plan: Plan,
    changes: str,
    *,
    requested: bool | None,
    prompt: Callable[[str], Awaitable[bool]] | None,
    sandbox: use_case.Sandbox = use_case.LOCAL_SANDBOX,
) -> int:
    """Rehearse a plan and print the result, if an option, the policy or the operator requests it.

    Args:
        changes: The sentence that describes what the command has changed so far.
        requested: The value of `--rehearse`, or None if the option was not given.
        prompt: Returns the operator's answer to a question. None if there is no operator.

    Returns:
        The exit code of a rehearsal that did not pass, and otherwise 0.
    """
    if requested is False or not control_plane_hops(plan):
        return exit_codes.DONE
    if not (requested or cluster.config.policy.require_rehearsal):
        if prompt is None or use_case.unavailable_reason(cluster.config, sandbox):
            return exit_codes.DONE
        question = "Rehearse the upgrade on a copy of the cluster's data first?"
        if not await prompt(question):
            return exit_codes.DONE
    result = await rehearse_with_progress(cluster, plan, sandbox=sandbox)
    print_text(text(result))
    print(flush=True)
    if result.verdict is Verdict.PASSED:
        return exit_codes.DONE
    print(f"{changes} {_next_step(cluster, plan, result)}")
    return exit_code(result)


def _next_step(cluster: Cluster, plan: Plan, result: Rehearsal) -> str:
    """Return the sentence that names the command with which the operator can continue."""
    digest, view = plan.digest[:12], read_run_state(cluster.journal, APPROVALS)
    if not control_plane_hops(plan):
        return "To upgrade the cluster, create a plan with: pawl plan --to VERSION"
    if blocker := rehearsal_blocker(plan, view, cluster.config.policy):
        return blocker
    action = "To upgrade" if result.verdict is Verdict.PASSED else "To upgrade anyway"
    return f"{action}: pawl approve {digest} && pawl run {digest}"


def exit_code(result: Rehearsal) -> int:
    """Return the exit code for the result of a rehearsal."""
    if result.verdict is not Verdict.PASSED:
        return exit_codes.REFUSED if result.verdict is Verdict.FAILED else exit_codes.INCOMPLETE
    has_warnings = any(f.severity is not Severity.INFO for f in result.findings)
    return exit_codes.FINDINGS if has_warnings else exit_codes.DONE

"""`pawl gitops`: upgrade clusters through pull requests, from any CI system."""

import os
import sys
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from msgspec.structs import replace

from pawl.app import wiring
from pawl.app.gitops import versions_file
from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.promotion import ProposedChange, promote, revert
from pawl.app.gitops.proposing import describe_checkout, propose
from pawl.app.runs.earlier_runs import unaccepted_failure
from pawl.app.runs.monitoring import with_heartbeat
from pawl.cli import exit_codes
from pawl.cli.commands import rehearse as rehearse_command
from pawl.cli.commands.plan import refusal_code
from pawl.cli.identity import ci_actor
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import OUTPUT, SWITCH, ProgressFormat
from pawl.cli.screen import RunScreen, exit_code, stop_on_signals
from pawl.core.adapters.config import load_config
from pawl.core.decision.rehearsal_policy import control_plane_hops
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.rehearsal import Verdict
from pawl.core.report import proposal
from pawl.core.scheduling import predict
from pawl.output import suggested

Environment = Annotated[Path, Parameter(help="The environment's directory, with its pawl.yaml.")]

app = App(
    name="gitops",
    help=(
        "Upgrade through pull requests: change a version, review the plan, and merge to apply it. "
        "Works with any CI system and needs no server or webhook.\n\n"
        "An environment is a directory with a pawl.yaml and a versions file."
    ),
)


@app.command
async def plan(environment: Environment, /, *, rehearse: Annotated[bool, SWITCH] = False) -> int:
    """Print the upgrade plan for a pull request as Markdown, without changing anything.

    Exit codes: 0 safe to merge, 2 must not be merged, 3 some data could not be read.

    For example:

        pawl gitops plan envs/prod > comment.md

    Parameters
    ----------
    rehearse
        Add a rehearsal of the plan. This is the default if `policy.require_rehearsal` is set.
    """
    journal = OptionalJournal()
    async with wiring.open_session(config_of(environment), fallback=journal) as session:
        terraform, folder = session.infrastructure, _folder(environment)
        repository = session.repository if describe_checkout(session.repository, folder) else None
        preview = await propose(session, _name(environment), terraform, repository)
        terraform_dirs = (terraform.directory, *terraform.modules()) if terraform else ()
        preview = replace(
            preview, commit=describe_checkout(session.repository, folder, *terraform_dirs)
        )
        is_wanted = (rehearse or session.config.policy.require_rehearsal) and not preview.refused
        if (
            is_wanted
            and preview.plan
            and not preview.reverted_run
            and control_plane_hops(preview.plan)
        ):
            result = await rehearse_command.rehearse_with_progress(
                session, preview.plan, keep=False
            )
            preview = replace(preview, rehearsal=result)
    print(proposal.render_comment(preview))
    if preview.policy_violations:
        return exit_codes.REFUSED
    if preview.rehearsal and preview.rehearsal.verdict is not Verdict.PASSED:
        return rehearse_command.exit_code(preview.rehearsal)
    if preview.refused:
        return refusal_code(Refused(preview.refused, preview.blockers))
    return journal.exit_code()


@app.command
async def apply(
    environment: Environment,
    /,
    *,
    branch: str = "main",
    reapply: Annotated[bool, SWITCH] = False,
    accept_rehearsal: str = "",
    probe: Annotated[bool, Parameter(help="Measure the user impact, as in `pawl run`.")] = True,
    output: Annotated[ProgressFormat, OUTPUT] = "table",
) -> int:
    """Upgrade to the versions merged to the protected branch. The merge counts as the approval.

    If the CI job is killed, restart the job. The upgrade continues from the cluster's current
    state. The exit codes are the same as for `pawl run`.

    For example:

        pawl gitops apply envs/prod

    Parameters
    ----------
    branch
        The protected branch. Set this option in the CI job, because pawl.yaml cannot override it.
    reapply
        Apply the merge even if its run was aborted or rolled back, or the cluster is now newer.
    accept_rehearsal
        Continue even if a required rehearsal fails. The value is the reason, which is recorded in
        the journal.
    """
    async with wiring.open_session(config_of(environment)) as session:
        apply = partial(
            apply_merged,
            session,
            session.repository,
            _folder(environment),
            session.infrastructure,
            branch=branch,
            actor=ci_actor(os.environ),
            again=reapply,
            stop_listener=stop_on_signals,
            probe=probe,
            rehearser=rehearse_command.rehearse_with_progress,
            accept_rehearsal=accept_rehearsal,
        )
        phase = "preparing the run"
        result = await with_heartbeat(
            session, RunScreen(output), phase, lambda p: apply(progress=p)
        )
        if result is None and (failure := unaccepted_failure(session)):
            print(failure.message, file=sys.stderr)
            return exit_codes.BY_RESULT[failure.result]
    if result is None:
        print(f"{_name(environment)} already runs these versions", file=sys.stderr)
        return exit_codes.DONE
    return exit_code(result)


@app.command(name="promote")
async def promote_(
    source: Annotated[Path, Parameter(help="The environment in which the versions were tested.")],
    to: Annotated[Path, Parameter(help="The environment to promote them to.")],
    /,
    *,
    accept: Annotated[tuple[str, ...], Parameter(negative=())] = (),
) -> int:
    """Promote one environment's versions to the next, with the run report as evidence.

    Creates a branch with one commit, leaves the working tree unchanged, and prints how to open the
    pull request. pawl refuses the promotion (exit code 2) if the run in the source environment is
    unfinished, failed, or missed an availability or latency target. pawl also refuses if that run
    completed less than `gitops.soak` ago.

    For example:

        pawl gitops promote envs/dev envs/prod

    Parameters
    ----------
    accept
        METRIC=REASON, repeatable. Accept a missed target that the new versions did not cause. The
        name and the reason are recorded in the commit message.
    """
    accepted = dict(_parse_accept(word) for word in accept)
    target_config = load_config(config_of(to), offline=True)
    async with wiring.open_session(config_of(source), offline=True) as session:
        change = promote(
            session, session.repository, _name(source), target_config.gitops, _name(to), accepted
        )
        branch = session.config.gitops.branch
    if change.commit is None:
        print(f"{_name(to)} already has {versions_file.format_versions(change.versions)}")
        return exit_codes.DONE
    _print_pull_request_commands(change, branch)
    return exit_codes.DONE


@app.command(name="revert")
async def revert_(environment: Environment, /) -> int:
    """Show which parts of the last version change can be reverted, and commit that revert.

    Git can revert any line, but etcd and Kubernetes cannot always be downgraded. Exit codes:
    0 everything can be reverted, 1 only part of it, 2 nothing.

    For example:

        pawl gitops revert envs/prod
    """
    async with wiring.open_session(config_of(environment)) as session:
        result = await revert(
            session, session.repository, _name(environment), session.infrastructure
        )
        branch = session.config.gitops.branch
    for product, downgrade in result.downgrade_plans.items():
        planned = downgrade.steps if downgrade else ()
        steps, wall = len(planned), predict.describe_duration(planned)
        summary = f"{steps} steps, {wall}" if steps > 1 else "it still runs that version"
        print(f"{product} can be reverted to {result.before[product]}: {summary}")
    for product, reasons in result.blockers.items():
        print(f"{product} cannot be reverted to {result.before[product]}:")
        for reason in reasons:
            print(f"  - {reason}")
    if result.change is None:
        print("Nothing can be reverted; `pawl rollback` lists the available rollback paths.")
        return exit_codes.REFUSED
    _print_pull_request_commands(result.change, branch)
    return exit_codes.FINDINGS if result.blockers else exit_codes.DONE


def _parse_accept(word: str) -> tuple[str, str]:
    name, _, why = word.partition("=")
    if not why.strip():
        raise ConfigError("pawl gitops promote", [f"--accept {word}: expected METRIC=REASON"])
    return name, why


def config_of(environment: Path) -> Path:
    """Return the path of an environment's pawl.yaml, and remember it for suggested commands."""
    file = environment if environment.is_file() else environment / "pawl.yaml"
    suggested.remember_options({"--config": str(file)})
    return file


def _folder(environment: Path) -> Path:
    """Return an environment's directory, given either that directory or its pawl.yaml."""
    named = environment.resolve()
    return named if named.is_dir() else named.parent


def _name(environment: Path) -> str:
    """Return an environment's name, which is the name of its directory."""
    return _folder(environment).name


def _print_pull_request_commands(change: ProposedChange, branch: str) -> None:
    assert change.commit is not None
    name = change.branch
    print(f"{change.commit.id[:12]} on the branch {name}: {change.commit.subject}")
    print("Open its pull request:")
    print(f"  GitHub    git push origin {name} && gh pr create --head {name} --fill")
    print(
        f"  GitLab    git push -o merge_request.create -o merge_request.target={branch} "
        f"origin {name}"
    )
    print(f"  Forgejo   git push origin {name}:refs/for/{branch} -o topic={name}")

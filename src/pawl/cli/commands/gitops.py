"""`pawl gitops`: upgrades by pull request, from any CI."""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from msgspec.structs import replace

from pawl.adapters.config import load_config
from pawl.app import wiring
from pawl.app.gitops import bundle
from pawl.app.gitops.landing import land
from pawl.app.gitops.promotion import Offered, promote, revert
from pawl.app.gitops.proposing import origin, propose
from pawl.app.monitoring import with_heartbeat
from pawl.app.output import suggested
from pawl.cli import exit_codes
from pawl.cli.commands.plan import refusal_code
from pawl.cli.options import OUTPUT, SWITCH, Live
from pawl.cli.screen import RunScreen, exit_code, signals
from pawl.cli.who import ci_actor
from pawl.model.durations import duration
from pawl.model.errors import ConfigError, Refused
from pawl.report import proposal
from pawl.rules import predict

Environment = Annotated[Path, Parameter(help="Folder of the environment, with its pawl.yaml.")]

app = App(
    name="gitops",
    help=(
        "Upgrade by pull request: one changed line is reviewed with its plan, merged, and rolled. "
        "For any CI; no server, no webhook.\n\n"
        "An environment is a folder with a pawl.yaml and a file of versions."
    ),
)


@app.command
async def plan(environment: Environment, /) -> int:
    """Print what a merge will do, as Markdown for the pull request. Nothing is changed.

    Exit codes: 0 it may be merged, 2 it must not be, 3 something could not be read.

    For example:

        pawl gitops plan envs/prod > comment.md
    """
    async with wiring.open_session(_config(environment)) as session:
        declared, folder = session.infrastructure, _folder(environment)
        repository = session.repository if origin(session.repository, folder) else None
        found = await propose(session, _name(environment), declared, repository)
        more = (declared.directory, *declared.modules()) if declared else ()
        found = replace(found, commit=origin(session.repository, folder, *more))
    print(proposal.text(found))
    if found.touched:
        return exit_codes.REFUSED
    return refusal_code(Refused(found.refused)) if found.refused else exit_codes.DONE


@app.command
async def apply(
    environment: Environment,
    /,
    *,
    branch: str = "main",
    again: Annotated[bool, SWITCH] = False,
    probe: Annotated[bool, Parameter(help="As in `pawl run`.")] = True,
    output: Annotated[Live, OUTPUT] = "table",
) -> int:
    """Run what was merged to the protected branch. The merge is the approval.

    A job that was killed is started again: it goes on where the cluster stands. Exit codes as those
    of `pawl run`.

    For example:

        pawl gitops apply envs/prod

    Parameters
    ----------
    branch
        The protected branch. Set it in the CI job; pawl.yaml cannot override it.
    again
        Also where somebody has ended the run of this merge, taken it back, or upgraded further.
    """
    async with wiring.open_session(_config(environment)) as session:
        apply = partial(
            land,
            session,
            session.repository,
            _folder(environment),
            session.infrastructure,
            branch=branch,
            actor=ci_actor(os.environ),
            again=again,
            orders=signals,
            probe=probe,
        )
        phase = "preparing the upgrade"
        result = await with_heartbeat(
            session, RunScreen(output), phase, lambda p: apply(progress=p)
        )
    if result is None:
        print(f"{_name(environment)} runs these versions already", file=sys.stderr)
        return exit_codes.DONE
    return exit_code(result)


@app.command(name="promote")
async def promote_(
    source: Annotated[Path, Parameter(help="Environment in which the versions were proven.")],
    to: Annotated[Path, Parameter(help="The next one.")],
    /,
    *,
    accept: Annotated[tuple[str, ...], Parameter(negative=())] = (),
) -> int:
    """Offer the versions of one environment to the next, with the report on their run as evidence.

    Makes a branch with one commit, touches no file here, and prints how to open the pull request.
    Refused (exit code 2) while that run is not over, has failed, has missed a target, or was not
    long enough ago.

    For example:

        pawl gitops promote envs/dev envs/prod

    Parameters
    ----------
    accept
        FIGURE=WHY, repeatable: a missed target that says nothing against the versions. The commit
        tells both.
    """
    given = dict(_accepted(word) for word in accept)
    there = load_config(_config(to), offline=True)
    async with wiring.open_session(_config(source), offline=True) as session:
        offered = promote(
            session, session.repository, _name(source), there.gitops, _name(to), given
        )
        branch = session.config.gitops.branch
    if offered.commit is None:
        print(f"{_name(to)} has {bundle.told(offered.versions)} already")
        return exit_codes.DONE
    _how_to_open(offered, branch)
    return exit_codes.DONE


@app.command(name="revert")
async def revert_(environment: Environment, /) -> int:
    """Show what of the last version change can be taken back, and offer that as a commit.

    Git can revert any line; etcd and Kubernetes cannot go back from everywhere. Exit codes: 0 all
    can go back, 1 some of it, 2 nothing.

    For example:

        pawl gitops revert envs/prod
    """
    async with wiring.open_session(_config(environment)) as session:
        found = await revert(
            session, session.repository, _name(environment), session.infrastructure
        )
        branch = session.config.gitops.branch
    for product, made in found.back.items():
        wall = duration(predict.wall_seconds(made.steps))
        what = f"{len(made.steps)} steps, about {wall}" if len(made.steps) > 1 else "it never left"
        print(f"{product} goes back to {found.before[product]}: {what}")
    for product, reasons in found.kept.items():
        print(f"{product} cannot go back to {found.before[product]}:")
        for reason in reasons:
            print(f"  - {reason}")
    if found.offered is None:
        print("Nothing can be reverted; `pawl rollback` names the ways that are open.")
        return exit_codes.REFUSED
    _how_to_open(found.offered, branch)
    return exit_codes.FINDINGS if found.kept else exit_codes.DONE


def _accepted(word: str) -> tuple[str, str]:
    name, _, why = word.partition("=")
    if not why.strip():
        raise ConfigError("pawl gitops promote", [f"--accept {word}: write FIGURE=WHY"])
    return name, why


def _config(environment: Path) -> Path:
    """Return the environment's pawl.yaml, which the next commands are to name."""
    file = environment if environment.is_file() else environment / "pawl.yaml"
    suggested.remember({"--config": str(file)})
    return file


def _folder(environment: Path) -> Path:
    """Return the folder that holds all of the environment, also where its pawl.yaml was named."""
    named = environment.resolve()
    return named if named.is_dir() else named.parent


def _name(environment: Path) -> str:
    """Return what the environment is called: its folder."""
    return _folder(environment).name


def _how_to_open(offered: Offered, branch: str) -> None:
    assert offered.commit is not None
    name = offered.branch
    print(f"{offered.commit.id[:12]} on the branch {name}: {offered.commit.subject}")
    print("Open its pull request:")
    print(f"  GitHub    git push origin {name} && gh pr create --head {name} --fill")
    print(
        f"  GitLab    git push -o merge_request.create -o merge_request.target={branch} "
        f"origin {name}"
    )
    print(f"  Forgejo   git push origin {name}:refs/for/{branch} -o topic={name}")

"""`pawl plan`: print the plan, or every reason why there is none."""

from __future__ import annotations

import json
import re
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import anyio
from cyclopts import Parameter

from pawl.adapters.files import write_atomic
from pawl.app.output import terminal
from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, ConfigFile
from pawl.cli.tabular import document
from pawl.model import accept, similar_findings
from pawl.model.errors import PawlError, Refused
from pawl.model.plan import Plan, encode
from pawl.planning import render

if TYPE_CHECKING:
    from pawl.app.plan import Goal
    from pawl.ports.artifacts import ArtifactProgress

Output = Literal["text", "table", "json", "yaml"]

NOT_READ = {f"PAWL-{c}" for c in ("H001", "H002", "U012", "W000", "S000", "A000", "K002", "K003")}
"""Findings that say that something could not be read."""


def shown(plan: Plan, output: Output) -> str:
    """Return the plan in the requested format."""
    match output:
        case "json":
            return encode(plan).decode().rstrip()
        case "yaml":
            return document(json.loads(encode(plan)), "yaml").rstrip()
        case "table":
            return "\n".join([*render.summary(plan), "", render.table(plan), ""])
        case "text":
            return render.text(plan)


def refusal_code(refused: Refused) -> int:
    """Return exit code 2, or 3 if the only reason is that something could not be read."""
    codes = {reason.split(" ", 1)[0] for reason in refused.reasons} - {accept.EXPIRED}
    codes.update(re.findall(r"\((PAWL-\w+)\)[;.]", " ".join(refused.reasons)))  # merged symptoms
    return exit_codes.INCOMPLETE if codes <= NOT_READ else exit_codes.REFUSED


def _style(line: str) -> str:
    """Return the terminal style of a line: headings bold, blockers red, warnings yellow."""
    bare = line.strip()
    if bare.startswith("blocker"):
        return "red"
    if bare.startswith(("warning", "Point of no return")):
        return "yellow"
    if line and not line.startswith(" ") and "(" in line and line.endswith(")"):
        return "bold"
    return "green" if bare.startswith("way back") else ""


def _print(text: str, *, colours: bool) -> None:
    if not colours:
        print(text.rstrip("\n"))
        return
    console = terminal.console(soft_wrap=True)
    for line in text.splitlines():
        console.print(line, style=_style(line))


async def _planned(given: Path | None, goal: Goal, without: list[str], by: str) -> tuple[Plan, str]:
    """Return the plan, and what to do with it next."""
    from pawl.app.fleet.launch import at_work
    from pawl.app.orders import sign
    from pawl.app.output.artifact_progress import ProgressLines
    from pawl.app.plan import plan
    from pawl.app.wiring import open_session
    from pawl.cli.who import who

    async with open_session(given) as session:
        if run := at_work(session):
            print(run, file=sys.stderr)
        with ProgressLines() as lines:

            def report(progress: ArtifactProgress) -> None:
                if progress.passing:
                    lines(progress)

            made = await plan(session, goal, without=without, report=report)
        sign(session, made, by=by or who())
        return made, f"Approve it with: pawl approve {made.digest[:12]}"


async def _reviewed(given: Path | None, goal: Goal, saved: Path) -> tuple[Plan, str]:
    """Make the plan from a saved state, which needs no credentials."""
    from pawl.adapters.config import find_config, load_config
    from pawl.app.plan import plan_for_state
    from pawl.cli.facts import state_for

    config = load_config(find_config(given), offline=True)
    state = state_for(config, saved)
    made = await plan_for_state(config, state, goal)
    then = time.strftime("%Y-%m-%d %H:%M", time.gmtime(state.taken_at))
    return made, (
        f"For the cluster as it was on {then} UTC, and for a review alone: make the plan that is "
        "to run without --from-state."
    )


def plan(
    *,
    to: Annotated[str, Parameter(help="Kubernetes minor or release: 1.37 or 1.37.0.")] = "",
    etcd: Annotated[
        str,
        Parameter(
            help="etcd minor or release (3.6 or 3.6.14), or keep. If kubeadm manages etcd, "
            "the default is the version that kubeadm installs."
        ),
    ] = "",
    strategy: Annotated[
        list[str] | None,
        Parameter(
            help="PART=HOW, repeatable. PART: etcd, control-plane or nodes. HOW: in-place "
            "(default) or replace, by new machines.",
            negative=(),
        ),
    ] = None,
    only: Annotated[
        list[str] | None,
        Parameter(help="Only these parts: etcd, control-plane, nodes.", negative=()),
    ] = None,
    pool: Annotated[str, Parameter(help="Only the nodes of this pool.")] = "",
    single_step: Annotated[
        bool, Parameter(help="Use a canary API server instead of emulation.", negative=())
    ] = False,
    allow_untested: Annotated[
        bool, Parameter(help="Plan a minor that the release data does not cover.", negative=())
    ] = False,
    release: Annotated[
        list[str] | None, Parameter(help="Exact release of a minor: 1.37=1.37.3.", negative=())
    ] = None,
    scan: Annotated[bool, Parameter(help="Scan the API's objects for what goes away.")] = True,
    hosts: Annotated[bool, Parameter(help="Read what the hosts have in use.")] = True,
    binaries: Annotated[bool, Parameter(help="Ask the target's binaries on this machine.")] = True,
    changelog: Annotated[bool, Parameter(help="Judge the urgent release notes.")] = True,
    inventory: Annotated[bool, Parameter(help="Judge the add-ons for each hop.")] = True,
    from_state: Annotated[
        Path | None, Parameter(help="Plan for a saved `pawl status -o json`, offline.")
    ] = None,
    by: Annotated[
        str, Parameter(help="Who makes it, as the page knows them; else this shell's user.")
    ] = "",
    out: Annotated[Path | None, Parameter(help="Also write the plan's JSON here.")] = None,
    output: Annotated[Output, OUTPUT] = "text",
    config: ConfigFile = None,
) -> int:
    """Compute a plan: every step with its reason, risk, time, and the way back that is open.

    Nothing is changed. The plan is kept, and `pawl approve` names it by its digest. Where the
    cluster cannot be upgraded safely there is no plan, but every reason with its remedy (exit code
    2, or 3 when the only reason is that something could not be read).

    pawl first looks for what the upgrade would break: on the hosts, in the API, in the release
    notes, among the add-ons, and by asking the new binaries. --no-scan and the like leave a check
    out, and the plan says so.

    For example:

        pawl plan --to 1.37 --etcd 3.6
        pawl plan --to 1.37 --strategy nodes=replace --strategy etcd=in-place -o json
        pawl plan --etcd 3.5 --only etcd                # an online downgrade
        pawl plan --to 1.37 --only nodes --pool default
        pawl plan --to 1.37 --from-state status.json    # offline, for a review
        pawl plan --to 1.37 --no-scan                   # leaves a check out
    """
    from pawl.cli.goal import goal

    looks = {
        "scan": scan,
        "hosts": hosts,
        "binaries": binaries,
        "changelog": changelog,
        "inventory": inventory,
    }
    without = [what for what, wanted in looks.items() if not wanted]
    wanted = goal(
        to=to,
        etcd=etcd,
        strategy=strategy or (),
        only=only or (),
        pool=pool,
        single_step=single_step,
        allow_untested=allow_untested,
        release=release or (),
    )

    try:
        if from_state is None:
            made, following = anyio.run(_planned, config, wanted, without, by)
        else:
            made, following = anyio.run(_reviewed, config, wanted, from_state)
        if out is not None:
            write_atomic(out, encode(made))
    except Refused as refused:
        return _refused(refused, output)
    except OSError as error:
        raise PawlError(f"{out or from_state}: {error.strerror}") from error
    if len(made.steps) <= 1 and output in ("text", "table"):
        print(f"Nothing to do, the cluster is at the target already: {render.what(made)}.")
        return 0
    _print(shown(made, output), colours=output in ("text", "table") and sys.stdout.isatty())
    if output in ("text", "table"):
        print(following)
    return 0


def _refused(refused: Refused, output: Output) -> int:
    if output in ("json", "yaml"):
        print(json.dumps({"refused": list(refused.reasons)}, indent=2))
    else:
        print("Refused; nothing was touched. All reasons:", file=sys.stderr)
        told = similar_findings.reasons(refused.reasons)
        for reason in told:
            print(f"  - {reason}", file=sys.stderr)
        if len(told) < len(refused.reasons):
            print("Every object by its name: the same command with -o json.", file=sys.stderr)
    return refusal_code(refused)

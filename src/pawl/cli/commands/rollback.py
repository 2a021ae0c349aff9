"""`pawl rollback`: show the nearest way back that is open, and take it."""

from __future__ import annotations

import sys
from typing import Annotated

from cyclopts import Parameter

from pawl.app import wiring
from pawl.app.rollback import Found, find_back, go_back, offered
from pawl.cli.options import OUTPUT, ConfigFile, Live
from pawl.cli.screen import RunScreen, exit_code, signals
from pawl.cli.who import who
from pawl.model.errors import Refused
from pawl.model.plan import encode
from pawl.planning import render


async def rollback(
    run: str = "",
    /,
    *,
    to_step: str = "",
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    probe: bool = True,
    output: Annotated[Live, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Show the nearest way back that is open; with --yes, take it.

    It takes back the newest part of the run (its nodes, say) and keeps the rest. Ways that go
    further back are listed, each with its command. Without --yes it is kept as a plan, which you
    can approve and run as any other; -o json prints it. `pawl pause` a run that is under way first.

    Where only a snapshot of etcd leads back, the commands that put it back are printed as a script.
    pawl does not run it: everything written since the snapshot is lost.

    For example:

        pawl rollback                    # show the way back of the newest run
        pawl rollback --yes              # take it
        pawl rollback --to-step preflight --yes    # all that came after it
        pawl rollback --to-step STEP > restore.sh  # STEP has made the snapshot

    Parameters
    ----------
    run
        The run's id; by default the newest.
    to_step
        Keep this step and all before it; by default the last step before the newest part.
    yes
        Approve the way back as yourself and take it now.
    probe
        As in `pawl run`.
    """
    async with wiring.open_session(config) as session:
        found = await find_back(session, run, to_step)
        taken, back = found.taken, found.taken.plan
        if back is None:
            return _by_hand(found, output, yes=yes)
        if output != "json":
            warnings = render.findings(back.findings)
            print("\n".join([*render.summary(back), *warnings, "", render.table(back)]))
        elif not yes:
            print(encode(back).decode().rstrip())
        if taken.then:
            again = f"pawl rollback {found.run} --to-step {taken.way.kept}"
            _aside(f"then put the snapshot back; this shows how: {again}")
        if not yes:
            for line in offered(found.others, found.run):
                _aside(line)
            print(
                f"take this way back: pawl approve {back.digest[:12]} && pawl run "
                f"{back.digest[:12]}   (or pawl rollback --yes)",
                file=sys.stderr if output == "json" else sys.stdout,
            )
            return 0
        screen = RunScreen(output)
        result = await go_back(
            session, found.run, back, by=who(), progress=screen, orders=signals, probe=probe
        )
        return exit_code(result)


def _by_hand(found: Found, output: Live, *, yes: bool) -> int:
    """Print the commands of a restore; whoever says --yes has not read them, nor has a program."""
    way = found.taken.way
    if yes or output == "json":
        raise Refused(
            [
                f"only a snapshot leads back, and pawl does not put it back by itself. "
                f"{way.exit.how}",
                f"read the commands, then run them: pawl rollback {found.run} --to-step "
                f"{way.kept} > restore.sh",
                *offered(found.others, found.run),
            ]
        )
    print(found.taken.commands.rstrip())
    for line in offered(found.others, found.run):
        _aside(line)
    return 0


def _aside(line: str) -> None:
    print(line, file=sys.stderr)

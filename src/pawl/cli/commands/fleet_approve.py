"""`pawl fleet approve`: review a wave's plans, grouped by similarity, and approve them all."""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Annotated

import anyio
from cyclopts import Parameter

from pawl.app.fleet.approve import PendingApproval, approve, pending_approvals
from pawl.cli import exit_codes
from pawl.cli.fleet_file import DEFAULT_FLEET_FILE, FleetFile, load
from pawl.cli.identity import current_operator
from pawl.core.adapters.config.structure import spelling_hint
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted
from pawl.core.planning.render import points_of_no_return
from pawl.core.report.rehearsal import summary
from pawl.core.scheduling.windows import format_local_time
from pawl.fleet.calendar import CalendarEntry
from pawl.fleet.plan_groups import group_plans

MAX_WIDTH = 100
"""Maximum width, in characters, of the lines that list clusters."""

NO_BREAK_SPACE = "\N{NO-BREAK SPACE}"


def approve_wave(
    wave: str,
    /,
    *names: str,
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    by: str = "",
    reason: str = "",
    fleet: FleetFile = DEFAULT_FLEET_FILE,
) -> int:
    """Review and approve all plans in a wave that are waiting for approval.

    Before it prompts for confirmation, pawl shows equivalent plans as one group, and shows how the
    remaining plans differ. Only the plans shown are approved, even if new ones appear in the
    meantime. Each cluster records its own approval, as with `pawl approve`. Exit code 1 means you
    declined.

    For example:

        pawl fleet approve dev
        pawl fleet approve dev etcd-last-member control-plane-finalize
        pawl fleet approve prod --yes --by ana --reason "change 1234"

    Parameters
    ----------
    wave
        The name of the wave in fleet.yaml.
    names
        The points of no return to approve, or `plan` (the default) for the plan itself.
    yes
        Show the plans and approve them without a prompt.
    by
        The name of the approver. Defaults to the current user.
    reason
        The reason to record in the journal, such as a change ticket number.
    """
    settings = load(fleet)
    waves = {w.name: w for w in settings.waves}
    if wave not in waves:
        raise ConfigError(
            str(fleet), [f"waves: none is named `{wave}`; {spelling_hint(wave, waves)}"]
        )
    pending = anyio.run(pending_approvals, settings, waves[wave], names or ("plan",))
    for skipped in pending.exclusions:
        print(f"pawl: skipped {skipped}", file=sys.stderr)
    if not pending.plans:
        print(f"no plan in {wave} is waiting for this approval")
        return exit_codes.DONE
    for line in _describe_plans(pending.plans):
        print(line)
    part = f"{' and '.join(names)} of " if names else ""
    subject = f"{part}{counted(len(pending.plans), 'plan')}"
    if not yes and not _confirm(f"Approve {subject}? [y/N] "):
        print("pawl: nothing was approved; to skip the prompt, pass --yes", file=sys.stderr)
        return exit_codes.FINDINGS
    by = by or current_operator()
    failed = anyio.run(partial(approve, pending.plans, by=by, why=reason))
    for each in failed:
        print(f"pawl: not approved: {each}", file=sys.stderr)
    print(f"approved {part}{counted(len(pending.plans) - len(failed), 'plan')} by {by}")
    later = dict.fromkeys(name for each in pending.plans for name in each.later)
    hint = f"\nthey will wait for: pawl fleet approve {wave} {' '.join(later)}" if later else ""
    print(f"each cluster starts according to the schedule: pawl fleet status{hint}")
    return exit_codes.ERROR if failed else exit_codes.DONE


def _describe_plans(plans: Sequence[PendingApproval]) -> Iterator[str]:
    """Yield the lines that summarize each group of plans and when it would run."""
    when = {each.plan.digest: each.when for each in plans}
    width = min(shutil.get_terminal_size().columns, MAX_WIDTH)
    for group in group_plans([each.plan for each in plans]):
        also = f"; also {', '.join(group.extra_traits)}" if group.extra_traits else ""
        lacks = f"; without {', '.join(group.missing_traits)}" if group.missing_traits else ""
        yield f"{counted(len(group.plans), 'plan')}: {group.goal}{also}{lacks}"
        yield from (
            f"  {line}" for line in _describe_schedule([when[p.digest] for p in group.plans])
        )
        named = ", ".join(f"{p.cluster}{NO_BREAK_SPACE}{p.digest[:12]}" for p in group.plans)
        for line in textwrap.wrap(named, width - 2, break_on_hyphens=False):
            yield f"  {line.replace(NO_BREAK_SPACE, ' ')}"
    yield from (
        f"{each.plan.cluster}: {summary(each.rehearsal)}" for each in plans if each.rehearsal
    )
    yield from dict.fromkeys(line for each in plans for line in points_of_no_return(each.plan))


def _describe_schedule(entries: Sequence[CalendarEntry]) -> Iterator[str]:
    """Yield the overall start and end time of the scheduled cluster upgrades, and the reason for
    each upgrade that will never start."""
    begins = [(e.starts_at, e.zone) for e in entries if e.starts_at is not None]
    done = [(e.ends_at, e.zone) for e in entries if e.ends_at is not None]
    if begins and done:
        yield f"from {format_local_time(*min(begins))} to {format_local_time(*max(done))}"
    for entry in entries:
        if entry.starts_at is None:
            yield f"{entry.cluster} will never start: {entry.reason}"


def _confirm(question: str) -> bool:
    """Prompt for confirmation and return whether the user answered yes.

    Call this outside the event loop, which would prevent Ctrl-C from interrupting the prompt.
    """
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError:
        print()
        return False

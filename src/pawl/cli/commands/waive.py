"""`pawl check waive`: accept a blocker by adding an entry to the waiver file."""

import time
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import Parameter

from pawl.cli.identity import current_operator
from pawl.cli.options import ConfigFile, Output
from pawl.cli.tabular import document
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.model.waivers import Waiver
lazy from pawl.app.check import waivers
lazy from pawl.core.adapters.config import find_config, load_config

DEFAULT_DAYS = 30
"""Default lifetime of a waiver in days. This is long enough to plan, approve and finish one
upgrade, but too short to cover the next one."""


def waive(
    code: Annotated[str, Parameter(help="The finding code, such as PAWL-W105.")],
    subject: Annotated[
        str, Parameter(help="The subject that the finding names; shell wildcards are allowed.")
    ] = "*",
    /,
    *more: Annotated[str, Parameter(help="Further pairs of a code and a subject.")],
    reason: Annotated[str, Parameter(help="Why the risk is acceptable; shown in the plan.")],
    by: Annotated[str, Parameter(help="The owner of the waiver; default: the current user.")] = "",
    expires: Annotated[
        str, Parameter(help=f"The last valid day (UTC); default: {DEFAULT_DAYS} days from now.")
    ] = "",
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """Accept a blocker, so that it no longer prevents a plan.

    The waiver is added to the waiver file (findings.waivers in pawl.yaml). The finding stays in the
    plan with its owner and reason, so the approver sees it. Findings that protect the upgrade
    itself, such as etcd quorum, cannot be waived. Findings about data loss require a subject.
    This command does not contact the cluster.

    For example:

        pawl check waive PAWL-W105 'pod default/debug' --reason 'no longer needed'
        pawl check waive U003 'kubelet on w-*' --reason 'rebuilt' --expires 2030-01-31
    """
    now = time.time()
    path = Path(load_config(find_config(config), offline=True).findings.waivers)
    if len(more) % 2:
        raise ConfigError("pawl check waive", [f"{more[-1]}: specify both a code and a subject"])
    added = [
        Waiver(
            code="PAWL-" + name.upper().removeprefix("PAWL-"),
            subject=pattern,
            owner=by or current_operator(),
            expires=expires or iso_date(now + DEFAULT_DAYS * 86_400),
            reason=reason,
        )
        for name, pattern in ((code, subject), *zip(more[::2], more[1::2], strict=True))
    ]
    waivers.add(path, added, iso_date(now))
    if output == "table":
        for waiver in added:
            scope = "every subject" if waiver.subject == "*" else waiver.subject
            print(f"Waived {waiver.code} for {scope} until {waiver.expires} in {path}.")
        print("Repeat the refused command to apply the waiver, or resume a run with `pawl run`.")
    else:
        entries = [{"file": str(path), **msgspec.to_builtins(waiver)} for waiver in added]
        print(document(entries if more else entries[0], output).rstrip())
    return 0

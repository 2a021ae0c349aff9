"""`pawl runs support-bundle`: write diagnostics to one archive for a bug report."""

import sys
import time
from pathlib import Path
from typing import Annotated

from pawl.app import wiring
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import SWITCH, ConfigFile
from pawl.core.adapters.files import write_atomic
lazy from pawl.app.reporting.support_bundle import collect


async def support_bundle(
    run: str = "",
    /,
    *,
    out: Path | None = None,
    offline: Annotated[bool, SWITCH] = False,
    config: ConfigFile = None,
) -> int:
    """Write the configuration, plan, events, report, status and logs to one archive.

    The output of hooks and verification packs is omitted, and recognized secrets are redacted.
    Review the archive before you share it. Parts that cannot be collected, for example because the
    cluster is down, are listed in errors.txt within the archive.

    For example:

        pawl runs support-bundle
        pawl runs support-bundle 20261124-002530-4f2a91 --out bundle.tar.gz

    Parameters
    ----------
    run
        The ID of the run. Defaults to the newest run.
    out
        The archive to write. Defaults to pawl-support-TIMESTAMP.tar.gz.
    offline
        Do not contact the cluster or its hosts.
    """
    journal = OptionalJournal()
    async with wiring.open_session(config, offline=True, fallback=journal) as session:
        bundle = await collect(session, run, offline=offline)
        now = session.clock.now()
    path = out or Path(time.strftime("pawl-support-%Y%m%d-%H%M%S.tar.gz", time.gmtime(now)))
    if journal.error:
        bundle.errors.append(f"journal: {journal.error.cause}")
    write_atomic(path, bundle.archive(now))
    for error in bundle.errors:
        print(f"warning: not collected: {error}", file=sys.stderr)
    print(f"Wrote {path}. It contains host names and addresses; review it before you share it.")
    return journal.exit_code()

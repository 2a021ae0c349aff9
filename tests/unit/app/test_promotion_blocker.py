"""The problems of a completed run block other clusters until an operator accepts them."""

import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import accept
from pawl.app.reporting.report import promotion_blocker
from pawl.app.wiring import open_session
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.events import PackResults
from pawl.core.model.verification import Outcome
from support.sites import Site


@pytest.mark.anyio
async def test_failed_check_can_be_accepted_with_a_reason_but_data_loss_cannot(
    tmp_path: Path,
) -> None:
    site = Site(tmp_path, "dev").with_completed_run()
    async with open_session(site.file, offline=True) as session:
        assert promotion_blocker(session, site.run) is None
        check = Outcome(check="smoke", phase="after", verdict="error", why="smoke did not finish.")
        site.journal.append(PackResults(at=time.time(), run=site.run, outcomes=(check,)))
        blocker = promotion_blocker(session, site.run)
        assert blocker
        assert blocker.why == check.why
        with pytest.raises(PawlError, match="requires a reason"):
            accept(session, blocker, by="ana", why=" ")
        with pytest.raises(Refused, match="Data loss"):
            accept(session, replace(blocker, is_data_loss=True), by="ana", why="INC-1")
        assert accept(session, blocker, by="ana", why="INC-1").name == site.run

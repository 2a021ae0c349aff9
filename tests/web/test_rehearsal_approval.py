"""Every place that approves a plan shows its rehearsal and enforces `policy.require_rehearsal`."""

from pathlib import Path

import anyio
import pytest

from pawl.cli import exit_codes
from pawl.cli.main import main
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from support.rehearsals import FAILED_ROLLBACK, PASSED, store
from support.sites import RecordingLauncher, Site, signed_in_client

REQUIRED: dict[str, object] = {"require_rehearsal": True}


def is_approved(site: Site) -> bool:
    return read_run_state(site.journal, APPROVALS).approved(site.plan.digest, "plan")


def exit_code(*argv: str) -> object:
    with pytest.raises(SystemExit) as exited:
        main(argv)
    return exited.value.code


def test_web_ui_shows_the_rehearsal_and_approves_only_after_it_passed(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1", REQUIRED).planned()

    async def view_and_approve() -> str:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            page = await client.get(f"/cluster/dev-1/plan/{site.plan.digest}")
            await client.post("/cluster/dev-1/approve", data={"plan": site.plan.digest})
            return page.text

    page = anyio.run(view_and_approve)
    assert "pawl check rehearse" in page
    assert "Approve plan" not in page
    store(site.journal, site.plan, FAILED_ROLLBACK)
    page = anyio.run(view_and_approve)
    assert "Widget shop/&lt;b&gt;x&lt;/b&gt;" in page
    assert "The rollback from 1.37.0 failed" in page
    assert not is_approved(site)
    store(site.journal, site.plan, PASSED)
    assert "Approve plan" in anyio.run(view_and_approve)
    assert is_approved(site)


def test_web_ui_does_not_offer_a_rollback_that_failed_in_the_rehearsal(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    site.with_started_run(site.steps_before("control-plane/1.37.0/soak"))

    async def view() -> str:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            return (await client.get("/cluster/dev-1")).text

    assert "This command previews the rollback" in anyio.run(view)
    store(site.journal, site.plan, FAILED_ROLLBACK)
    assert "This command previews the rollback" not in anyio.run(view)


def test_approve_command_prints_the_rehearsal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "dev-1", REQUIRED).planned()
    store(site.journal, site.plan, FAILED_ROLLBACK)
    command = ("approve", "--config", str(site.file), site.plan.digest)
    assert exit_code(*command) == exit_codes.REFUSED
    assert "The rehearsal failed with 1 blocker." in capsys.readouterr().out
    assert not is_approved(site)
    assert exit_code(*command, "failed-rehearsal", "plan", "--reason", "unused") == exit_codes.DONE
    assert is_approved(site)

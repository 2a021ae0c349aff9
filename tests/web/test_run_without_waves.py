"""`pawl serve --run` starts approved plans even if no waves are configured."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.config.fleet import load_merged_fleet
from pawl.core.model.settings.fleet import Fleet
from pawl.web.dashboard import Dashboard
from support.fleet import RecordingLauncher, Site, client_with_running_board

pytestmark = pytest.mark.anyio


async def started(files: list[Path]) -> list[str]:
    """Return the runs that the server starts after it reloads these files and schedules them."""
    read, launcher = partial(load_merged_fleet, files), RecordingLauncher()
    board = Dashboard.from_fleet(read(), starts_runs=True)
    reads = 0

    def counted() -> Fleet:
        nonlocal reads
        reads += 1
        return read()

    async with anyio.create_task_group() as group:
        group.start_soon(board.reload_forever, counted, 0.01)
        while reads < 2:
            await anyio.sleep(0.01)
        async with client_with_running_board(board, launcher):
            with anyio.fail_after(60):
                while not board.decisions:
                    await anyio.sleep(0.01)
        group.cancel_scope.cancel()
    return launcher.runs


async def test_single_cluster_starts_once_its_plan_is_approved(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop", {"approvals": []}).planned()
    assert await started([site.file]) == [], "an unapproved plan may be only a preview"
    site.approved()
    assert set(await started([site.file])) == {site.plan.digest}


async def test_several_clusters_run_one_at_a_time(tmp_path: Path) -> None:
    sites = [Site(tmp_path, name).planned().approved() for name in ("dev", "prod")]
    assert set(await started([s.file for s in sites])) == {sites[0].plan.digest}

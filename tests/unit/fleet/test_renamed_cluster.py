"""Renaming a cluster while its journal contains an unfinished run."""

from __future__ import annotations

import time
from pathlib import Path
from shutil import copytree

import anyio
import pytest

from pawl.app.fleet.members import open_tracked_clusters, rollout_members
from pawl.core.adapters.config import load_config
from pawl.core.adapters.config.fleet import clusters_of, load_fleet
from pawl.core.model.errors import ConfigError
from pawl.fleet.scheduler import Wait, decide
from support.fleet import Site, fleet_yaml


def renamed(site: Site, name: str = "dev-one") -> None:
    site.file.write_text(site.file.read_text().replace(f"cluster: {site.name}", f"cluster: {name}"))


def test_renamed_cluster_with_a_failed_run_still_blocks_its_wave(tmp_path: Path) -> None:
    """Regression test: the web UI showed "Nothing planned" and the wave continued."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(10, alive=False)
    site.ended("failed", "The disk is full.")
    Site(tmp_path, "dev-2").planned().approved()
    renamed(site)
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def scenario() -> None:
        async with open_tracked_clusters(fleet) as clusters:
            status = clusters[0].status
            assert (clusters[0].name, status.kind) == ("dev-1", "stopped")
            assert (
                "named dev-1, and its run run-dev-1 is unfinished; change the name back to dev-1"
                in status.why
            )
            decision = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())[
                "dev-2"
            ]
            assert isinstance(decision, Wait)
            assert "dev-1 has stopped and blocks dev" in decision.why

    anyio.run(scenario)


def test_cluster_may_be_renamed_after_its_run_ends(tmp_path: Path) -> None:
    finished = Site(tmp_path, "dev-1").with_completed_run()
    renamed(finished)
    assert load_config(finished.file, offline=True).cluster == "dev-one"
    site = Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    renamed(site)
    with pytest.raises(ConfigError, match="its run run-dev-2 is unfinished"):
        load_config(site.file, offline=True)


def test_clusters_in_one_folder_are_not_treated_as_a_rename(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3)
    sibling = site.at / "dev-2.yaml"
    sibling.write_text(site.file.read_text().replace("cluster: dev-1", "cluster: dev-2"))
    assert load_config(sibling, offline=True).cluster == "dev-2"


def test_folder_copied_with_its_journal_is_reported(tmp_path: Path) -> None:
    """Regression test: the fleet reported a duplicate `dev-1` for a file that contained `dev-2`."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3)
    copytree(site.at, tmp_path / "dev-2")
    copy = tmp_path / "dev-2/pawl.yaml"
    copy.write_text(copy.read_text().replace("cluster: dev-1", "cluster: dev-2"))
    with pytest.raises(ConfigError, match=f"move {copy.parent}/.pawl/dev-1 elsewhere"):
        clusters_of(load_fleet(fleet_yaml(tmp_path, ["dev"])))

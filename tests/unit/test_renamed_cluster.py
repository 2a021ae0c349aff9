"""A cluster is given another name while a run of it is not over, whose journal stays as it was."""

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


def test_a_renamed_cluster_whose_run_has_failed_still_holds_its_wave(tmp_path: Path) -> None:
    """ "Nothing planned", the page said of it, and the wave went on."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(10, alive=False)
    site.ended("failed", "The disk is full.")
    Site(tmp_path, "dev-2").planned().approved()
    renamed(site)
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def go() -> None:
        async with open_tracked_clusters(fleet) as clusters:
            stands = clusters[0].status
            assert (clusters[0].name, stands.kind) == ("dev-1", "stopped")
            assert (
                "named dev-1, and its run run-dev-1 is unfinished; change the name back to dev-1"
                in stands.why
            )
            answer = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())[
                "dev-2"
            ]
            assert isinstance(answer, Wait)
            assert "dev-1 has stopped and blocks dev" in answer.why

    anyio.run(go)


def test_a_name_may_change_once_the_run_is_over(tmp_path: Path) -> None:
    over = Site(tmp_path, "dev-1").with_completed_run()
    renamed(over)
    assert load_config(over.file, offline=True).cluster == "dev-one"
    site = Site(tmp_path, "dev-2").planned().approved().with_started_run(3)
    renamed(site)
    with pytest.raises(ConfigError, match="its run run-dev-2 is unfinished"):
        load_config(site.file, offline=True)


def test_several_clusters_in_one_folder_are_not_taken_for_one(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3)
    beside = site.at / "dev-2.yaml"
    beside.write_text(site.file.read_text().replace("cluster: dev-1", "cluster: dev-2"))
    assert load_config(beside, offline=True).cluster == "dev-2"


def test_a_folder_that_was_copied_with_its_journal_is_told(tmp_path: Path) -> None:
    """ "`dev-1` is also the name in dev-1/pawl.yaml", the fleet said of a file with `dev-2`."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3)
    copytree(site.at, tmp_path / "dev-2")
    copy = tmp_path / "dev-2/pawl.yaml"
    copy.write_text(copy.read_text().replace("cluster: dev-1", "cluster: dev-2"))
    with pytest.raises(ConfigError, match=f"move {copy.parent}/.pawl/dev-1 elsewhere"):
        clusters_of(load_fleet(fleet_yaml(tmp_path, ["dev"])))

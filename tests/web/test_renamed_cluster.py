"""Renaming a cluster while its journal contains an unfinished run."""

from pathlib import Path
from shutil import copytree

import pytest

from pawl.core.adapters.config import load_config
from pawl.core.model.errors import ConfigError
from pawl.web.served_clusters import load_served_clusters
from support.sites import Site, status_of


def renamed(site: Site, name: str = "dev-one") -> None:
    site.file.write_text(site.file.read_text().replace(f"cluster: {site.name}", f"cluster: {name}"))


def test_renamed_cluster_with_a_failed_run_needs_attention(tmp_path: Path) -> None:
    """Regression test: the web UI showed "Nothing planned"."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(10, alive=False)
    site.ended("failed", "The disk is full.")
    renamed(site)
    status = status_of(site)
    assert status.kind == "stopped"
    assert "its run run-dev-1 is unfinished; change the name back to dev-1" in status.why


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
    """Regression test: pawl reported a duplicate `dev-1` for a file that contained `dev-2`."""
    site = Site(tmp_path, "dev-1").planned().approved().with_started_run(3)
    copytree(site.at, tmp_path / "dev-2")
    copy = tmp_path / "dev-2/pawl.yaml"
    copy.write_text(copy.read_text().replace("cluster: dev-1", "cluster: dev-2"))
    with pytest.raises(ConfigError, match=f"move {copy.parent}/.pawl/dev-1 elsewhere"):
        load_served_clusters([site.file, copy])


def test_unreadable_files_in_one_directory_are_separate_clusters(tmp_path: Path) -> None:
    broken = [tmp_path / "prod-1.yaml", tmp_path / "prod-2.yaml"]
    for file in broken:
        file.write_text("{")
    served = load_served_clusters([Site(tmp_path, "dev").file, *broken])
    assert list(served.files) == ["dev", "prod-1", "prod-2"]

"""The section `gitops` of pawl.yaml: how pull requests upgrade a cluster."""

from __future__ import annotations

from typing import Literal

from pawl.model.settings.section import LocalPath, Seconds, Section


class GitopsConfig(Section, frozen=True, kw_only=True):
    """How pull requests upgrade this cluster; docs/gitops.md."""

    branch: str = "main"
    """The target branch of the pull requests that `promote` and `revert` prepare. `pawl gitops
    apply` ignores it and takes `--branch` from the CI job."""
    versions: LocalPath = "versions.auto.tfvars.json"
    """The one file that a pull request changes: `{"etcd": "3.6.14", "kubernetes": "1.37.0"}`. Other
    values may stand in it."""
    replaces: tuple[Literal["etcd", "control-plane", "nodes"], ...] = ()
    """Parts whose machines are made anew; the others are changed in place."""
    soak: Seconds = 0.0
    """How long versions must have run here before they are promoted to the next environment."""
    allow_untested: bool = False
    """Plan a minor version that the release data does not cover, like `pawl plan
    --allow-untested`."""

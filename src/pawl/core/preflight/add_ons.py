"""Selects the add-ons in pawl.yaml that a plan upgrades."""

from __future__ import annotations

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Target
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, has_reached


def add_ons_in_scope(target: Target, config: Config) -> list[AddOnConfig]:
    """Return the add-ons in pawl.yaml that are part of the requested upgrade.

    Add-ons with `when: before` or `versions` are included if the control plane is upgraded. The
    others are included if the nodes of all pools are upgraded.
    """

    def in_scope(add_on: AddOnConfig) -> bool:
        part = "control-plane" if add_on.when == "before" or add_on.versions else "nodes"
        included = not target.only or part in target.only
        return bool(target.kubernetes) and included and not (part == "nodes" and target.selection)

    return [add_on for add_on in config.add_ons if in_scope(add_on)]


def is_outdated(add_on: AddOnConfig, state: ClusterState, target: Target) -> bool:
    """Return whether the add-on is known to run an older release than pawl.yaml specifies."""
    running = release_of(state.add_on(add_on.workload))
    return bool(pending_releases(add_on, running, Minor.parse(target.kubernetes)))


def pending_releases(add_on: AddOnConfig, running: str, minor: Minor) -> list[str]:
    """Return the releases newer than `running` to install up to Kubernetes `minor`, in order."""
    releases = dict.fromkeys(add_on.releases_up_to(minor))
    return [release for release in releases if has_reached(running, "", release) is False]


def releases_before_hop(add_on: AddOnConfig, running: str, minor: Minor) -> list[str]:
    """Return the pending releases to install before the API servers are upgraded to `minor`."""
    if add_on.when == "before":
        return pending_releases(add_on, running, minor)
    return pending_releases(add_on, running, minor + -1) if add_on.versions else []

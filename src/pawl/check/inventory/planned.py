"""Evaluate add-ons at the versions that a plan installs in each hop."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.check.inventory import compat
from pawl.check.inventory.report import Client
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.version import Minor
from pawl.core.preflight.add_ons import pending_releases, releases_before_hop


def with_planned_hops(
    client: Client,
    upgrades: Sequence[AddOnConfig],
    addons: Sequence[compat.Addon],
    path: Sequence[str],
) -> Client:
    """Return the client with its hops evaluated for its `versions` in pawl.yaml, if it has any."""
    upgrade = next((u for u in upgrades if u.workload == client.workload and u.versions), None)
    addon = next((a for a in addons if a.name == client.addon), None)
    if upgrade is None or addon is None:
        return client
    hops = []
    for index, minor in enumerate(map(Minor.parse, path[1:])):
        during = [client.version, *releases_before_hop(upgrade, client.version, minor)][-1]
        after = [client.version, *pending_releases(upgrade, client.version, minor)][-1]
        old, new = (compat.evaluate_hops(addon, v, path[index:])[0] for v in (during, after))
        # A release that is known to fail must not run even until the end of the hop.
        hops.append(old if old.verdict == "breaks" else new)
    return replace(client, hops=tuple(hops))

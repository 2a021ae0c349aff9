"""Evaluate add-ons at the versions that a plan installs in each hop."""

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.check.inventory import compat
from pawl.check.inventory.report import Client
from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.version import Minor
from pawl.core.release_data import add_on_matrix
from pawl.core.rules.add_ons import Schedule


def with_planned_hops(
    client: Client,
    upgrades: Sequence[Schedule],
    addons: Sequence[add_on_matrix.Addon],
    path: Sequence[str],
) -> Client:
    """Return the client with its hops evaluated at the versions that the plan installs."""
    upgrade = next((u for u in upgrades if client.workload in u.workloads), None)
    upgrade = upgrade or next((u for u in upgrades if _is_companion(client, u)), None)
    addon = next((a for a in addons if a.name == client.addon), None)
    if upgrade is None or addon is None or (upgrade.config.release and addon != upgrade.known):
        return client
    if not path[1:] or not upgrade.pending(client.version, "after", Minor.parse(path[-1])):
        return client
    hops = []
    for index, minor in enumerate(map(Minor.parse, path[1:])):
        during = [client.version, *upgrade.pending(client.version, "before", minor)][-1]
        after = [client.version, *upgrade.pending(client.version, "after", minor)][-1]
        old, new = (
            compat.evaluate_hops(addon, v, path[index : index + 2])[0] for v in (during, after)
        )
        # A release that is known to fail must not run even until the end of the hop.
        hops.append(old if old.verdict == "breaks" else new)
    if upgrade.config.version and upgrade.config.install and upgrade.config.when == "before":
        client = replace(client, version=upgrade.config.target_version)  # for the Corefile check
    return replace(client, hops=tuple(hops))


def _is_companion(client: Client, upgrade: Schedule) -> bool:
    """Return whether a workload is another component of an add-on that an install command
    upgrades, such as calico-kube-controllers. One with the same image is a second installation."""
    installed = upgrade.installed
    if installed is None or upgrade.config.release or client.addon != upgrade.known.name:
        return False
    return (
        installed.workload.startswith(f"{client.namespace}/")
        and client.version.removeprefix("v") == release_of(installed)
        and not any(image in client.images for _, image in installed.images[:1])
    )

"""List a cluster's API clients and add-ons, and check their compatibility with an upgrade."""

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.app.check.release_data import load_addon_table, release_data_for
from pawl.app.check.waivers import WaiverSet
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.inventory.inventory import build_inventory, next_minor
from pawl.check.inventory.report import Inventory
from pawl.check.ownership import Ownership, decode
from pawl.check.ports.inventory import InventoryCluster
from pawl.check.ports.scan import AuditLogs
from pawl.core.adapters.yaml_file import read
from pawl.core.model import waivers as waiver_model
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.report.runbook import OwnerLookup


def load_ownership(path: Path | str) -> Ownership:
    """Load an ownership file, or return no owners if `path` is empty.

    Raises:
        ConfigError: The file is missing or invalid.
    """
    return decode(read(Path(path), Ownership), str(path)) if path else Ownership()


async def take_inventory(
    cluster: InventoryCluster,
    state: ClusterState | None,
    to: str = "",
    *,
    owners: Ownership | None = None,
    waivers: WaiverSet,
    addons: Sequence[Path] = (),
    logs: AuditLogs,
) -> Inventory:
    """List the cluster's API clients and evaluate them for each minor upgrade up to `to`.

    Args:
        state: Used to locate audit logs and binaries on the hosts. If None, hosts are skipped.
        to: The target minor version. Defaults to the next one.
        addons: Files with add-on compatibility data, in addition to those in pawl.yaml.

    Raises:
        ConfigError: The release data does not cover the target.
    """
    config = cluster.config
    release_data, known_addons = (
        release_data_for(config),
        load_addon_table((*config.findings.addons, *addons)),
    )
    facts = await cluster.inventory_source(state, logs).read()
    target = to or next_minor(facts, release_data)
    inventory = build_inventory(
        facts, to=target, release_data=release_data, ownership=owners, addons=known_addons
    )
    today = iso_date(cluster.clock.now())
    findings, _ = waiver_model.apply(inventory.findings, waivers.for_inventory, today)
    return replace(inventory, findings=findings)


def owner_lookup(facts: InventoryFacts, ownership: Ownership) -> OwnerLookup:
    """Return a function that finds an owner in a workload, the ownership file or a namespace."""
    declared = {(w.namespace, w.kind, w.name): w.owner for w in facts.workloads}
    return lambda namespace, kind, name: (
        declared.get((namespace, kind, name))
        or ownership.find_owner(kind, namespace, name)
        or facts.namespace_owners.get(namespace, "")
    )

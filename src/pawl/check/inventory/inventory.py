"""Build the inventory report from the facts that were read from a cluster."""

from collections.abc import Sequence

from pawl.check.inventory import assemble, inventory_checks, rbac
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.inventory.planned import with_planned_hops
from pawl.check.inventory.report import Inventory
from pawl.check.ownership import Ownership
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Finding, Trait
from pawl.core.model.version import Minor
from pawl.core.release_data import add_on_matrix
from pawl.core.release_data.queries import require_known_minor
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules.add_ons import Schedule


def build_inventory(
    facts: InventoryFacts,
    *,
    to: str,
    release_data: ReleaseData,
    ownership: Ownership | None = None,
    addons: Sequence[add_on_matrix.Addon] | None = None,
    start: str = "",
    upgrades: Sequence[Schedule] = (),
) -> Inventory:
    """Build the inventory of API clients and add-ons for an upgrade to the minor version `to`.

    Args:
        start: The minor version that the API servers emulate, if it differs from their binary
            version.
        upgrades: The add-ons that the plan upgrades.

    Raises:
        ConfigError: The target is not in the release data or is older than the cluster.
    """
    addons = add_on_matrix.shipped() if addons is None else addons
    hops = path(start or facts.server, require_known_minor(release_data, to))
    found = assemble.clients(facts, ownership or Ownership(), addons, hops)
    found = tuple(with_planned_hops(client, upgrades, addons, hops) for client in found)
    notes = [*rbac.resolve(facts).dangling]
    if not facts.calls_read:
        notes.append(
            "no audit log was read, so clients are listed by their RBAC permissions rather than "
            "their requests (use --audit FILE, or a pawl.yaml whose hosts have audit logs)"
        )
    days = [row.as_of for addon in addons for row in addon.rows] + [a.as_of for a in addons]
    return Inventory(
        server=facts.server,
        path=hops,
        as_of=max((d for d in days if d), default=""),
        clients=found,
        external_callers=assemble.external_callers(facts),
        unowned_crds=assemble.orphans(facts),
        findings=inventory_checks.findings(facts, found, addons, release_data, hops),
        questions=inventory_checks.questions(found),
        notes=tuple(notes),
        unread=facts.unread,
    )


def next_minor(facts: InventoryFacts, tables: ReleaseData) -> str:
    """Return the minor version after the oldest API server's, or else the newest known one."""
    if not facts.server:
        return tables.newest
    following = str(Minor.parse(facts.server) + 1)
    return following if tables.covers(following) else tables.newest


def plan_findings(found: Inventory) -> tuple[Finding, ...]:
    """Return the add-on and Helm chart findings to include in an upgrade plan, including those that
    report unknown compatibility.

    Findings about clients of removed APIs are excluded. The inventory only has hints about those,
    whereas the scan reports them with a confidence grade (PAWL-S001, S004).
    """
    return tuple(f for f in found.findings if not f.has(Trait.API_CLIENT))


def path(server: str, target: str) -> tuple[str, ...]:
    """Return the minor versions from the current version through the target, inclusive.

    If the current version is unknown (""), the result is one hop from the target to itself, so
    that add-ons are still checked against the target.
    """
    end = Minor.parse(target)
    if not server:
        return (str(end), str(end))
    start = Minor.parse(server)
    if end < start:
        raise ConfigError(
            "target", [f"the API servers run {start}, which is newer than the target {end}"]
        )
    return tuple(str(start + n) for n in range(end - start + 1))

"""Export a plan or its refusal as a Markdown runbook, with the owners of the affected objects."""

from contextlib import suppress
from pathlib import Path

from pawl.app.check.inventory import load_ownership, owner_lookup
from pawl.app.planning.kubectl import installed_kubectl
from pawl.app.wiring import open_session
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.ports.scan import AuditLogs
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.operations import HostOperations
from pawl.core.model.plan import Plan
from pawl.core.report.runbook import render_refusal, render_runbook


async def export_runbook(
    path: Path | None,
    outcome: Plan | Refused,
    operations: HostOperations | None = None,
    *,
    offline: bool,
) -> str:
    """Return the runbook of a plan, or the remaining work if the plan was refused.

    Args:
        path: The cluster's pawl.yaml, or None for the default.
        outcome: The result of planning.
        operations: What the plan does on each host.
        offline: Whether the plan was made from a saved state. Only the ownership file is then used.

    Raises:
        ConfigError: pawl.yaml or the ownership file is invalid.
    """
    async with open_session(path, offline=offline) as session:
        config, facts, is_complete = session.config, InventoryFacts(), False
        if not offline:
            with suppress(PawlError):  # An unreachable API may be the reason for the refusal.
                facts = await session.inventory_source(None, AuditLogs(), clients=False).read()
                is_complete = not facts.unread
    find_owner = owner_lookup(facts, load_ownership(config.findings.owners))
    if isinstance(outcome, Refused):
        text = render_refusal(config.cluster, outcome, find_owner)
    else:
        text = render_runbook(outcome, find_owner, await installed_kubectl(config), operations)
    if offline:
        return (
            f"> For review only. To create a plan that you can run, omit `--from-state`.\n\n{text}"
        )
    return (
        text
        if is_complete
        else f"{text}\nSome objects were unreadable, so owners may be missing.\n"
    )

"""The conditions that the cluster needs neither the address nor the flags of a machine."""

from collections.abc import Iterable
from itertools import product

from pawl.core.engine.context import Context
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.findings import Finding
from pawl.core.model.waivers import format_blockers
from pawl.core.rules import dependents


async def is_address_unused(ctx: Context, group: Group, machine: Machine) -> Verdict:
    """Check that no setting points to an address that disappears with a machine."""
    lost = [m for m in dependents.vanishing(group) if m.id == machine.id]
    if not lost:
        return HOLDS
    state, config = ctx.state, ctx.ports.config
    found = await ctx.ports.kube.destinations(
        dependents.names_to_resolve(state, config), has_api=not ctx.plan.replaces_without_api
    )
    if not (why := _unwaived(ctx, dependents.address_blockers(state, config, found, lost))):
        return HOLDS
    return Unknown(why) if found.unread else Violated(f"{why}\nThen run `pawl run`.", "pause")


def keeps_flags(ctx: Context, old: Iterable[Machine], new: Iterable[Machine]) -> Verdict:
    """Check in the latest observation that the new machines have the flags of the old ones."""
    if ctx.plan.is_repair or ctx.view().aborted:
        return HOLDS  # The flags of a machine that has failed may be the cause.
    kubeadm = ctx.ports.config.layout.supports.kubeadm_phases
    hosts = (filter(None, (ctx.state.host(m.name) for m in each)) for each in (old, new))
    for before, after in product(*hosts):
        found = dependents.flags_missing_from_successor(before, after, kubeadm=kubeadm)
        if not (why := _unwaived(ctx, found)):
            continue
        # A mirror pod can appear a minute after its component is ready.
        if any(it.flags and not after.component(it.component).flags for it in before.installed):
            return Unknown(f"a mirror pod of {after.name} is missing. {why}")
        return Violated(why, "fail")
    return HOLDS


def _unwaived(ctx: Context, found: Iterable[Finding]) -> str:
    """Describe the findings without a waiver. The plan may not have been able to know them."""
    return "\n".join(format_blockers([f for f in found if not ctx.accepts(f, is_late=True)]))

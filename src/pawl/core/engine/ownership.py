"""Distinguish the labels that pawl set on Kubernetes objects from copied or forged ones.

Anyone who can update an object can add pawl's labels to it. A label therefore counts only if the
journal of the run that it names contains the intent to set it. pawl ignores all other labels, and
never removes them.
"""

from pawl.core.engine.context import Context
from pawl.core.ports.temporary_changes import TemporaryChange


async def temporary_changes(ctx: Context) -> tuple[TemporaryChange, ...]:
    """Return the temporary changes that a run has made and not reverted."""
    active = await ctx.ports.temporary_changes.active()
    return tuple(x for x in active if ctx.intended(x.owner, x.kind, x.name))

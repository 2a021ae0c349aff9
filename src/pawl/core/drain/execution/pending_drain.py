"""The input of the checks before a drain (`pawl.core.steps.drain_checks`)."""

from collections.abc import Sequence
from dataclasses import dataclass

from pawl.core.drain.execution.drain_order import DrainOrder, drain_order
from pawl.core.engine.context import Context
from pawl.core.model.kube.storage import StorageItem


@dataclass
class PendingDrain:
    """A drain that has not begun.

    Attributes:
        will_delete: Whether the node's machine is deleted afterward. It is set after the cordon.
        first_storage: The first observation of the current wait for replicated storage.
    """

    ctx: Context
    node: str
    will_delete: bool = False
    first_storage: Sequence[StorageItem] = ()
    _order: DrainOrder | None = None

    async def order(self) -> DrainOrder:
        """Return the plan of the drain, which the checks and the drain itself share."""
        if self._order is None:
            await self.ctx.drains.begin()
            self._order = await drain_order(self.ctx, self.node)
        return self._order

    def forget_order(self) -> None:
        """Make the next call of `order` read the workloads again."""
        self._order = None

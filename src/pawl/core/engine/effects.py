"""Guard every change to the cluster: check that this process still has exclusive control, record
the intended change in the journal, make it, and record the result.

    async with context.effect("start", "etcd-1") as epoch:
        await runtime.start("etcd-1", "etcd", epoch)

The fence is checked and the intent is written to disk before the block runs. The result is
journaled after it. An intent without a result means that the change may have happened, so a resumed
run observes the cluster to find out. Destructive changes also pass `pawl.core.engine.gate`.

`EffectHook` is called immediately before and after the change. Tests use it to prove that a crash
at either point is harmless. A normal run has no hook.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

import anyio
import msgspec

from pawl.core.engine.fence import Fence
from pawl.core.engine.run_journal import RunJournal
from pawl.core.model.errors import Fenced
from pawl.core.model.events import EffectDone, EffectIntended

RECHECK_AFTER_SECONDS = 0.5
"""If journaling the intent of a side effect takes longer than this many seconds, pawl checks again
that it still controls the cluster. A journal write can block for a minute, during which another
process may take over the cluster."""


class Effect(msgspec.Struct, frozen=True, kw_only=True):
    """One change to the cluster. `name` is a verb, such as "stop", and `target` is the affected
    object."""

    step: str
    name: str
    target: str


class EffectHook(Protocol):
    """A hook with one method that is called before every change to the cluster and one that is
    called after it. Either method may raise or end the process."""

    async def before(self, effect: Effect) -> None: ...

    async def after(self, effect: Effect) -> None: ...


class NoHook:
    async def before(self, effect: Effect) -> None:
        return

    async def after(self, effect: Effect) -> None:
        return


class Effects:
    """Checks that a run still has exclusive control before each change to the cluster, and records
    the change in the journal."""

    def __init__(self, guard: Fence, record: RunJournal, hook: EffectHook) -> None:
        self._guard = guard
        self._record = record
        self._hook = hook

    @asynccontextmanager
    async def effect(
        self, step: str, name: str, target: str, *, on_host: bool = True
    ) -> AsyncIterator[int]:
        """Check that this process still controls the cluster, record one change in the journal, and
        yield the fencing token (epoch) to send with the change.

        See `Fence.check` for `on_host`.
        """
        effect = Effect(step=step, name=name, target=target)
        await self._guard.check(on_host=on_host)
        checked, stamp = anyio.current_time(), self._record.stamp()
        self._record.append(EffectIntended(step=step, effect=name, target=target, **stamp))
        if anyio.current_time() - checked > RECHECK_AFTER_SECONDS:
            await self._guard.check(on_host=on_host)
        await self._hook.before(effect)
        epoch = self._guard.epoch
        try:
            yield epoch
        except Fenced as error:
            raise await self._guard.handle_rejection(epoch, error) from error
        await self._hook.after(effect)
        stamp = self._record.stamp()
        self._record.append(EffectDone(step=step, effect=name, target=target, **stamp))

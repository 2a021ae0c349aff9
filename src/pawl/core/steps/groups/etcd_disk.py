"""Detect an etcd machine that has booted without the data of the member that it replaces.

A voting member that has lost its Raft log can lose acknowledged writes. On an empty disk, etcd
either exits at each start, founds a new cluster, or rejoins under its old ID. Only SSH reveals the
last case; without it, the data hash is compared after the member has caught up.
"""

from __future__ import annotations

from contextlib import suppress

from pawl.core.engine.context import Context
from pawl.core.model.errors import Refused, StepFailed, Unreachable
from pawl.core.model.facts.groups import Machine, Replacement


async def read_identity(ctx: Context, host: str) -> str | None:
    """Return a machine's `Host.etcd_data`, or None if pawl cannot log in to the machine."""
    config = ctx.ports.config
    if config.ssh and config.etcd:
        with suppress(Unreachable, StepFailed, Refused):
            return await ctx.ports.hosts.file_identity(host, f"{config.etcd.data_dir}/member")
    return None


def is_same_directory(before: str, after: str) -> bool:
    """Compare two values of `Host.etcd_data`. An image with coreutils older than 8.31 reports the
    creation time 0, so that only the inodes can be compared."""
    (inode, _, created), (new_inode, _, new_created) = before.partition("."), after.partition(".")
    return inode == new_inode and (created == new_created or "0" in (created, new_created))


class DiskCheck:
    """Compares the new machine of one replacement with the old one, at each poll."""

    def __init__(self, ctx: Context, record: Replacement) -> None:
        self._ctx, self._record = ctx, record
        self._booted_at: dict[str, float] = {}

    async def failure(self, new: Machine) -> str | None:
        """Return why the machine cannot become the member, or None if it still can. If it has other
        data and accepts SSH, also stop etcd on it."""
        ctx, old, name = self._ctx, self._record, f"etcd member {new.name}"
        member = ctx.state.member(new.name)
        endpoint = member.endpoint if member else ""
        data = await read_identity(ctx, new.name) if old.etcd_data else None
        mismatch = ""
        if old.machine.disk and new.disk not in ("", old.machine.disk):
            mismatch = f"has the disk {new.disk}, not {old.machine.disk}"
        elif data and not is_same_directory(old.etcd_data, data):
            mismatch = "came back with another data disk"
        elif endpoint == "foreign":
            mismatch = "came back with another member ID or cluster ID, so it lacks its data disk"
        if mismatch:
            is_stopped = data is not None and await self._stop(new.name)
            return (
                f"{name} {mismatch}. {'pawl stopped it' if is_stopped else 'Stop it now'}, because "
                "a member without its Raft log can lose acknowledged writes."
            )
        if (member and member.healthy) or (endpoint != "closed" and data != ""):
            return None
        # A boot script may still be mounting the disk or pulling the image.
        seconds = ctx.now() - self._booted_at.setdefault(new.id, ctx.now())
        if seconds < ctx.timeouts.member_healthy + ctx.timeouts.etcd_converge:
            return None
        cause = (
            "came back with an empty data disk"
            if data == ""
            else "does not start"
            if data
            else "does not start, possibly because its data disk is empty or not mounted"
        )
        return (
            f"{name} {cause}. Its machine has been up for {seconds:.0f} s. If the boot script "
            "needs longer, increase `policy.timeouts.member_healthy`."
        )

    async def _stop(self, host: str) -> bool:
        ctx = self._ctx
        with suppress(Unreachable, StepFailed):
            async with ctx.effect("stop-member", host, on_host=False) as epoch:
                await ctx.ports.runtime.stop(host, "etcd", ctx.timeouts.member_healthy, epoch)
            return True
        return False

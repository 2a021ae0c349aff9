"""Detect an etcd machine that has booted without the data of the member that it replaces.

A voting member that has lost its Raft log can lose acknowledged writes. On an empty disk, etcd
either exits at each start, founds a new cluster, or rejoins under its old ID. Only SSH reveals the
last case; without it, the data hash is compared after the member has caught up.
"""

from contextlib import suppress

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.errors import Refused, StepFailed, Unreachable
from pawl.core.model.facts.groups import Machine
from pawl.core.rules.health import with_unlisted_members
from pawl.core.steps.groups.control import GroupControl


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
    """Compares the new machine of one replacement with the old one, at each poll. Without quorum,
    only the expected `cluster_id` reveals a machine that has founded another cluster."""

    def __init__(self, ctx: Context, control: GroupControl, cluster_id: str = "") -> None:
        self._cluster_id = cluster_id
        self._ctx, self._control, self._record = ctx, control, control.record
        self._booted_at: dict[str, float] = {}

    async def failure(self, new: Machine) -> str | None:
        """Return why the machine cannot become the member, or None if it still can. If it has other
        data, also stop it."""
        ctx, old, name = self._ctx, self._record, f"etcd member {new.name}"
        member = with_unlisted_members(ctx.state).member(new.name)
        endpoint = member.endpoint if member else ""
        if member and self._cluster_id and member.cluster_id not in ("", self._cluster_id):
            endpoint = "foreign"
        data = await read_identity(ctx, new.name) if old.etcd_data else None
        mismatch = ""
        if old.machine.disk and new.disk not in ("", old.machine.disk):
            mismatch = f"has the disk {new.disk}, not {old.machine.disk}"
        elif data and not is_same_directory(old.etcd_data, data):
            mismatch = "came back with another data disk"
        elif endpoint == "foreign":
            mismatch = "came back with another member ID or cluster ID, so it lacks its data disk"
        if mismatch:
            is_stopped = await self._stop(new.name, has_ssh=data is not None)
            return (
                f"{name} {mismatch}. {'pawl stopped it' if is_stopped else 'Stop it now'}, because "
                "a member without its Raft log can lose acknowledged writes."
            )
        has_joined = member is not None and (member.healthy or member.is_connected)
        if has_joined or (endpoint != "closed" and data != ""):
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

    async def _stop(self, host: str, *, has_ssh: bool) -> bool:
        """Stop the member over SSH, or else shut down its machine. Return whether that worked."""
        ctx, control = self._ctx, self._control
        conditions, seconds = [control.is_authorized], ctx.timeouts.member_healthy
        with suppress(Unreachable, StepFailed):
            if has_ssh:
                async with gate.destructive(
                    ctx, "stop-member", host, conditions, on_host=False
                ) as permit:
                    await ctx.ports.runtime.stop(host, "etcd", seconds, permit.epoch)
                return True
        with suppress(Unreachable, StepFailed):
            if (await control.describe()).can_stop:
                async with gate.deferred(
                    gate.destructive(ctx, "stop-member", host, conditions, on_host=False)
                ) as before_change:
                    await control.driver.stop(host, before_change)
                return True
        return False

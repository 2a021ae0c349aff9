"""Check an etcd member's v2 store before its upgrade to 3.6.

The plan has checked the store's snapshot (PAWL-E040). Newer requests are in the write-ahead log,
which only etcdutl can read.
"""

from pawl.core.engine.context import Context
from pawl.core.model.errors import StepFailed
from pawl.core.preflight.checks.etcd_store import drops_v2_store, v2_data_finding


async def require_empty(ctx: Context, host: str, version: str) -> None:
    """Raise `StepFailed` if etcd `version` would not start with the v2 data of a member."""
    etcd = ctx.state.installed(host, "etcd")
    if not drops_v2_store(etcd, version):
        return
    checksums = {row.files["etcdutl"] for row in ctx.plan.binaries if "etcdutl" in row.files}
    if await ctx.ports.hosts.has_v2_data(host, etcd.etcd_settings, checksums):
        raise StepFailed(f"{v2_data_finding(host).sentence()} After the fix, run `pawl run`.")

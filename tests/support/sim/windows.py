"""Creates approved plans for tests of maintenance windows and change freezes."""

from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.simulator.cluster import SimSession

ETCD = Goal(etcd="3.6.14", only=("etcd",))
FAST_POLICY = PolicyConfig(soak=SoakConfig(etcd=60.0, control_plane=60.0, node=30.0), approvals=())


async def approved_digest(session: SimSession) -> str:
    upgrade_plan = await plan(session, ETCD)
    approve(session, upgrade_plan, by="ana")
    return upgrade_plan.digest

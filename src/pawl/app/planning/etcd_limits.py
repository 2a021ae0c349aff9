"""Refuse changes of etcd's version because of facts that few plans need, and no poll reads."""

from pawl.app.cluster import Cluster
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.etcd_flags import has_downgrade_flag
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate
from pawl.core.model.text import single_line
from pawl.core.model.version import Minor, minor_of


async def require_no_etcd_users(cluster: Cluster, plan: Plan, state: ClusterState) -> None:
    """Raise `Refused` if the plan lowers the cluster version from 3.5, and etcd has users.

    etcd's downgrade guide requires that all users are deleted first
    (https://etcd.io/docs/v3.5/downgrades/downgrade_3_5/).
    """
    if not (plan.target.etcd and has_downgrade_flag(plan.target.etcd)):
        return
    if Minor(3, 5) not in {minor_of(member.cluster_version or "") for member in state.members}:
        return
    if users := await cluster.etcd.users():
        raise Refused(
            [
                f"{Code.INVALID_TARGET} etcd has the users {single_line(abbreviate(users))}, and "
                "supports a downgrade to 3.4 only without users. Run `etcdctl user delete NAME` "
                "for each, and repeat this command. You can add them again afterward."
            ]
        )

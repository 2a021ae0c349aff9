"""A plan that upgrades etcd and Kubernetes on a healthy cluster."""

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.findings import Severity
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from pawl.core.preflight.plan_evidence import PlanEvidence
from support.cluster_states import cluster, config

STATE = cluster()
DOWNTIME = Obstacle(
    code="PAWL-W113",
    workload="shop/Deployment/web",
    message="is down while its pod moves.",
    remedy="Announce the downtime.",
    severity=Severity.WARNING,
)
PLAN = plan(
    STATE,
    Target(kubernetes="1.37.0", etcd="3.6.14"),
    config(STATE),
    evidence=PlanEvidence(moves=DrainForecast(obstacles=(DOWNTIME,))),
)

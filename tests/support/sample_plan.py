"""A plan that upgrades etcd and Kubernetes on a healthy cluster."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.facts.workloads import Workload
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from support.cluster_states import cluster, config

STATE = replace(
    cluster(),
    workloads=(Workload(kind="Deployment", namespace="shop", name="web", desired=1, ready=1),),
)
PLAN = plan(STATE, Target(kubernetes="1.37.0", etcd="3.6.14"), config(STATE))

"""The findings about machine groups."""

from typing import get_args

import pytest
from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem, GroupProgress, ProblemKind, Replacement
from pawl.core.model.facts.workloads import Workload
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.planning.planner import plan
from pawl.core.preflight import checks
from support.cluster_states import cluster, config
from support.groups import ALL_ROLES, in_groups

PATCH, MINOR, ETCD = Target(kubernetes="1.36.1"), Target(kubernetes="1.37.0"), Target(etcd="3.5.34")
ALL, WORKERS = in_groups(cluster(), *ALL_ROLES), in_groups(cluster(), "worker")
OUTDATED = edits.machines(WORKERS, "default", {"worker-1"}, outdated=True)
CHANGED = edits.machines(WORKERS, "default", {n.host for n in WORKERS.nodes}, outdated=True)


def with_autoscaler(state: ClusterState, replicas: int) -> ClusterState:
    name = "main-aws-cluster-autoscaler"
    found = Workload(kind="Deployment", namespace="ops", name=name, desired=replicas, ready=0)
    return replace(state, workloads=(found,))


def blocking(state: ClusterState, target: Target, conf: Config | None = None) -> dict[str, bool]:
    found = checks.run(checks.Facts(state=state, target=target, config=conf or config(state)))
    return {f.code[5:]: f.is_blocking for f in found if f.code.startswith("PAWL-G")}


def without_publish(state: ClusterState) -> Config:
    conf = config(state)
    return replace(conf, groups=tuple(replace(g, publish=()) for g in conf.groups))


@pytest.mark.parametrize(
    ("state", "target", "expected"),
    [
        (ALL, replace(PATCH, etcd="3.5.34"), {}),
        (ALL, MINOR, {"G008": True}),
        (edits.machines(ALL, "etcd", {"etcd-1"}, id="etcd-1"), ETCD, {"G007": True}),
        (edits.host(ALL, "cp-1", group=""), PATCH, {"G007": True}),
        (edits.installed(ALL, "cp-1", "etcd", pod=True), PATCH, {"G007": True}),
        (edits.installed(ALL, "cp-1", "kube-apiserver", flags=("--v=2",)), PATCH, {"G010": False}),
        (
            edits.installed(ALL, "cp-1", "kube-apiserver", flags=("--shutdown-delay-duration=9s",)),
            PATCH,
            {},
        ),
        (OUTDATED, MINOR, {}),
        (CHANGED, MINOR, {"G011": True}),
        (CHANGED, PATCH, {}),
        (with_autoscaler(WORKERS, 1), PATCH, {"G006": True}),
        (with_autoscaler(WORKERS, 0), PATCH, {}),
        (with_autoscaler(WORKERS, 1), ETCD, {}),
        (with_autoscaler(cluster(), 1), PATCH, {}),
        (OUTDATED, PATCH, {}),
        (OUTDATED, ETCD, {"G014": False}),
        (replace(WORKERS, nodes=()), PATCH, {"G015": True}),
        (replace(WORKERS, nodes=WORKERS.nodes[1:]), PATCH, {"G015": False}),
        (WORKERS, Target(reboot="always"), {"G016": False}),
    ],
)
def test_findings_match_the_cluster(
    state: ClusterState, target: Target, expected: dict[str, bool]
) -> None:
    assert blocking(state, target) == expected


@pytest.mark.parametrize(
    ("number", "kind"),
    list(
        zip(
            (1, 2, 3, 4, 30, 35, 36, 30, 32, 45, 3, 34, 34, 5, 6, 6),
            get_args(ProblemKind),
            strict=True,
        )
    ),
)
def test_driver_problem_matters_if_the_group_is_replaced(number: int, kind: ProblemKind) -> None:
    code = f"G{number:03}"
    problem = GroupProblem(kind=kind, message="It is broken.", remedy="Fix it.")
    state = replace(WORKERS, groups=(replace(WORKERS.groups[0], problems=(problem,)),))
    assert blocking(state, PATCH) == {code: kind not in ("interference", "shared-file")}
    is_always_reported = number in (1, 32, 34) or kind == "unsafe-publish"
    assert blocking(state, ETCD) == ({code: True} if is_always_reported else {})


def test_unfinished_surge_is_no_difference_from_the_size_in_a_stack() -> None:
    (group,) = WORKERS.groups
    problem = GroupProblem(kind="resizing-publish", message="It is larger.", remedy="Fix it.")
    record = Replacement(step="a", machine=group.machines[0], surge=True)
    progress = GroupProgress(group=group.name, size=group.size - 1, replacements=(record,))
    state = replace(WORKERS, groups=(replace(group, problems=(problem,)),), progress=(progress,))
    assert "G045" not in blocking(state, PATCH)


def test_missing_publish_command_is_announced() -> None:
    assert blocking(WORKERS, PATCH, without_publish(WORKERS)) == {"G013": False}
    assert blocking(OUTDATED, PATCH, without_publish(OUTDATED)) == {}


def test_changed_template_cannot_serve_an_intermediate_version() -> None:
    state = edits.machines(ALL, "etcd", {"etcd-1"}, outdated=True)
    with pytest.raises(Refused, match="PAWL-G012"):
        plan(state, Target(etcd="3.7.1"), without_publish(state))


def test_drain_hook_on_the_host_is_refused() -> None:
    state = edits.host(WORKERS, "worker-1", ssh=False)
    hook = HookConfig(name="flush", when="after_drain", command=("sync",), run_on="host")
    assert blocking(state, PATCH, replace(config(state), hooks=(hook,))) == {"G016": True}


@pytest.mark.parametrize(
    ("endpoint", "is_blocked"),
    [("192.0.2.9", False), ("192.0.2.1", True), ("127.0.0.1", True), ("etcd.example", True)],
)
def test_control_plane_that_may_run_unobserved_etcd_needs_a_waiver(
    endpoint: str, is_blocked: bool
) -> None:
    state = edits.machines(ALL, "control-plane", {"cp-1"}, address="192.0.2.1")
    flags = (f"--etcd-servers=https://{endpoint}:2379",)
    for server in state.api_servers:
        state = edits.installed(state, server.host, "kube-apiserver", flags=flags)
    state = replace(state, members=(), etcd_access=False)
    assert blocking(state, PATCH).get("G017", False) is is_blocked

"""The conditions for restarting a node, or for deleting its machine."""

from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.drain.execution.move_checks import unread_workloads
from pawl.core.engine.context import Context, Interrupted
from pawl.core.formats.workloads.collector import BARE
from pawl.core.model.actions import ReplaceMachine, UpgradeNode
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Code, Subject, finding
from pawl.core.model.kube import facts
from pawl.core.model.kube.storage import StorageItem
from pawl.core.ports.pod import Pod
from pawl.core.steps import node_checks
from pawl.core.steps.node_checks import DRAINED, OUTDATED
from support.cluster_states import cluster
from support.sim.harness import virtual
from support.sim.step_context import (
    Edit,
    edit,
    edited,
    outcome,
    returning,
    show,
    step_context,
    use,
    waive,
)

NODE = "worker-1"
POD = Pod(namespace="n", name="a", uid="u", node=NODE, owner="ReplicaSet/a")
UPGRADE = UpgradeNode(node=NODE, source="1.36.0", target="1.37.0", drain=True)
RESTART = replace(UPGRADE, drain=False)
REPLACE = ReplaceMachine(
    group="g", role="worker", source="1.36.0", target="1.37.0", machine=NODE, host=NODE, node=NODE
)
CORDONED = edit(edits.node, NODE, unschedulable=True)
GONE = edit(replace, nodes=())
UNREADABLE = edit(replace, nodes=(), unread=(Unread(source="nodes", why="timed out"),))
stopped = partial(edit, edits.stopped, NODE)


def with_pods(ctx: Context, *pods: Pod, workloads: object = None) -> None:
    read = returning(workloads or facts.Workloads())
    use(ctx, kube=SimpleNamespace(pods_on=returning(pods)), workloads=SimpleNamespace(read=read))


def one_api_server(state: Any) -> Any:
    return replace(state, api_servers=state.api_servers[:1])


@pytest.mark.parametrize(
    ("action", "changes", "pods", "expected"),
    [
        (UPGRADE, [CORDONED], [], "holds"),
        (UPGRADE, [CORDONED], [POD], "retry"),
        (REPLACE, [CORDONED], [POD], "retry"),
        (RESTART, [CORDONED], [POD], "holds"),
        (RESTART, [], [], "retry"),
        (UPGRADE, [CORDONED], [replace(POD, owner="DaemonSet/a")], "holds"),
        (UPGRADE, [CORDONED], [replace(POD, tolerates_cordon=True)], "holds"),
        (UPGRADE, [GONE], [], "unknown"),
        (UPGRADE, [UNREADABLE], [], "unknown"),
        (REPLACE, [UNREADABLE, stopped("etcd")], [], "holds"),
        (REPLACE, [stopped("kube-apiserver")], [], "retry"),
        (REPLACE, [stopped("kube-apiserver"), one_api_server], [], "holds"),
        (REPLACE, [one_api_server], [], "retry"),
        (replace(REPLACE, node=""), [], [POD], "holds"),
    ],
)
@virtual
async def test_node_must_still_be_drained(
    action: UpgradeNode | ReplaceMachine, changes: list[Edit], pods: list[Pod], expected: str
) -> None:
    async with step_context() as ctx:
        with_pods(ctx, *pods)
        show(ctx, edited(ctx.state, *changes))
        assert outcome(await node_checks.is_drained(ctx, action)) == expected
        assert not ctx.has_reached(DRAINED)


@pytest.mark.parametrize(
    ("servers", "members", "expected"), [(2, 3, True), (1, 3, False), (2, 2, False)]
)
def test_api_is_redundant_with_two_servers_and_three_members(
    servers: int, members: int, expected: bool
) -> None:
    state = cluster(members=members, control_planes=servers)
    assert node_checks.is_api_redundant(state) is expected


@virtual
async def test_uncordon_repeats_the_drain_once_and_then_pauses_the_run() -> None:
    async with step_context() as ctx:
        with_pods(ctx, POD)
        ctx.reach(DRAINED)
        assert "was uncordoned" in str(await node_checks.is_drained(ctx, UPGRADE))
        assert ctx.milestone(DRAINED) == OUTDATED
        with pytest.raises(Interrupted, match="uncordoned again"):
            await node_checks.is_drained(ctx, UPGRADE)


@virtual
async def test_missing_node_is_not_registered() -> None:
    async with step_context() as ctx:
        assert outcome(await node_checks.is_registered(ctx, NODE)) == "holds"
        assert outcome(await node_checks.is_registered(ctx, "other")) == "unknown"


@pytest.mark.parametrize(
    ("pod", "is_waived", "expected"),
    [
        (POD, False, "fail"),
        (POD, True, "fail"),
        (replace(POD, owner=""), False, "fail"),
        (replace(POD, owner=""), True, "holds"),
        (replace(POD, finished=True), False, "holds"),
    ],
)
@virtual
async def test_node_that_cannot_be_drained_must_be_empty(
    pod: Pod, is_waived: bool, expected: str
) -> None:
    async with step_context() as ctx:
        with_pods(ctx, pod)
        if is_waived:
            waive(ctx, finding(Code.UNMANAGED_POD, "pod n/a", "is unmanaged.", ""))
        assert outcome(await node_checks.has_no_pods(ctx, NODE)) == expected


@pytest.mark.parametrize(
    ("kind", "pinned", "expected"),
    [("Deployment", True, []), ("Deployment", False, ["n/a"]), (BARE, True, ["n/a"])],
)
@virtual
async def test_pod_that_its_template_binds_to_the_node_needs_no_drain(
    kind: str, pinned: bool, expected: list[str]
) -> None:
    controller = SimpleNamespace(key="key", kind=kind, pinned=pinned)
    pod = SimpleNamespace(uid=POD.uid, owner="key")
    async with step_context() as ctx:
        with_pods(
            ctx, POD, workloads=SimpleNamespace(controllers=[controller], pods=[pod], gaps=())
        )
        assert await node_checks.new_pods(ctx, NODE) == expected
        assert await node_checks.new_pods(ctx, NODE) == expected


@virtual
async def test_pod_of_an_operator_is_drained_only_once_more() -> None:
    async with step_context() as ctx:
        with_pods(ctx, replace(POD, owner="Cluster/a"))
        assert await node_checks.new_pods(ctx, NODE) == ["n/a"]
        assert await node_checks.new_pods(ctx, NODE) == []


def with_storage(ctx: Context, volumes: object, *storage: StorageItem, pods: object = None) -> None:
    reader = SimpleNamespace(
        read_storage=returning(storage), read_volumes=returning(volumes), read=returning(pods)
    )
    use(ctx, workloads=reader)


@virtual
async def test_unreadable_storage_blocks_a_deletion_unless_it_is_waived() -> None:
    item = StorageItem(system="Longhorn", name="volumes", state="unknown", error="forbidden")
    async with step_context() as ctx:
        with_storage(ctx, facts.Workloads(), replace(item, error=""))
        assert outcome(await node_checks.has_no_local_data(ctx, NODE)) == "holds"
        with_storage(ctx, Unreachable("forbidden"), item)
        assert "Longhorn" in str(verdict := await node_checks.has_no_local_data(ctx, NODE))
        assert outcome(verdict) == "unknown"
        waive(
            ctx,
            replace(
                finding(Code.WORKLOADS_UNREAD, Subject(name=item.subject), ".", ""),
                code=Code.STORAGE_UNHEALTHY,
            ),
        )
        assert "volumes on" in str(verdict := await node_checks.has_no_local_data(ctx, NODE))
        assert outcome(verdict) == "unknown"
        waive(ctx, unread_workloads("PersistentVolumeClaim", "forbidden"))
        assert outcome(await node_checks.has_no_local_data(ctx, NODE)) == "holds"


@pytest.mark.parametrize(
    ("user", "gaps", "is_waived", "expected"),
    [
        (NODE, (), False, "pause"),
        (NODE, (), True, "holds"),
        ("worker-2", (), False, "holds"),
        ("worker-2", ("pods",), False, "pause"),
    ],
)
@virtual
async def test_local_volume_without_an_affinity_is_on_the_node_of_its_pod(
    user: str, gaps: tuple[str, ...], is_waived: bool, expected: str
) -> None:
    claim = facts.Claim(namespace="n", name="data", volume="v")
    volumes = facts.Workloads(volumes=(facts.Volume(name="v", local=True),), claims=(claim,))
    pod = facts.Pod(namespace="n", name="a", node=user, claims=("data",), owner="n/StatefulSet/a")
    async with step_context() as ctx:
        with_storage(ctx, volumes, pods=SimpleNamespace(pods=(pod,), gaps=gaps))
        if is_waived:
            waive(ctx, finding(Code.LOCAL_DATA, Subject("PersistentVolume", "v"), ".", ""))
        assert outcome(await node_checks.has_no_local_data(ctx, NODE)) == expected


@virtual
async def test_volumes_with_a_known_location_do_not_require_a_list_of_all_pods() -> None:
    pinned = facts.Volume(name="b", local=True, node_terms=(facts.NodeTerm(),))
    volumes = facts.Workloads(volumes=(facts.Volume(name="a"), pinned))
    async with step_context() as ctx:
        with_storage(ctx, volumes, pods=Unreachable("timed out"))
        assert outcome(await node_checks.has_no_local_data(ctx, NODE)) == "holds"


@virtual
async def test_new_pod_is_not_mistaken_for_an_uncordon() -> None:
    async with step_context() as ctx:
        with_pods(ctx, POD)
        show(ctx, CORDONED(ctx.state))
        assert "has new pods since its drain: n/a" in str(
            await node_checks.is_drained(ctx, UPGRADE)
        )


@virtual
async def test_empty_node_needs_no_read_of_the_workloads() -> None:
    async with step_context() as ctx:
        with_pods(ctx, workloads=Unreachable("timed out"))
        assert await node_checks.new_pods(ctx, NODE) == []

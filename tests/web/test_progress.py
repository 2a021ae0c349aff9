"""The web UI shows Kubernetes versions, the progress of each node, and readable messages."""

import re
import time
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.plan import Plan, Target
from pawl.core.model.run_state import RunState, StepState
from pawl.core.planning.planner import plan as make_plan
from pawl.web.cluster_page import MAX_NODE_TILES
from pawl.web.progress import Node, kubernetes_versions, node_groups
from support.cluster_states import cluster, config
from support.groups import in_groups
from support.paths import TESTS
from support.sites import RecordingLauncher, Site, healthy_cluster_plan, signed_in_client


def get(at: Path, path: str) -> str:
    async def run() -> str:
        async with signed_in_client(at, RecordingLauncher()) as client:
            response = await client.get(path)
        assert response.status_code == 200
        return response.text

    return anyio.run(run)


def nodes_at(plan: Plan, suffix: str, state: StepState, *, alive: bool = True) -> dict[str, Node]:
    """Return the nodes of a run that has reached the step whose ID ends with `suffix`."""
    steps = {}
    for step in plan.steps:
        if step.id.endswith(suffix):
            steps[step.id] = replace(state, id=step.id)
            break
        steps[step.id] = StepState(id=step.id, attempts=1, done=True)
    groups = node_groups(plan, RunState(steps=steps), alive=alive)
    return {node.name: node for group in groups for node in group.nodes}


RUNNING = StepState(id="", attempts=1, running=True)


def test_cluster_list_shows_the_kubernetes_version(tmp_path: Path) -> None:
    Site(tmp_path, "done").with_completed_run()
    Site(tmp_path, "new")
    Site(tmp_path, "planned").planned()
    Site(tmp_path, "unreadable").with_old_plan_schema().planned()
    rows = re.findall(r'"/cluster/(\w+)">.*?"version">(.*?)</td>', get(tmp_path, "/"), re.DOTALL)
    assert dict(rows) == {
        "done": "1.37.0",
        "new": "<small>unknown</small>",
        "planned": "1.36.0 → 1.37.0",
        "unreadable": "<small>unknown</small>",
    }


def test_etcd_upgrade_does_not_change_the_kubernetes_version() -> None:
    plan = make_plan(cluster(), Target(etcd="3.6.14"), config(cluster()))
    assert kubernetes_versions(plan) == ("1.36.0", "1.36.0")
    assert [group.role for group in node_groups(plan, RunState(), alive=False)] == ["etcd"]


def test_nodes_show_their_state_and_current_version() -> None:
    nodes = nodes_at(healthy_cluster_plan(), "upgrade/cp-2", RUNNING)
    assert [nodes[name] for name in ("etcd-1", "cp-1", "cp-2", "worker-1")] == [
        Node("etcd-1", "done", "3.6.14"),
        Node("cp-1", "partial", "1.37.0 as 1.36"),
        Node("cp-2", "running", "1.36.0"),
        Node("worker-1", "pending", "1.36.0"),
    ]


@pytest.mark.parametrize(
    ("step", "alive", "expected"),
    [
        (RUNNING, False, "stopped"),
        (StepState(id="", attempts=1, failures=1), False, "failed"),
        (replace(RUNNING, attempts=2, failures=1), True, "running"),
    ],
)
def test_unfinished_node_is_running_only_while_a_process_upgrades_it(
    step: StepState, alive: bool, expected: str
) -> None:
    nodes = nodes_at(healthy_cluster_plan(), "upgrade/worker-2", step, alive=alive)
    assert nodes["worker-2"].state == expected


def test_replaced_node_shows_the_version_of_its_successor() -> None:
    state = in_groups(cluster(), "worker")
    nodes = nodes_at(
        make_plan(state, Target(kubernetes="1.37.0"), config(state)), "verify", RUNNING
    )
    assert nodes["worker-1"] == Node("worker-1", "done", "1.37.0")


def test_large_group_lists_only_active_nodes_until_it_is_expanded(tmp_path: Path) -> None:
    workers = MAX_NODE_TILES + 1
    site = Site(tmp_path, "shop").with_workers(workers).planned().approved()
    site.with_started_run(site.steps_before("upgrade/worker-2"))
    summary, _, expanded = get(tmp_path, "/cluster/shop").partition("<details")
    assert re.findall(r"<b>(worker-\d+)</b>", summary) == ["worker-2"]
    assert summary.count("<i class=") == len(re.findall(r"<b>worker-\d+</b>", expanded)) == workers


def test_plan_page_explains_the_concurrency(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").with_workers(20).planned()
    assert "up to 2 nodes at a time" in get(tmp_path, f"/cluster/shop/plan/{site.plan.digest}")


def test_new_plan_does_not_show_the_progress_of_the_previous_run(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").with_completed_run()
    assert get(tmp_path, "/cluster/shop").count("3 of 3 done") == 3
    source = replace(site.plan.source, taken_at=time.time())
    site.journal.save_plan(replace(site.plan, source=source).with_digest())
    assert get(tmp_path, "/cluster/shop").count("0 of 3 done") == 3


def test_each_user_impact_names_its_component(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned()
    page = get(tmp_path, f"/cluster/shop/plan/{site.plan.digest}")
    assert "<div>kube-apiserver</div></th><td><div>the server is drained first" in page


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("Run `a <b>` now.", "Run <code>a &lt;b&gt;</code> now."),
        ("Run `pawl status` now.", "Run <code>pawl status --config "),
        ("One ` only.", "One ` only."),
    ],
)
def test_backticks_are_shown_as_code(tmp_path: Path, message: str, shown: str) -> None:
    Site(tmp_path, "shop").planned().approved().with_started_run(3).with_wait_reason(message)
    status, _, log = get(tmp_path, "/cluster/shop").partition('id="run-log"')
    assert shown in status
    assert shown in log


def test_documentation_uses_the_logo_of_the_web_ui(tmp_path: Path) -> None:
    Site(tmp_path, "shop")
    documented = (TESTS.parent / "docs" / "images" / "logo.svg").read_text()
    assert get(tmp_path, "/static/logo.svg") == documented.strip()

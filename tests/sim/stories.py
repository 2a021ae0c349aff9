"""Stories of whole upgrades in virtual time, written down as golden files in tests/golden.

Each story gives the files that a user would read: the plan (JSON and text), the lines of the run
and its report. `make golden` writes them anew; a change to them belongs into a commit that says
why users shall read something else.
"""

from __future__ import annotations

import io
import shutil
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

from harness import RUN, UP, Crash, approve, drive, nodes_planned, planned, resume
from msgspec.structs import replace

from pawl.cli.live import PlainLines
from pawl.engine.effects import Effect
from pawl.engine.run_journal import view_of
from pawl.model.errors import Refused
from pawl.model.events import Aborted, Approved, Paused
from pawl.model.facts.cluster import Certificate, ClusterState, DisruptionBudget, Webhook
from pawl.model.plan import Plan, Target, encode
from pawl.model.settings.policy import PolicyConfig, SoakConfig
from pawl.planning import render
from pawl.planning.planner import plan as make_plan
from pawl.planning.ways_back.steps import plan_back
from pawl.report import markdown
from pawl.report import report as report_model
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support_clusters import cluster as facts
from support_clusters import config as config_for

GOLDEN = Path(__file__).parents[1] / "golden"
Files = dict[str, str]
Story = Callable[[], Awaitable[Files]]
STORIES: dict[str, Story] = {}
QUICK = PolicyConfig(approvals=(), soak=SoakConfig(etcd=60.0, control_plane=60.0, node=30.0))


def story(tell: Story) -> Story:
    """Register a story under its function's name, which is also its folder's."""
    STORIES[tell.__name__] = tell
    return tell


class KillBefore:
    """An effect hook that ends the process before the first effect `name` of a step."""

    def __init__(self, step: str, name: str) -> None:
        self._at = (step, name)

    async def before(self, effect: Effect) -> None:
        if (effect.step, effect.name) == self._at:
            raise Crash

    async def after(self, effect: Effect) -> None:
        return


def plan_files(plan: Plan, name: str = "plan") -> Files:
    return {f"{name}.json": encode(plan).decode(), f"{name}.txt": render.text(plan) + "\n"}


async def lines(cluster: SimCluster, plan: Plan, run: str = RUN, kill: str = "") -> str:
    """Run the plan and return the lines that `pawl run` prints; `kill` is "STEP EFFECT"."""
    out = io.StringIO()
    hook = KillBefore(*kill.split()) if kill else None
    done = set(view_of(cluster.journal, run).done)
    try:
        await drive(cluster, plan, hook=hook, run=run, narrator=PlainLines(plan, done, out))
    except Crash:
        out.write("-- killed --\n")
    return out.getvalue()


def report(cluster: SimCluster, plan: Plan, run: str = RUN) -> str:
    given = [
        e for e in cluster.journal.events("") if isinstance(e, Approved) and e.digest == plan.digest
    ]
    events = sorted([*given, *cluster.journal.events(run)], key=lambda e: e.at)
    return markdown.render(report_model.build(plan, events, None))


async def landed(cluster: SimCluster, target: Target) -> Files:
    """Plan, run and report an upgrade that goes as planned."""
    plan = nodes_planned(cluster, target)
    told = await lines(cluster, plan)
    return {**plan_files(plan), "run.txt": told, "report.md": report(cluster, plan)}


def everywhere(strategy: str) -> Target:
    return replace(
        UP, etcd_strategy=strategy, control_plane_strategy=strategy, node_strategy=strategy
    )


# -- upgrades that land ---------------------------------------------------------------------------


@story
async def in_place() -> Files:
    return await landed(SimCluster(elections=None, policy=QUICK), UP)


@story
async def by_new_machines() -> Files:
    return await landed(SimCluster(elections=None, policy=QUICK), everywhere("replace"))


@story
async def stacked_etcd() -> Files:
    return await landed(SimCluster(elections=None, policy=QUICK, stacked=True), UP)


@story
async def made_by_kubeadm() -> Files:
    """Static pods, which a new kubelet starts anew."""
    cluster = SimCluster(elections=None, policy=QUICK, kubeadm=True, etcd_version="3.6.8")
    return await landed(cluster, UP)


@story
async def one_of_each() -> Files:
    """A single API server and a single member: their outage is announced."""
    return await landed(
        SimCluster(elections=None, policy=QUICK, etcd=1, control_planes=1, workers=1), UP
    )


@story
async def two_minors() -> Files:
    cluster = SimCluster(elections=None, policy=QUICK, kubernetes="1.35.0", workers=2)
    plan = planned(cluster, UP, releases={"1.36": "1.36.0"})
    told = await lines(cluster, plan)
    return {**plan_files(plan), "run.txt": told, "report.md": report(cluster, plan)}


@story
async def etcd_down_a_minor() -> Files:
    cluster = SimCluster(elections=None, policy=QUICK, etcd_version="3.6.14")
    return await landed(cluster, Target(etcd="3.5.33", only=("etcd",)))


@story
async def nodes_alone() -> Files:
    cluster = SimCluster(elections=None, policy=QUICK)
    ready = nodes_planned(cluster, replace(UP, only=("etcd", "control-plane")))
    await drive(cluster, ready, run="run-0")
    return await landed(cluster, Target(kubernetes="1.37.0", only=("nodes",)))


# -- upgrades that meet something ------------------------------------------------------------------


@story
async def approvals() -> Files:
    """Everything is approved beforehand but the point of no return of etcd, which comes late."""
    cluster = SimCluster(elections=None, policy=replace(QUICK, approvals=PolicyConfig().approvals))
    plan = nodes_planned(cluster, UP)
    unapproved = io.StringIO()
    await drive(cluster, plan, wait=False, narrator=PlainLines(plan, set(), unapproved))
    approve(cluster, plan, "plan", "control-plane-finish")
    waiting = io.StringIO()
    resume(cluster)
    await drive(cluster, plan, wait=False, narrator=PlainLines(plan, set(), waiting))
    approve(cluster, plan, "etcd-last-member")
    resume(cluster)
    told = f"{unapproved.getvalue()}-- approved but for etcd --\n{waiting.getvalue()}"
    told += f"-- approved --\n{await lines(cluster, plan)}"
    return {**plan_files(plan), "run.txt": told, "report.md": report(cluster, plan)}


@story
async def killed_and_resumed() -> Files:
    cluster = SimCluster(elections=None, policy=QUICK)
    plan = nodes_planned(cluster, UP)
    told = await lines(cluster, plan, kill="etcd/3.6.14/swap/etcd-3 start")
    told += await lines(cluster, plan, kill="control-plane/1.37.0/swap/cp-2 start")
    told += await lines(cluster, plan)
    return {"run.txt": told, "report.md": report(cluster, plan)}


@story
async def a_binary_that_is_never_ready() -> Files:
    """The new API server never serves: the old one is brought back, and the run fails."""
    cluster = SimCluster(elections=None, policy=QUICK)
    cluster.world.never_ready.add(("kube-apiserver", "1.37.0"))
    plan = nodes_planned(cluster, UP)
    told = await lines(cluster, plan)
    return {"run.txt": told, "report.md": report(cluster, plan)}


@story
async def paused_and_aborted() -> Files:
    cluster = SimCluster(elections=None, policy=QUICK)
    plan = nodes_planned(cluster, UP)

    class PauseAt(KillBefore):
        async def before(self, effect: Effect) -> None:
            if (effect.step, effect.name) == self._at:
                now = cluster.world.now
                cluster.journal.append(Paused(at=now, run=RUN, why="payments.", by="ana"))

    out = io.StringIO()
    hook = PauseAt("control-plane/1.37.0/swap/cp-2", "stop")
    await drive(cluster, plan, hook=hook, narrator=PlainLines(plan, set(), out))
    now = cluster.world.now
    cluster.journal.append(Aborted(at=now, run=RUN, why="wrong window.", by="ana"))
    told = out.getvalue() + await lines(cluster, plan)
    return {"run.txt": told, "report.md": report(cluster, plan)}


@story
async def rolled_back() -> Files:
    """API servers are new and emulate the old minor when somebody decides to go back."""
    cluster = SimCluster(elections=None, policy=QUICK)
    plan = nodes_planned(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    told = await lines(cluster, plan, kill="control-plane/1.37.0/swap/cp-3 start")
    back = plan_back(plan, view_of(cluster.journal, RUN), cluster.state(), cluster.config)
    told += await lines(cluster, back, "run-back")
    proof = report(cluster, back, "run-back")
    return {**plan_files(back, "rollback"), "run.txt": told, "report.md": proof}


# -- upgrades that are refused ---------------------------------------------------------------------


def _refusal(state: ClusterState, target: Target = UP) -> str:
    try:
        plan = make_plan(state, target, config_for(facts()))
    except Refused as refused:
        return "".join(f"- {reason}\n" for reason in refused.reasons)
    return render.text(plan) + "\n"


def _first(items: tuple[object, ...], **changes: object) -> tuple[object, ...]:
    return (replace(items[0], **changes), *items[1:])


@story
async def refused() -> Files:
    """What each family of checks says when it refuses, all reasons at once."""
    s = facts()
    expired = Certificate(where="/etc/kubernetes/api.crt", subject="api", not_after=s.taken_at - 60)
    budget = DisruptionBudget(
        namespace="shop", name="db", allowed=0, healthy=1, desired_healthy=1, expected=1
    )
    held = Webhook(name="policy.example", service="policy/webhook", nodes=("worker-1",))
    sick = _first(s.members, healthy=False, alarms=("NOSPACE",))
    odd = _first(s.hosts, clock_offset=90.0, disk_free={"/": 1000}, certificates=(expired,))
    out = _first(s.api_servers, ready=False)
    lost = _first(s.nodes, ready=False)
    return {
        "etcd.txt": _refusal(replace(s, members=sick)),
        "hosts.txt": _refusal(replace(s, hosts=odd)),
        "control-plane.txt": _refusal(replace(s, api_servers=out)),
        "nodes.txt": _refusal(replace(s, nodes=lost, budgets=(budget,), webhooks=(held,))),
        "versions.txt": _refusal(s, Target(kubernetes="1.39.0", etcd="3.4.30")),
    }


def told(name: str) -> Files:
    """Tell one story and return its files by name."""
    return run_virtual(STORIES[name]())  # type: ignore[arg-type]


def write(names: list[str]) -> None:
    """Write the files of these stories anew, of all where none is named."""
    for name in names or STORIES:
        folder = GOLDEN / name
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        for file, text in told(name).items():
            (folder / file).write_text(text)
        print(f"wrote {name}")


if __name__ == "__main__":
    write(sys.argv[1:])

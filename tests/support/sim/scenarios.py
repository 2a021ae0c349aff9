"""End-to-end upgrade scenarios that run in virtual time and produce tests/golden.

Each scenario returns the files that a user would read: the plan (JSON and text), the run's output
and the report. `make golden` regenerates the files. A commit that changes them should explain why
the user-facing output changes.
"""

import io
import shutil
import sys
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from pawl.cli.commands.plan import format_plan
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.engine.effects import Effect
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.events import Aborted, Approved, Paused
from pawl.core.model.facts.cluster import Certificate, ClusterState
from pawl.core.model.kube import facts as inventory
from pawl.core.model.plan import Plan, Target, encode
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.planning import render
from pawl.core.planning.planner import plan as make_plan
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.report import markdown
from pawl.core.report import report as report_model
from pawl.output.live import PlainLines
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.cluster_states import cluster as facts
from support.cluster_states import config as config_for
from support.paths import GOLDEN
from support.sim.groups import grouped
from support.sim.harness import (
    FULL_UPGRADE,
    RUN,
    Crash,
    approve,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
)
from support.sim.rollback import rollback_plan_for

Files = dict[str, str]
Scenario = Callable[[], Awaitable[Files]]
SCENARIOS: dict[str, Scenario] = {}
FAST_POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=60.0, control_plane=60.0, node=30.0))


def scenario(function: Scenario) -> Scenario:
    """Register a scenario under its function name, which is also its directory name in
    tests/golden."""
    SCENARIOS[function.__name__] = function
    return function


class KillBefore:
    """An effect hook that kills the process before the first effect called `name` in a step."""

    def __init__(self, step: str, name: str) -> None:
        self._at = (step, name)

    async def before(self, effect: Effect) -> None:
        if (effect.step, effect.name) == self._at:
            raise Crash

    async def after(self, effect: Effect) -> None:
        return


def plan_files(plan: Plan, name: str = "plan") -> Files:
    files = {f"{name}.json": encode(plan).decode(), f"{name}.txt": render.text(plan) + "\n"}
    return (
        files if plan.is_rollback else {**files, "overview.txt": format_plan(plan, "text") + "\n"}
    )


async def run_and_capture(cluster: SimCluster, plan: Plan, run: str = RUN, kill: str = "") -> str:
    """Run the plan and return the lines that `pawl run` prints; `kill` is "STEP EFFECT"."""
    out = io.StringIO()
    hook = KillBefore(*kill.split()) if kill else None
    earlier = read_run_state(cluster.journal, run)
    screen = PlainLines(plan, set(earlier.done), out)
    screen.resume_from(earlier)
    try:
        await run_plan(cluster, plan, hook=hook, run=run, listener=screen)
    except Crash:
        out.write("-- killed --\n")
    return out.getvalue()


def report(cluster: SimCluster, plan: Plan, run: str = RUN) -> str:
    approval_events = [
        e for e in cluster.journal.events("") if isinstance(e, Approved) and e.digest == plan.digest
    ]
    events = sorted([*approval_events, *cluster.journal.events(run)], key=lambda e: e.at)
    return markdown.render(report_model.build(plan, events, None))


async def successful_upgrade(cluster: SimCluster, target: Target) -> Files:
    """Plan and run a successful upgrade, and return the plan, output and report files."""
    plan = plan_with_drain_forecast(cluster, target)
    output = await run_and_capture(cluster, plan)
    return {**plan_files(plan), "run.txt": output, "report.md": report(cluster, plan)}


# -- successful upgrades --------------------------------------------------------------------------


@scenario
async def in_place() -> Files:
    return await successful_upgrade(SimCluster(elections=None, policy=FAST_POLICY), FULL_UPGRADE)


@scenario
async def machine_replacement() -> Files:
    return await successful_upgrade(grouped(elections=None, policy=FAST_POLICY), FULL_UPGRADE)


@scenario
async def stacked_etcd() -> Files:
    return await successful_upgrade(
        SimCluster(elections=None, policy=FAST_POLICY, stacked=True), FULL_UPGRADE
    )


@scenario
async def kubeadm() -> Files:
    """Upgrade a kubeadm cluster, whose static pods restart when the kubelet is upgraded."""
    cluster = SimCluster(elections=None, policy=FAST_POLICY, kubeadm=True, etcd_version="3.6.8")
    return await successful_upgrade(cluster, FULL_UPGRADE)


@scenario
async def single_control_plane() -> Files:
    """Upgrade a single API server and a single etcd member. The plan warns about the downtime."""
    return await successful_upgrade(
        SimCluster(elections=None, policy=FAST_POLICY, etcd=1, control_planes=1, workers=1),
        FULL_UPGRADE,
    )


@scenario
async def two_minors() -> Files:
    cluster = SimCluster(elections=None, policy=FAST_POLICY, kubernetes="1.35.0", workers=2)
    plan = build_plan(cluster, FULL_UPGRADE, releases={"1.36": "1.36.0"})
    output = await run_and_capture(cluster, plan)
    return {**plan_files(plan), "run.txt": output, "report.md": report(cluster, plan)}


@scenario
async def etcd_downgrade() -> Files:
    cluster = SimCluster(elections=None, policy=FAST_POLICY, etcd_version="3.6.14")
    return await successful_upgrade(cluster, Target(etcd="3.5.33", only=("etcd",)))


@scenario
async def nodes_only() -> Files:
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    ready = plan_with_drain_forecast(cluster, replace(FULL_UPGRADE, only=("etcd", "control-plane")))
    await run_plan(cluster, ready, run="run-0")
    return await successful_upgrade(cluster, Target(kubernetes="1.37.0", only=("nodes",)))


# -- interrupted upgrades -------------------------------------------------------------------------


@scenario
async def approvals() -> Files:
    """Grant all approvals early, except for etcd's point of no return, so that the run has to
    wait."""
    cluster = SimCluster(
        elections=None, policy=replace(FAST_POLICY, approvals=PolicyConfig().approvals)
    )
    plan = plan_with_drain_forecast(cluster, FULL_UPGRADE)
    unapproved = io.StringIO()
    await run_plan(cluster, plan, wait=False, listener=PlainLines(plan, set(), unapproved))
    approve(cluster, plan, "plan", "control-plane-finalize")
    waiting = io.StringIO()
    resume(cluster)
    await run_plan(cluster, plan, wait=False, listener=PlainLines(plan, set(), waiting))
    approve(cluster, plan, "etcd-last-member")
    resume(cluster)
    output = f"{unapproved.getvalue()}-- approved but for etcd --\n{waiting.getvalue()}"
    output += f"-- approved --\n{await run_and_capture(cluster, plan)}"
    return {**plan_files(plan), "run.txt": output, "report.md": report(cluster, plan)}


@scenario
async def killed_and_resumed() -> Files:
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    plan = plan_with_drain_forecast(cluster, FULL_UPGRADE)
    output = await run_and_capture(cluster, plan, kill="etcd/3.6.14/upgrade/etcd-3 start")
    output += await run_and_capture(cluster, plan, kill="control-plane/1.37.0/upgrade/cp-2 start")
    output += await run_and_capture(cluster, plan)
    return {"run.txt": output, "report.md": report(cluster, plan)}


@scenario
async def api_server_never_ready() -> Files:
    """Fail the run and restore the old API server when the new version never becomes ready."""
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    cluster.world.never_ready.add(("kube-apiserver", "1.37.0"))
    plan = plan_with_drain_forecast(cluster, FULL_UPGRADE)
    output = await run_and_capture(cluster, plan)
    return {"run.txt": output, "report.md": report(cluster, plan)}


@scenario
async def paused_and_aborted() -> Files:
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    plan = plan_with_drain_forecast(cluster, FULL_UPGRADE)

    class PauseAt(KillBefore):
        async def before(self, effect: Effect) -> None:
            if (effect.step, effect.name) == self._at:
                now = cluster.world.now
                cluster.journal.append(Paused(at=now, run=RUN, why="payments.", by="ana"))

    out = io.StringIO()
    hook = PauseAt("control-plane/1.37.0/upgrade/cp-2", "stop")
    await run_plan(cluster, plan, hook=hook, listener=PlainLines(plan, set(), out))
    now = cluster.world.now
    cluster.journal.append(Aborted(at=now, run=RUN, why="wrong window.", by="ana"))
    output = out.getvalue() + await run_and_capture(cluster, plan)
    return {"run.txt": output, "report.md": report(cluster, plan)}


@scenario
async def rolled_back() -> Files:
    """Roll back while the upgraded API servers still emulate the old minor version."""
    cluster = SimCluster(elections=None, policy=FAST_POLICY)
    plan = plan_with_drain_forecast(cluster, Target(kubernetes="1.37.0", only=("control-plane",)))
    output = await run_and_capture(cluster, plan, kill="control-plane/1.37.0/upgrade/cp-3 start")
    rollback_plan = rollback_plan_for(cluster, plan)
    output += await run_and_capture(cluster, rollback_plan, "run-back")
    rollback_report = report(cluster, rollback_plan, "run-back")
    return {
        **plan_files(rollback_plan, "rollback"),
        "run.txt": output,
        "report.md": rollback_report,
    }


# -- rejected plans -------------------------------------------------------------------------------


def _refusal(
    state: ClusterState, target: Target = FULL_UPGRADE, evidence: PlanEvidence | None = None
) -> str:
    try:
        plan = make_plan(state, target, config_for(facts()), evidence=evidence)
    except Refused as refused:
        return "".join(f"- {reason}\n" for reason in refused.reasons)
    return render.text(plan) + "\n"


def _first(items: tuple[object, ...], **changes: object) -> tuple[object, ...]:
    return (replace(items[0], **changes), *items[1:])


@scenario
async def refused() -> Files:
    """Show the error messages of each group of preflight checks, with all reasons listed
    together."""
    s = facts()
    expired = Certificate(where="/etc/kubernetes/api.crt", subject="api", not_after=s.taken_at - 60)
    db = inventory.Controller(kind="StatefulSet", namespace="shop", name="db")
    workloads = inventory.Workloads(
        nodes=tuple(inventory.Node(name=n.name) for n in s.nodes),
        controllers=(db,),
        pods=(inventory.Pod(namespace="shop", name="db-0", node="worker-1", owner=db.key),),
        budgets=(
            inventory.Budget(
                namespace="shop", name="db", selector=inventory.Selector(), min_available="1"
            ),
        ),
        hooks=(
            inventory.AdmissionWebhook(
                name="policy.example", service="policy/webhook", resources=("pods",)
            ),
        ),
    )
    moves = forecast_drains(workloads, s, Target(kubernetes="1.37.0"), eviction_timeout=900.0)
    unhealthy_members = _first(s.members, healthy=False, alarms=("NOSPACE",))
    faulty_hosts = _first(
        s.hosts, clock_offset=90.0, disk_free={"/": 1000}, certificates=(expired,)
    )
    unready_servers = _first(s.api_servers, ready=False)
    unready_nodes = _first(s.nodes, ready=False)
    return {
        "etcd.txt": _refusal(replace(s, members=unhealthy_members)),
        "hosts.txt": _refusal(replace(s, hosts=faulty_hosts)),
        "control-plane.txt": _refusal(replace(s, api_servers=unready_servers)),
        "nodes.txt": _refusal(replace(s, nodes=unready_nodes), evidence=PlanEvidence(moves=moves)),
        "versions.txt": _refusal(s, Target(kubernetes="1.39.0", etcd="3.4.30")),
    }


def run_scenario(name: str) -> Files:
    """Run one scenario and return the contents of its files by file name."""
    return run_virtual(SCENARIOS[name]())  # type: ignore[arg-type]


def write(names: list[str]) -> None:
    """Regenerate the golden files of the named scenarios, or of all scenarios if `names` is
    empty."""
    for name in names or SCENARIOS:
        folder = GOLDEN / name
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        for file, text in run_scenario(name).items():
            (folder / file).write_text(text)
        print(f"wrote {name}")


if __name__ == "__main__":
    write(sys.argv[1:])

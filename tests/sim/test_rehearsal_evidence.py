"""The input of a rehearsal, and the effect of its result on approvals, rollbacks and reports.

The sandbox is replaced with one that records its input and returns a prepared result.
"""

import hashlib
import json
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.proposing import propose
from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.rehearsals.rehearse import Sandbox, rehearse
from pawl.app.reporting.report import report_on
from pawl.app.run import run
from pawl.cli.commands.rehearse import offer_rehearsal
from pawl.core.decision.rehearsal_policy import control_plane_hops
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.errors import PawlError, Refused, Unreachable
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Plan, Target
from pawl.core.model.rehearsal import ACCEPT_FAILURE, Rehearsal, Verdict
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.planning.rollback.paths import without_failed_rollbacks
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.ports.artifacts import ArtifactProgress
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.report import html, markdown
from pawl.core.report.proposal import render_comment
from pawl.infra.git import Git
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.messages import StageProgress
from pawl.simulator.cluster import SimCluster, SimSession
from support.groups import replacing
from support.rehearsals import FAILED_ROLLBACK, INCONCLUSIVE, PASSED, store
from support.sim import clusters
from support.sim.gitops import Repo
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import (
    crash_upgrade,
    follow_rollback,
    planned_rollback,
    roll_back,
    running_components,
)

UPGRADE = Goal(kubernetes="1.37.0", only=("control-plane",))
REQUIRED = replace(clusters.FAST_POLICY, require_rehearsal=True)
FILES = {
    "/etc/admission.yaml": b"plugins: [{name: ImagePolicyWebhook, path: plugin.yaml}]",
    "/etc/plugin.yaml": b"""# The old token was hunter1.
imagePolicy: {defaultAllow: false}
clusters: [{name: a, cluster: {server: "https://a:hunter2@example.com"}}]
users: [{name: a, user: {auth-provider: {config: {id-token: hunter3}}}}]""",
    "/etc/scheduler.yaml": b"extenders: [{weight: 1, tlsConfig: {keyData: hunter4}}]",
}


class RecordingSandbox:
    def __init__(self, result: Rehearsal = PASSED, blocker: str | None = None) -> None:
        self.sandbox = Sandbox(blocker=lambda: blocker, rehearse=self._rehearse)
        self.inputs: list[Inputs] = []
        self.snapshot, self.links = b"", -1
        self._result = result

    async def _rehearse(self, inputs: Inputs, report: Callable[[StageProgress], None]) -> Rehearsal:
        self._record(inputs)
        for stage in self._result.stages:
            start = StageProgress(number=1, total=1, name=stage.name, version=stage.version)
            report(replace(start, activity="starting"))
            report(replace(start, result=stage))
        return self._result

    def _record(self, inputs: Inputs) -> None:
        self.inputs.append(inputs)
        self.snapshot = Path(inputs.snapshot).read_bytes()
        self.links = os.stat(inputs.snapshot).st_nlink


class ConfiguredSession(SimSession):
    """A session whose hosts have control plane flags and configuration files."""

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        documents = tuple(Document(component="kube-apiserver", role="x", path=p) for p in FILES)
        return tuple(
            HostConfigSnapshot(
                use=HostUse(
                    host=host,
                    documents=documents,
                    flags=tuple(
                        FlagUse(component=name, flag=f"--v={verbosity}", path="/etc/flags")
                        for name in CONTROL_PLANE
                    ),
                ),
                contents={**FILES, "/etc/kubelet.yaml": b""},
            )
            for host, verbosity in (("cp-1", 2), ("cp-2", 2), ("cp-3", 4))
        )


class UnreadSession(SimSession):
    """A session that cannot read the flags of the controller managers."""

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        readings = []
        for reading in await super().read_host_usage():
            flags = tuple(f for f in reading.use.flags if f.component != "kube-controller-manager")
            readings.append(HostConfigSnapshot(use=replace(reading.use, flags=flags)))
        return tuple(readings)


def configured(cluster: SimCluster) -> SimSession:
    etcd = cluster.world.release("etcd", "3.5.33")
    cluster.world.releases["etcd", "3.5.33", ""] = {**etcd, "etcdutl": "e" * 64}
    return ConfiguredSession(cluster.world, cluster.config, cluster.journal, cluster.lock, "pawl")


async def planned(cluster: SimCluster, goal: Goal = UPGRADE) -> Plan:
    return await plan(cluster.session(), goal)


@virtual
async def test_rehearsal_gets_the_flags_of_the_cluster_and_of_the_plan() -> None:
    cluster, fake = SimCluster(kubeadm=True), RecordingSandbox()
    stops = {"cp-1": GracefulStop(flags=("--shutdown-delay-duration=5s",))}
    upgrade = replace(build_plan(cluster, Target(kubernetes="1.37.0")), graceful_stops=stops)
    result = await rehearse(configured(cluster), upgrade, sandbox=fake.sandbox)
    [inputs], added = fake.inputs, ("--v=2", "--shutdown-delay-duration=5s")
    [hop] = inputs.hops
    assert {(c.version, c.flags) for c in inputs.current.by_name().values()} == {
        ("1.36.0", ("--v=2",))
    }
    assert hop.first_api_server.flags == (*added, "--emulated-version=1.36")
    assert (hop.target.api_server.flags, hop.target.scheduler.flags) == (added, ("--v=2",))
    assert {c.version for c in hop.target.by_name().values()} == {"1.37.0"}
    assert {path: json.loads(data) for path, data in hop.target.api_server.files.items()} == {
        "/etc/admission.yaml": {
            "plugins": [{"name": "ImagePolicyWebhook", "path": "/etc/plugin.yaml"}]
        },
        "/etc/plugin.yaml": {
            "imagePolicy": {"defaultAllow": False},
            "clusters": [{"name": "a"}],
            "users": [{"name": "a"}],
        },
        "/etc/scheduler.yaml": {"extenders": [{"weight": 1}]},
    }
    assert {
        "kubelets",
        "the kube-scheduler flags of cp-3, which differ from cp-1",
        "add-on upgrades",
    } <= set(result.not_rehearsed)


@virtual
async def test_result_is_bound_to_the_plan_the_snapshot_and_the_binaries() -> None:
    cluster, fake, lines = SimCluster(), RecordingSandbox(), list[ArtifactProgress]()
    upgrade = await planned(cluster)
    result = await rehearse(configured(cluster), sandbox=fake.sandbox, report=lines.append)
    assert read_run_state(cluster.journal, APPROVALS).rehearsals == {upgrade.digest: result}
    assert result.snapshot_sha256 == hashlib.sha256(fake.snapshot).hexdigest()
    assert fake.links == 0, "a temporary snapshot with a name would survive kill -9"
    assert {(b.component, b.version) for b in result.binaries} == {
        ("etcd", "3.5.33"),
        *((name, version) for name in CONTROL_PLANE for version in ("1.36.0", "1.37.0")),
    }
    assert not any("checksum" in gap for gap in result.not_rehearsed)
    assert [(line.text, line.transient) for line in lines[-2:]] == [
        ("[1/1] Run 1.36.0 as a baseline: starting", True),
        ("[1/1] Run 1.36.0 as a baseline: completed (0 s)", False),
    ]


@virtual
async def test_binary_that_differs_from_the_planned_one_is_listed_as_not_rehearsed() -> None:
    cluster = SimCluster()
    upgrade = await planned(cluster)
    other = tuple(replace(b, files=dict.fromkeys(b.files, "0" * 64)) for b in upgrade.binaries)
    result = await rehearse(
        configured(cluster), replace(upgrade, binaries=other), sandbox=RecordingSandbox().sandbox
    )
    assert (
        "the hosts' build of kube-apiserver 1.37.0 (its checksum differs)" in result.not_rehearsed
    )


@pytest.mark.parametrize(
    ("target", "hops"),
    [
        (Target(kubernetes="1.37.0"), {"1.36.0": "1.35", "1.37.0": "1.36"}),
        (Target(kubernetes="1.36.0", two_step=False), {"1.36.0": ""}),
        (replacing(Target(kubernetes="1.36.0"), "control-plane"), {"1.36.0": ""}),
        (Target(kubernetes="1.35.3"), {"1.35.3": ""}),
        (Target(kubernetes="1.35.0"), {}),
        (clusters.ETCD, {}),
    ],
)
@virtual
async def test_every_control_plane_upgrade_is_a_hop(target: Target, hops: dict[str, str]) -> None:
    upgrade = build_plan(SimCluster(kubernetes="1.35.1"), target, releases={"1.36": "1.36.0"})
    assert list(control_plane_hops(upgrade).items()) == list(hops.items())


@virtual
async def test_plan_for_the_running_version_is_rehearsed_from_that_version_to_itself() -> None:
    cluster, fake = SimCluster(), RecordingSandbox()
    await planned(cluster, Goal(kubernetes="1.36.0"))
    await rehearse(configured(cluster), sandbox=fake.sandbox)
    assert [hop.target for hop in fake.inputs[0].hops] == [fake.inputs[0].current]


@virtual
async def test_given_snapshot_is_used_only_if_it_is_complete(tmp_path: Path) -> None:
    cluster, fake, file = SimCluster(), RecordingSandbox(), tmp_path / "old.db"
    await planned(cluster)
    content = b"data" + hashlib.sha256(b"data").digest()
    file.write_bytes(content[:-1])
    with pytest.raises(Refused, match="not a complete etcd snapshot"):
        await rehearse(configured(cluster), snapshot=file, sandbox=fake.sandbox)
    assert fake.inputs == []
    file.write_bytes(content)
    result = await rehearse(configured(cluster), snapshot=file, sandbox=fake.sandbox)
    assert fake.snapshot == content
    assert "changes to the cluster since old.db was saved" in result.not_rehearsed


@virtual
async def test_rehearsal_does_not_start_without_valid_input() -> None:
    cluster, fake = clusters.fast_cluster(), RecordingSandbox()
    start = partial(rehearse, sandbox=fake.sandbox)
    with pytest.raises(PawlError, match="no plan yet"):
        await start(configured(cluster))
    with pytest.raises(Refused, match="does not upgrade the control plane"):
        await start(configured(cluster), build_plan(cluster, clusters.ETCD))
    upgrade = await planned(cluster)
    unread = UnreadSession(cluster.world, cluster.config, cluster.journal, cluster.lock, "pawl")
    with pytest.raises(Unreachable, match="flags of kube-controller-manager"):
        await start(unread)
    await run_plan(cluster, upgrade)
    with pytest.raises(Refused, match="Create a new plan"):
        await start(configured(cluster), upgrade)
    assert fake.inputs == []


@virtual
async def test_machine_without_a_sandbox_reports_that_nothing_was_rehearsed() -> None:
    cluster, fake = SimCluster(), RecordingSandbox(blocker="Use Linux.")
    result = await rehearse(configured(cluster), await planned(cluster), sandbox=fake.sandbox)
    assert (result.verdict, result.reason, fake.inputs) == (Verdict.NOT_REHEARSED, "Use Linux.", [])


async def offer(
    cluster: SimCluster, fake: RecordingSandbox, requested: bool | None, answer: bool | None
) -> tuple[int, int]:
    """Offer a rehearsal as `pawl upgrade` does. Return the exit code and the number of prompts."""
    questions = []

    async def prompt(question: str) -> bool:
        questions.append(question)
        return bool(answer)

    code = await offer_rehearsal(
        configured(cluster),
        await planned(cluster),
        "",
        requested=requested,
        prompt=None if answer is None else prompt,
        sandbox=fake.sandbox,
    )
    return code, len(questions)


@pytest.mark.parametrize(
    ("is_required", "requested", "answer", "blocker", "prompts", "rehearsals"),
    [
        pytest.param(False, None, True, None, 1, 1, id="accepted"),
        pytest.param(False, None, False, None, 1, 0, id="declined"),
        pytest.param(False, None, None, None, 0, 0, id="no-terminal"),
        pytest.param(False, None, True, "Use Linux.", 0, 0, id="no-sandbox"),
        pytest.param(False, True, False, None, 0, 1, id="option"),
        pytest.param(False, False, True, None, 0, 0, id="negative-option"),
        pytest.param(True, None, False, None, 0, 1, id="policy"),
    ],
)
@virtual
async def test_upgrade_offers_a_rehearsal_only_if_there_is_a_choice(
    *,
    is_required: bool,
    requested: bool | None,
    answer: bool | None,
    blocker: str | None,
    prompts: int,
    rehearsals: int,
) -> None:
    cluster = SimCluster(policy=replace(REQUIRED, require_rehearsal=is_required))
    fake = RecordingSandbox(blocker=blocker)
    assert await offer(cluster, fake, requested, answer) == (0, prompts)
    assert len(fake.inputs) == rehearsals


@pytest.mark.parametrize(
    ("is_required", "result", "code", "remedy"),
    [
        (False, FAILED_ROLLBACK, 2, ACCEPT_FAILURE),
        (False, INCONCLUSIVE, 3, "To upgrade anyway"),
        (True, FAILED_ROLLBACK, 2, ACCEPT_FAILURE),
    ],
)
@virtual
async def test_upgrade_stops_with_a_remedy_unless_the_rehearsal_passes(
    capsys: pytest.CaptureFixture[str],
    *,
    is_required: bool,
    result: Rehearsal,
    code: int,
    remedy: str,
) -> None:
    cluster = SimCluster(policy=replace(REQUIRED, require_rehearsal=is_required))
    assert (await offer(cluster, RecordingSandbox(result), True, None))[0] == code
    assert remedy in capsys.readouterr().out.splitlines()[-1]


@virtual
async def test_policy_blocks_approval_and_start_until_this_plan_has_passed() -> None:
    """The policy lists no approvals, so only the rehearsal can stop the run."""
    cluster = SimCluster(policy=REQUIRED)
    session = cluster.session()
    older, upgrade = await plan(session, UPGRADE), await plan(session, UPGRADE)
    store(cluster.journal, older, PASSED)
    for result in (None, INCONCLUSIVE, FAILED_ROLLBACK, INCONCLUSIVE):
        if result:
            store(cluster.journal, upgrade, result)
        with pytest.raises(Refused, match="rehearsal"):
            approve(session, upgrade, by="ana")
        await run(session, upgrade, wait=False)
        assert cluster.journal.runs() == ()
    store(cluster.journal, upgrade, PASSED)
    approve(session, upgrade, by="ana")
    assert (await run(session, upgrade)).done
    report = report_on(session)
    for page in (markdown.render(report), html.render(report)):
        assert "The rehearsal passed." in page
        assert "etcd revision 4711" in page
        assert "kube-apiserver --etcd-servers --tls-cert-file" in page


@virtual
async def test_failed_rehearsal_is_accepted_with_a_reason_until_the_next_rehearsal() -> None:
    cluster = SimCluster(policy=REQUIRED)
    upgrade = await planned(cluster)
    approve_as_ana = partial(approve, cluster.session(), upgrade, by="ana")
    store(cluster.journal, upgrade, INCONCLUSIVE)
    with pytest.raises(PawlError, match="has no approval"):
        approve_as_ana(ACCEPT_FAILURE, "plan", why="trust me")
    store(cluster.journal, upgrade, FAILED_ROLLBACK)
    store(cluster.journal, upgrade, INCONCLUSIVE)
    with pytest.raises(PawlError, match="requires a reason"):
        approve_as_ana(ACCEPT_FAILURE)
    approve_as_ana(ACCEPT_FAILURE, why="the Widget is unused")
    approve_as_ana()
    store(cluster.journal, upgrade, FAILED_ROLLBACK)
    with pytest.raises(Refused, match=ACCEPT_FAILURE):
        approve_as_ana()


@virtual
async def test_failed_rehearsal_stops_later_plans_without_the_policy() -> None:
    cluster = clusters.fast_cluster()
    session = cluster.session()
    first = await plan(session, UPGRADE)
    store(cluster.journal, first, FAILED_ROLLBACK)
    accepted, fixed = await plan(session, UPGRADE), await plan(session, UPGRADE)
    for each in (first, accepted, fixed):
        with pytest.raises(Refused, match=ACCEPT_FAILURE):
            approve(session, each, by="ana")
    assert approve(session, accepted, ACCEPT_FAILURE, "plan", by="ana", why="it is unused")
    store(cluster.journal, fixed, PASSED)
    assert approve(session, fixed, by="ana")


@virtual
async def test_policy_does_not_block_etcd_upgrades_or_started_runs() -> None:
    cluster = clusters.fast_cluster()
    upgrade = await crash_upgrade(cluster, clusters.CONTROL_PLANE, "control-plane/", "start")
    cluster.config = replace(cluster.config, policy=REQUIRED)
    assert (await run(cluster.session(), upgrade, wait=False)).done
    assert approve(cluster.session(), build_plan(cluster, clusters.ETCD), by="ana")


@virtual
async def test_rollback_that_failed_in_the_rehearsal_is_not_offered() -> None:
    cluster = clusters.fast_cluster()
    upgrade = await crash_upgrade(cluster, clusters.CONTROL_PLANE, "control-plane/", "start")
    session = cluster.session()
    await session.clock.sleep(60)
    await planned_rollback(session)
    store(cluster.journal, upgrade, FAILED_ROLLBACK)
    with pytest.raises(Refused, match=r"plan's rehearsal.*\n +pawl rollback --to 1\.36\.0"):
        await planned_rollback(session)
    forced = await planned_rollback(session, "", kubernetes="1.36.0")
    assert any("failed in the plan's rehearsal" in f.message for f in forced.findings)
    shown = {s.id: s.rollback.name for s in without_failed_rollbacks(upgrade, {"1.37.0"}).steps}
    base = "control-plane/1.37.0"
    assert [shown[f"{base}/{s}"] for s in ("upgrade/cp-1", "soak", "finalize/cp-1")] == [
        "none",
        "none",
        "snapshot",
    ]


@virtual
async def test_failed_rollback_of_an_earlier_plan_counts_until_a_rehearsal_passes() -> None:
    cluster = clusters.fast_cluster()
    upgrade = await crash_upgrade(cluster, clusters.CONTROL_PLANE, "control-plane/", "start")
    session = cluster.session()
    await session.clock.sleep(60)
    (failed,) = FAILED_ROLLBACK.stages
    passed = replace(failed, status="completed", findings=())
    target = replace(passed, name="target")
    earlier = replace(FAILED_ROLLBACK, stages=(target, failed))
    store(cluster.journal, replace(upgrade, digest="a" * 64), earlier)
    with pytest.raises(Refused, match="rehearsal"):
        await planned_rollback(session)
    later = replace(PASSED, stages=(target, passed), at=1.0)
    store(cluster.journal, replace(upgrade, digest="b" * 64), later)
    assert (await planned_rollback(session)).is_rollback


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_failed_rehearsal_also_applies_after_finalization(kubeadm: bool) -> None:
    cluster = SimCluster(kubeadm=kubeadm, policy=clusters.FAST_POLICY)
    upgrade = build_plan(cluster, Target(kubernetes="1.37.0"))
    assert (await run_plan(cluster, upgrade)).outcome == "done"
    store(cluster.journal, upgrade, FAILED_ROLLBACK)
    with pytest.raises(Refused, match=r"(?s)plan's rehearsal.*--only nodes.*--restore"):
        await planned_rollback(cluster.session())
    await roll_back(cluster, only=("nodes",))
    servers = {v for name, _, v in running_components(cluster.state()) if name == "kube-apiserver"}
    assert servers == {"1.37.0 as 1.37"}


@virtual
async def test_earlier_snapshot_remains_available_after_a_failed_rollback_rehearsal() -> None:
    cluster = clusters.fast_cluster()
    target = Target(kubernetes="1.37.0", etcd="3.6.14")
    upgrade = await crash_upgrade(cluster, target, "control-plane/", "enable-balancer")
    store(cluster.journal, upgrade, FAILED_ROLLBACK)
    with pytest.raises(Refused, match="--restore") as refused:
        await planned_rollback(cluster.session())
    await follow_rollback(
        cluster, RollbackRequest(run=RUN, snapshot=str(refused.value).split()[-1])
    )
    servers = {v for name, _, v in running_components(cluster.state()) if name == "kube-apiserver"}
    assert servers == {"1.36.0 as 1.36"}


@virtual
@pytest.mark.system
async def test_pull_request_comment_shows_the_rehearsal(tmp_path: Path) -> None:
    repo = Repo(tmp_path)
    repo.write(dev={"kubernetes": "1.37.0"})
    proposal = await propose(repo.session("dev", SimCluster()), "dev")
    passed, failed = (
        render_comment(replace(proposal, rehearsal=result)) for result in (PASSED, FAILED_ROLLBACK)
    )
    assert "| Not rehearsed | kubelets |" in passed
    assert "Do not merge" not in passed
    assert "rollback worked" not in passed + failed, "neither result has a completed rollback"
    stages = (replace(FAILED_ROLLBACK.stages[0], status="completed", findings=()),)
    rolled_back = replace(proposal, rehearsal=replace(PASSED, stages=stages))
    assert "rollback worked" in render_comment(rolled_back)
    assert "Do not merge" in failed
    assert "cannot be read. Delete it." in failed
    assert "<b>" not in failed.replace("\\<", "")
    [before], [after] = (
        [line for line in comment.splitlines() if "control-plane/1.37.0/soak" in line]
        for comment in (passed, failed)
    )
    assert ("old-binary" in before, "old-binary" in after) == (True, False)


@virtual
@pytest.mark.system
async def test_merge_is_applied_only_after_its_rehearsal(tmp_path: Path) -> None:
    repo, cluster = Repo(tmp_path), SimCluster(policy=REQUIRED)
    repo.commit("dev: 1.37.0", dev={"kubernetes": "1.37.0"})

    async def apply(result: Rehearsal, accept: str = "") -> object:
        sandbox = RecordingSandbox(result).sandbox
        return await apply_merged(
            repo.session("dev", cluster),
            Git(tmp_path),
            tmp_path / "dev",
            rehearser=lambda _, upgrade: rehearse(configured(cluster), upgrade, sandbox=sandbox),
            accept_rehearsal=accept,
        )

    with pytest.raises(Refused, match=r"(?s)PAWL-R002.*--accept-rehearsal"):
        await apply(FAILED_ROLLBACK)
    with pytest.raises(Refused, match="The control stage failed"):
        await apply(INCONCLUSIVE, accept="trust me")
    assert cluster.journal.runs() == ()
    await apply(FAILED_ROLLBACK, accept="the Widget is unused")
    report = report_on(cluster.session())
    assert (report.outcome, report.approvals[0].name) == ("done", ACCEPT_FAILURE)

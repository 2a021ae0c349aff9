"""Tests of GitOps upgrades through pull requests, with real Git and simulated clusters."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.gitops.applying import apply_merged
from pawl.app.gitops.promotion import promote, revert
from pawl.app.gitops.proposing import describe_checkout, propose
from pawl.app.runs.packs import record_outcomes, run_checks
from pawl.app.runs.progress import RunResult
from pawl.core.model import probe_records
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.settings.schedule import Freeze
from pawl.core.model.verification import Outcome, Phase
from pawl.core.report.indicators import WRITES_LOST
from pawl.core.report.proposal import render_comment
from pawl.core.verify.analysis.pack import Check, Pack
from pawl.infra.git import Git
from pawl.infra.terraform.plan import TerraformPlan, parse_plan
from pawl.simulator.cluster import SimCluster, SimSession
from support.sim.gitops import NEW, OLD, Repo, simulated_terraform_plan
from support.sim.harness import Crash, virtual
from support.terraform_plans import plan_file

pytestmark = pytest.mark.system


@pytest.fixture
def repo(tmp_path: Path) -> Repo:
    return Repo(tmp_path)


async def merge_and_apply(repo: Repo) -> tuple[SimSession, Git, RunResult]:
    """Merge etcd 3.6.14 for dev, apply it, and return the session, repository and run result."""
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    repo.commit("dev: etcd 3.6.14", dev=NEW)
    result = await apply_merged(session, git, repo.at / "dev")
    assert result
    return session, git, result


@virtual
async def test_pull_request_comment_shows_the_plan(repo: Repo) -> None:
    session = repo.session("dev", SimCluster())
    assert "merging does not start an upgrade" in render_comment(await propose(session, "dev"))
    git, folder = Git(repo.at), repo.at / "dev"
    head = f"commit {git.head().id[:12]}"
    assert (describe_checkout(git, folder), describe_checkout(Git(repo.at.parent), folder)) == (
        head,
        "",
    )
    repo.write(dev=NEW)
    assert describe_checkout(git, folder) == f"{head}, with uncommitted changes"
    text = render_comment(replace(await propose(session, "dev"), commit=head))
    assert f"Planned from {head}." in text
    assert text.startswith("### dev: etcd 3.6.14\n")
    assert "etcd 3.5.33 -\\> 3.6.14" in text
    assert "upgrade/etcd-1` |" in text
    assert "Merging also approves these steps:\n\n- Finalization: " in text
    assert session.journal.plans() == (), "an unmerged plan must not await approval"
    repo.write(dev={"etcd": "3.9.1"})
    refused = await propose(session, "dev")
    assert refused.plan is None
    assert "**Do not merge.** pawl refuses to run this:" in render_comment(refused)


@virtual
async def test_only_merged_changes_are_applied(repo: Repo) -> None:
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    repo.write(dev=NEW)
    with pytest.raises(Refused, match="applies only merged changes"):
        await apply_merged(session, git, repo.at / "dev")
    repo.git("switch", "-qc", "etcd")
    repo.commit("dev: etcd 3.6.14", dev=NEW)
    with pytest.raises(Refused, match="is not on the protected branch main: merge it first"):
        await apply_merged(session, git, repo.at / "dev")
    session.config = replace(session.config, gitops=replace(repo.config("dev"), branch="etcd"))
    with pytest.raises(Refused, match="is not on the protected branch main"):
        await apply_merged(session, git, repo.at / "dev")
    with pytest.raises(Refused, match="the branch trunk is not in this checkout"):
        await apply_merged(session, git, repo.at / "dev", branch="trunk")
    session.config = replace(session.config, gitops=repo.config("dev"))
    repo.git("switch", "-q", "--detach", "main")
    repo.git("branch", "-f", "main", "etcd")
    with pytest.raises(Refused, match=r"\(dev: etcd 3\.6\.14\) is newer and also changes"):
        await apply_merged(session, git, repo.at / "dev")
    assert session.journal.runs() == ()


@virtual
async def test_upgrade_in_dev_can_be_promoted_to_prod_and_reverted(repo: Repo) -> None:
    dev, git = SimCluster(), Git(repo.at)
    session = repo.session("dev", dev)
    with pytest.raises(Refused, match="dev has no runs"):
        promote(session, git, "dev", repo.config("prod"), "prod", {})
    repo.commit("dev: etcd 3.6.14", dev=NEW)
    result = await apply_merged(session, git, repo.at / "dev")
    assert result
    assert result.done
    assert await apply_merged(session, git, repo.at / "dev") is None

    session.config = replace(session.config, gitops=replace(repo.config("dev"), soak=3600.0))
    with pytest.raises(Refused, match=r"gitops.soak requires .* more"):
        promote(session, git, "dev", repo.config("prod"), "prod", {})
    session.config = replace(session.config, gitops=repo.config("dev"))
    promotion = promote(session, git, "dev", repo.config("prod"), "prod", {})
    assert promotion == promote(session, git, "dev", repo.config("prod"), "prod", {})
    assert promotion.branch == "promote/prod-etcd-3.6.14"
    assert json.loads(repo.file("prod").read_text()) == {"lab": "prod", **OLD}, "untouched"
    commit_text = repo.git("show", promotion.branch)
    assert "The upgrade completed without incidents." in commit_text
    assert '+  "etcd": "3.6.14"' in commit_text
    assert repo.git("diff", "--name-only", "main", promotion.branch).split() == [
        "prod/versions.auto.tfvars.json"
    ]

    back = await revert(session, git, "dev")
    assert back.before == OLD
    assert (set(back.downgrade_plans), back.blockers) == ({"etcd"}, {})
    assert back.change
    repo.git("merge", "-q", back.change.branch)
    result = await apply_merged(session, git, repo.at / "dev")
    assert result
    assert result.done
    assert {m.version for m in dev.state().members} == {"3.5.33"}


class SlowRequestProber:
    """A prober that reports one slow request and the given number of lost writes."""

    def __init__(self, lost: int = 0) -> None:
        self.lost = lost

    def records(self, start: float, end: float) -> list[probe_records.AnyRecord]:
        ticks = [
            probe_records.Tick(at=end - 2 + n, control_ms=1, loop_ms=1, cpu=0) for n in range(3)
        ]
        slow = probe_records.Request(at=end - 1, probe="api new", op="get", ms=1900, status=200)
        wrote = probe_records.EtcdWrite(
            at=end - 1, writer=1, version=1, ms=2, revision=7, endpoint="etcd-1"
        )
        read = probe_records.ReadBack(at=end, endpoint="etcd-1", lost=self.lost)
        return [*ticks, slow, wrote, read]


@virtual
async def test_missed_target_is_promoted_only_when_accepted_by_name(repo: Repo) -> None:
    session, git, _ = await merge_and_apply(repo)
    session.prober = SlowRequestProber()  # type: ignore[assignment]
    slow = "API through the load balancer, new connections: latency"
    to = repo.config("prod")
    with pytest.raises(
        Refused, match=f"was 1,900 ms.*target: p99 ≤ 1,000 ms.*--accept '{slow}=WHY'"
    ):
        promote(session, git, "dev", to, "prod", {})
    with pytest.raises(Refused, match="--accept 'slow': no metric or check with that name has"):
        promote(session, git, "dev", to, "prod", {slow: "old disks", "slow": "old disks"})
    promotion = promote(session, git, "dev", to, "prod", {slow: "dev has *old* disks"})
    text = repo.git("log", "-1", "--format=%b", promotion.branch)
    assert "Accepted by the author of this commit: dev has \\*old\\* disks" in text
    session.prober = SlowRequestProber(lost=1)  # type: ignore[assignment]
    with pytest.raises(Refused, match=r"1 of 1 acknowledged etcd writes lost.*cannot be accepted"):
        promote(session, git, "dev", to, "prod", {slow: "", WRITES_LOST: "it was not needed"})


@virtual
async def test_failed_post_upgrade_check_blocks_promotion(repo: Repo) -> None:
    session, git, result = await merge_and_apply(repo)
    why = "smoke: ./smoke.sh ended with 1"
    record_outcomes(
        session, result.run, [Outcome(check="smoke", phase="after", verdict="fail", why=why)]
    )
    to = repo.config("prod")
    with pytest.raises(Refused, match=r"smoke.sh ended with 1.*--accept 'smoke=WHY'"):
        promote(session, git, "dev", to, "prod", {})
    promotion = promote(session, git, "dev", to, "prod", {"smoke": "its certificate had expired"})
    text = repo.git("log", "-1", "--format=%b", promotion.branch)
    assert "smoke: fail. Accepted by the author of this commit: its certificate" in text


@virtual
async def test_interrupted_check_blocks_promotion(repo: Repo) -> None:
    session, git, result = await merge_and_apply(repo)

    class CrashingRunner:
        pack = Pack(pack="shop", checks=(Check(name="smoke", when=("after",), run=("x",)),))

        async def one(self, check: Check, phase: Phase) -> Outcome:
            raise Crash

    session.pack_runners = (CrashingRunner(),)  # type: ignore[assignment]
    with pytest.raises(Crash):
        await run_checks(session, result.run, "after", print)
    with pytest.raises(Refused, match="smoke did not finish"):
        promote(session, git, "dev", repo.config("prod"), "prod", {})


@virtual
async def test_failure_in_an_earlier_run_still_blocks_promotion(repo: Repo) -> None:
    """The etcd upgrade lost writes. The Kubernetes upgrade that followed lost none."""
    session, git, _ = await merge_and_apply(repo)
    upgraded_at = session.clock.now()
    repo.commit("dev: 1.37", dev=NEW | {"kubernetes": "1.37.0"})
    assert await apply_merged(session, git, repo.at / "dev")

    class FirstRunProber(SlowRequestProber):
        def records(self, start: float, end: float) -> list[probe_records.AnyRecord]:
            return super().records(start, end) if end <= upgraded_at else []

    session.prober = FirstRunProber(lost=1)  # type: ignore[assignment]
    slow = {"API through the load balancer, new connections: latency": "old disks"}
    with pytest.raises(Refused, match=r"1 of 1 acknowledged etcd writes lost.*cannot be accepted"):
        promote(session, git, "dev", repo.config("prod"), "prod", slow)
    session.prober = FirstRunProber()  # type: ignore[assignment]
    promotion = promote(session, git, "dev", repo.config("prod"), "prod", slow)
    text = repo.git("log", "-1", "--format=%b", promotion.branch)
    assert text.count("Runs in dev:") == 2
    assert "\n- Targets were missed: " in text, "each statement of the verdict has its own line"
    repo.git("merge", "-q", promotion.branch)
    session.prober = None
    repo.commit("dev: 1.37.1", dev=NEW | {"kubernetes": "1.37.1"})
    assert await apply_merged(session, git, repo.at / "dev")
    assert promote(session, git, "dev", repo.config("prod"), "prod", {}).commit, (
        "the etcd version was already promoted"
    )


@virtual
async def test_revert_reports_versions_that_cannot_be_downgraded(repo: Repo) -> None:
    repo.commit("first", dev={"kubernetes": "1.35.0"})
    repo.commit("a slip", dev={"kubernetes": "1.37"})
    repo.commit("dev: 1.37", dev={"kubernetes": "1.37.0"})
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    assert await apply_merged(session, git, repo.at / "dev")
    back = await revert(session, git, "dev")
    assert back.change is None
    assert "kubernetes" in back.blockers


class FakeTerraform:
    """A fake Terraform that returns a plan from tests/cases/terraform."""

    def __init__(self, case: str, directory: Path) -> None:
        self.directory = directory
        self.plans(simulated_terraform_plan(case))
        self.applied = 0
        self.outside: tuple[Path, ...] = ()

    def plans(self, text: str) -> None:
        self._plan = parse_plan(text)

    async def prepare(self) -> None:
        return

    def modules(self) -> tuple[Path, ...]:
        return self.outside

    async def plan(self) -> TerraformPlan:
        return self._plan

    def discard(self) -> None:
        return

    async def apply(self) -> None:
        self.applied += 1


@virtual
async def test_merge_is_rejected_if_terraform_would_replace_machines_directly(repo: Repo) -> None:
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    terraform = FakeTerraform("two members", repo.at / "dev")
    proposal = await propose(session, "dev", terraform)
    assert len(proposal.policy_violations) >= 2
    assert "**Do not merge.** pawl would refuse to apply this Terraform plan" in render_comment(
        proposal
    )
    with pytest.raises(Refused, match="Terraform's plan is not allowed: etcd-1"):
        await apply_merged(session, git, repo.at / "dev", terraform)
    assert terraform.applied == 0


@virtual
async def test_terraform_changes_wait_for_the_end_of_a_freeze(repo: Repo) -> None:
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    terraform = FakeTerraform("nothing", repo.at / "dev")
    new_output = {"output_changes": {"url": {"actions": ["create"], "after": "shop.example"}}}
    terraform.plans(json.dumps(json.loads(simulated_terraform_plan("nothing")) | new_output))
    unfrozen, freeze = session.config, Freeze(begin="2000-01-01", until="2099-01-01", reason="Sale")
    session.config = replace(unfrozen, policy=replace(unfrozen.policy, freeze=(freeze,)))
    result = await apply_merged(session, git, repo.at / "dev", terraform)
    assert result
    assert result.ended
    assert (result.ended.outcome, terraform.applied) == ("waiting", 0)
    assert "Sale" in result.ended.why
    session.config = unfrozen
    assert await apply_merged(session, git, repo.at / "dev", terraform) is None
    assert terraform.applied == 1


@virtual
async def test_terraform_state_of_another_cluster_is_rejected(repo: Repo) -> None:
    """pawl would otherwise apply this environment's configuration to that cluster."""
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    terraform = FakeTerraform("nothing", repo.at / "dev")
    assert (await propose(session, "dev", terraform)).policy_violations == ()
    terraform.plans(plan_file("nothing").read_text())
    assert len((await propose(session, "dev", terraform)).policy_violations) == 1
    with pytest.raises(Refused, match="another cluster: the Terraform state contains none"):
        await apply_merged(session, git, repo.at / "dev", terraform)


@virtual
async def test_unmerged_module_outside_the_environment_directory_is_rejected(repo: Repo) -> None:
    session, git = repo.session("dev", SimCluster()), Git(repo.at)
    module = repo.at / "modules" / "etcd"
    terraform = FakeTerraform("two members", repo.at / "dev")
    module.mkdir(parents=True)
    (module / "main.tf").write_text("# not merged")
    terraform.outside = (module,)
    with pytest.raises(Refused, match=r"etcd differs from commit .* in modules/"):
        await apply_merged(session, git, repo.at / "dev", terraform)
    assert "uncommitted changes" in describe_checkout(git, repo.at / "dev", module)
    root = FakeTerraform("two members", module)
    with pytest.raises(Refused, match=r"etcd differs from commit .* in modules/"):
        await apply_merged(session, git, repo.at / "dev", root)


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("{", "is not valid JSON"),
        ("[]", "must contain a JSON object"),
        ('{"lab": "x"}', "specifies no version"),
        ('{"etcd": "3.6"}', "is not an exact release"),
        ('{"kubernetes": 1}', "is not an exact release"),
    ],
)
@virtual
async def test_invalid_versions_file_is_reported(repo: Repo, written: str, expected: str) -> None:
    repo.file("dev").write_text(written)
    with pytest.raises(ConfigError, match=expected):
        await propose(repo.session("dev", SimCluster()), "dev")

"""The etcd version that a plan gets by default where kubeadm manages etcd."""

from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.gitops import versions_file
from pawl.app.gitops.desired_plan import plan_for_versions
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan, plan_with_state
from pawl.app.planning.plan_verification import verified_plan
from pawl.app.runs.progress import SILENT
from pawl.core.adapters.kube.kubeadm_config import parse_state
from pawl.core.model.errors import ArtifactError, ConfigError, Refused
from pawl.core.model.plan import Plan
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.default_etcd import DEFAULT, required
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.computed_plans import computed_plan
from support.sim.harness import build_plan as simulated_plan
from support.sim.harness import run_plan, virtual

GOAL = Goal(kubernetes="1.37.0")
HINT = "`--etcd keep`"
KNOWN = latest_patches_by_minor(default_release_data().releases)


def cluster(kubernetes: str = "1.36.0", etcd: str = "3.6.8", *, kubeadm: bool = True) -> SimCluster:
    return SimCluster(
        kubeadm=kubeadm, kubernetes=kubernetes, etcd_version=etcd, workers=1, elections=None
    )


def messages(upgrade_plan: Plan) -> dict[str, str]:
    return {f.code.removeprefix("PAWL-"): f.message for f in upgrade_plan.findings}


@pytest.mark.parametrize(
    ("kubernetes", "etcd", "goal", "expected"),
    [
        ("1.31.4", "3.5.15", Goal(kubernetes="1.32.3"), "3.5.32"),
        ("1.31.4", "3.5.15", Goal(kubernetes="1.34.3"), "3.6.11"),
        ("1.33.4", "3.5.21", Goal(kubernetes="1.34.3", releases={"3.6": "3.6.14"}), "3.6.14"),
        ("1.34.3", "3.6.5", Goal(kubernetes="1.35.0"), "3.6.11"),
        ("1.36.0", "3.6.8", GOAL, "3.7.0"),
        ("1.36.0", "3.6.8", replace(GOAL, only=("etcd", "control-plane")), "3.7.0"),
        ("1.36.0", "3.6.8", replace(GOAL, only=("control-plane",)), ""),
        ("1.36.0", "3.6.8", replace(GOAL, etcd="keep"), ""),
        ("1.36.0", "3.6.8", Goal(kubernetes="1.36.2"), ""),
        ("1.36.0", "3.7.3", GOAL, ""),
        ("1.37.0", "3.6.8", GOAL, ""),
    ],
)
def test_default_etcd_version(kubernetes: str, etcd: str, goal: Goal, expected: str) -> None:
    async def make() -> Plan:
        sim = cluster(kubernetes, etcd)
        return await computed_plan(goal, sim.config, sim.state(), newest_releases=KNOWN)

    upgrade_plan = run_virtual(make())
    assert upgrade_plan.target.etcd == expected
    assert ("E033" in messages(upgrade_plan)) == bool(expected)
    assert any(step.id.startswith("etcd/") for step in upgrade_plan.steps) == bool(expected)


@virtual
async def test_plan_explains_the_default_and_warns_after_an_opt_out() -> None:
    default = messages(await plan(cluster().session(), GOAL))
    assert default["E033"] == "is upgraded to 3.7.0, because kubeadm 1.37 installs 3.7.0."
    assert "E025" not in default
    assert "E025" in messages(await plan(cluster().session(), replace(GOAL, etcd="keep")))


@virtual
async def test_external_etcd_is_not_upgraded_by_default() -> None:
    assert (await plan(cluster(kubeadm=False).session(), GOAL)).target.etcd == ""


@pytest.mark.parametrize(
    ("section", "expected"),
    [
        ("{local: {imageTag: 3.6.8-0}}", ""),
        ("{local: {imageTag: custom}}", ""),
        ("{local: {imageTag: v3.6.14}}", "3.6.14"),
        ("{external: {endpoints: ['https://127.0.0.1:2379']}}", ""),
    ],
)
def test_default_follows_kubeadm_config(section: str, expected: str) -> None:
    async def make() -> Plan:
        sim = cluster()
        sim.world.kubeadm_settings = parse_state(f"etcd: {section}")
        return await plan(sim.session(), GOAL)

    assert run_virtual(make()).target.etcd == expected


@virtual
async def test_only_refusals_caused_by_the_default_name_the_opt_out() -> None:
    sim = cluster()
    sim.world.hosts["cp-1"].flags["etcd"] = ("--enable-v2=true",)
    state = sim.state()
    state = replace(state, members=tuple(replace(m, alarms=("NOSPACE",)) for m in state.members))
    with pytest.raises(Refused) as refused:
        await computed_plan(GOAL, sim.config, state, newest_releases=KNOWN)
    hinted = {reason.split()[0]: HINT in reason for reason in refused.value.reasons}
    assert (hinted["PAWL-E012"], hinted["PAWL-E003"]) == (True, False)


@virtual
async def test_missing_artifact_of_the_default_names_the_opt_out() -> None:
    async def missing(*_: object) -> Any:
        error = ArtifactError("no source has this release")
        error.component = "etcd"
        raise error

    sim = cluster()
    with pytest.raises(ArtifactError, match=HINT):
        await computed_plan(GOAL, sim.config, sim.state(), newest_releases=KNOWN, pin=missing)


@pytest.mark.parametrize(
    ("version", "option"),
    [("3.5.32", "3.5"), ("1.33.4", "1.33"), ("3.6.11", ""), ("1.34.3", ""), ("1.32.3", "")],
)
@virtual
async def test_missing_intermediate_release_names_its_option(version: str, option: str) -> None:
    async def missing(*_: object) -> Any:
        error = ArtifactError("no source has this release")
        error.version = version
        raise error

    sim, goal = cluster("1.32.3", "3.5.21"), Goal(kubernetes="1.34.3", releases={"1.33": "1.33.4"})
    with pytest.raises(ArtifactError) as raised:
        await computed_plan(goal, sim.config, sim.state(), newest_releases=KNOWN, pin=missing)
    assert str(raised.value).partition("--release ")[2].partition("=")[0] == option


@pytest.mark.parametrize("etcd", ["", "keep"])
def test_plan_from_another_machine_passes_verification(etcd: str) -> None:
    async def verify() -> None:
        session = cluster().session()
        upgrade_plan, _ = await plan_with_state(session, replace(GOAL, etcd=etcd))
        assert await verified_plan(session, upgrade_plan, SILENT) == upgrade_plan

    run_virtual(verify())


@pytest.mark.parametrize(("entry", "expected"), [("", "3.7.0"), (', "etcd": "keep"', "")])
def test_gitops_file_can_opt_out(entry: str, expected: str) -> None:
    requested = versions_file.parse(f'{{"kubernetes": "1.37.0"{entry}}}', "versions.json")

    async def make() -> Plan:
        return await plan_for_versions(cluster().session(), requested)

    upgrade_plan = run_virtual(make())
    assert (upgrade_plan.target.etcd, upgrade_plan.target.requested) == (expected, requested)


def test_gitops_file_needs_a_version_besides_keep() -> None:
    with pytest.raises(ConfigError, match="specifies no version"):
        versions_file.parse('{"etcd": "keep"}', "versions.json")


@pytest.mark.parametrize("minor", range(24, 37))
def test_cluster_with_kubeadms_own_etcd_gets_a_plan_for_the_next_minor(minor: int) -> None:
    source, target = (
        required(default_release_data(), DEFAULT, Minor(1, n)) for n in (minor, minor + 1)
    )
    assert source
    assert target

    async def make() -> Plan:
        sim = cluster(f"1.{minor}.0", str(source))
        return await computed_plan(
            Goal(kubernetes=f"1.{minor + 1}"), sim.config, sim.state(), newest_releases=KNOWN
        )

    final = Version.parse(run_virtual(make()).target.etcd or str(source))
    assert final >= target
    assert final.minor_line == target.minor_line


@virtual
async def test_run_of_several_minors_ends_with_the_default_etcd() -> None:
    sim = cluster("1.31.4", "3.5.15")
    upgrade_plan = await computed_plan(
        Goal(kubernetes="1.34.3"), sim.config, sim.state(), newest_releases=KNOWN
    )
    result = await run_plan(
        sim, simulated_plan(sim, upgrade_plan.target, releases={"1.32": "1.32.3", "1.33": "1.33.4"})
    )
    assert result.outcome == "done", result.why
    assert {member.version for member in sim.state().members} == {"3.6.11"}

"""`pawl plan`: parsing options, resolving minors to releases, exit codes and files."""

import json
from inspect import signature
from pathlib import Path
from typing import Any, cast

import anyio
import msgspec
import pytest
from msgspec.structs import replace

from pawl.app.check.plan_evidence import PreflightResult, validate_flags_on_hosts
from pawl.app.planning.goal import Goal, resolve_target
from pawl.app.planning.releases import releases_by_minor
from pawl.cli.application import app
from pawl.cli.commands.plan import format_plan, refusal_code
from pawl.cli.commands.plan import plan as command
from pawl.cli.facts import saved_state
from pawl.cli.goal import parse_goal
from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.findings import Code, finding
from pawl.core.model.plan import Plan, Target, decode, encode
from pawl.core.model.version import Minor, Version
from pawl.core.ports.hosts import Runtime
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import default_release_data
from support.cluster_states import cluster, config
from support.computed_plans import computed_plan

KNOWN = {Minor(1, 37): Version.parse("1.37.2"), Minor(3, 6): Version.parse("3.6.12")}


class FakeFlagValidator:
    """Fake hosts whose staged kube-apiserver rejects one flag."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, str, str]] = []

    async def flag_errors(
        self, host: str, component: str, version: str, flags: object
    ) -> tuple[str, ...]:
        self.requests.append((host, component, version))
        return ("unknown flag: --gone",) if component == "kube-apiserver" else ()


def make_plan(goal: Goal, state: ClusterState, **more: object) -> Plan:
    async def scenario() -> Plan:
        return await computed_plan(goal, config(state), state, **{"newest_releases": KNOWN, **more})  # type: ignore[arg-type]

    return anyio.run(scenario)


def test_all_option_errors_are_reported_together() -> None:
    with pytest.raises(ConfigError) as caught:
        parse_goal(
            to="latest",
            only=["pods"],
            release=["1.37"],
        )
    assert len(caught.value.problems) == 3
    with pytest.raises(ConfigError, match=r"--to 1\.37"):
        parse_goal()


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"to": "1.37", "only": ["etcd"]}, "--to 1.37: --only excludes control-plane and nodes"),
        ({"to": "1.37", "etcd": "3.6", "pool": "gpu"}, "--etcd 3.6: --pool excludes etcd"),
        ({"to": "1.37", "release": ["1.37=1.36.3"]}, "1.36.3 is not a release of 1.37"),
    ],
)
def test_contradictory_options_are_rejected(options: dict[str, Any], error: str) -> None:
    """Regression test: the first two reported nothing to do, and the last planned for 1.36.3."""
    with pytest.raises(ConfigError) as caught:
        parse_goal(**options)
    [problem] = caught.value.problems
    assert error in problem


def test_minor_never_resolves_below_the_running_patch() -> None:
    """Regression test: outdated release data turned `--to 1.37` into a downgrade."""
    for runs, means in (("1.37.1", "1.37.2"), ("1.37.4", "1.37.4")):
        state = cluster(kubernetes=runs, kubelet="1.36.0")
        assert make_plan(parse_goal(to="1.37"), state).target.kubernetes == means
    reported = parse_goal(to="1.37", release=["1.37=1.37.1"])
    assert make_plan(reported, cluster(kubernetes="1.37.4")).target.kubernetes == "1.37.1"


def test_option_values_may_be_repeated_or_comma_separated() -> None:
    goal = parse_goal(to="1.37", only=["etcd,nodes", "control-plane"])
    assert goal.only == ("etcd", "nodes", "control-plane")
    assert parse_goal(to="1.37", pool="gpu").only == ("nodes",)


@pytest.mark.parametrize(
    "words",
    [
        "--to 1.37.0 --etcd 3.6.14",
        "--etcd 3.6.14 --only etcd",
        "--to 1.37.0 --pool gpu --only nodes",
        "--to 1.37.0 --single-step",
        "--to 1.44.0 --allow-untested",
        "--to 1.37.0 --etcd keep --only nodes",
    ],
)
def test_target_round_trips_to_its_options(words: str) -> None:
    _, bound, _ = app.parse_args(["plan", *words.split()])
    names = signature(parse_goal).parameters.keys()
    goal = parse_goal(**{k: v for k, v in bound.arguments.items() if k in names})

    assert resolve_target(goal, {}).options == words


def test_minor_resolves_to_the_newest_known_patch() -> None:
    target = make_plan(parse_goal(to="1.37", etcd="3.6"), cluster()).target
    assert (target.kubernetes, target.etcd) == ("1.37.2", "3.6.12")


def test_unknown_minor_needs_an_explicit_release() -> None:
    with pytest.raises(ConfigError, match=r"1\.44"):
        resolve_target(parse_goal(to="1.44"), {})
    assert resolve_target(parse_goal(to="1.44"), {"1.44": "1.44.1"}).kubernetes == "1.44.1"


def test_minor_resolves_to_the_newer_of_the_known_and_the_running_patch() -> None:
    assert releases_by_minor({}, KNOWN, ["1.37.0", "3.6.14"]) == {"1.37": "1.37.2", "3.6": "3.6.14"}


def test_exact_versions_take_precedence_over_the_newest_patch() -> None:
    for to, release, exact in (("1.37", ["1.37=1.37.1"], "1.37.1"), ("v1.37.0", [], "1.37.0")):
        assert make_plan(parse_goal(to=to, release=release), cluster()).target.kubernetes == exact


def test_staged_binary_that_rejects_a_flag_blocks_the_plan() -> None:
    """Only binaries with a verified checksum are run."""
    state = cluster()
    staged = {"cp-1": {"1.37.0": {"kube-apiserver": "0" * 64}}, "cp-2": {"1.37.0": {}}}
    for host, ready in staged.items():
        state = edits.installed(state, host, "kube-apiserver", staged=ready)
    flag_validator = FakeFlagValidator()

    async def check(state: ClusterState, target: Target, releases: object) -> PreflightResult:
        runtime = cast("Runtime", flag_validator)
        rejections = await validate_flags_on_hosts(state, target, runtime)
        return PreflightResult(PlanEvidence(), rejections)

    with pytest.raises(Refused, match="unknown flag: --gone"):
        make_plan(parse_goal(to="1.37.0"), state, check_compatibility=check)
    assert flag_validator.requests == [("cp-1", "kube-apiserver", "1.37.0")]


def test_only_unread_sources_make_exit_code_3() -> None:
    incomplete = replace(cluster(), unread=(Unread(source="kube-apiserver cp-1", why="timed out"),))
    with pytest.raises(Refused) as caught:
        make_plan(parse_goal(to="1.37.0"), incomplete)
    assert refusal_code(caught.value) == 3
    blockers = [finding(code, "x", "y", "z") for code in (Code.ETCD_MEMBER_DOWN, Code.STATE_UNREAD)]
    assert refusal_code(Refused(["PAWL-H001 y"], blockers)) == 2


def test_saved_state_is_planned_offline(tmp_path: Path) -> None:
    bare, wrapped = tmp_path / "bare.json", tmp_path / "wrapped.json"
    state = cluster()
    bare.write_bytes(msgspec.json.encode(state))
    wrapped.write_bytes(msgspec.json.encode({"state": state, "complete": True}))
    assert saved_state(bare) == saved_state(wrapped) == state
    for wrong in ('{"cluster": 3}', '{"hosts":' + "[" * 20_000):
        bare.write_text(wrong)
        with pytest.raises(ConfigError, match="not a saved state"):
            saved_state(bare)
    with pytest.raises(ConfigError, match="not a saved state"):
        saved_state(tmp_path / "missing.json")
    bare.write_text('{"cluster": "a", "taken_at": 0}')
    with pytest.raises(ConfigError, match="contains no host or component"):
        saved_state(bare)
    first, *others = state.nodes
    for changed in (
        replace(state, taken_at=1e300),
        replace(state, nodes=(replace(first, kubelet="v1.3x"), *others)),
    ):
        bare.write_bytes(msgspec.json.encode(changed))
        with pytest.raises(ConfigError, match=r"not a saved state|invalid version 'v1\.3x'"):
            saved_state(bare)


def reviewer(tmp_path: Path, state: ClusterState) -> tuple[Path, Path]:
    """Write a pawl.yaml and a saved state for a workstation that has no credentials or DNS
    access."""
    conf = msgspec.to_builtins(config(state))
    conf["load_balancer"] = None
    conf["ssh"] = {"key": "/nowhere/key", "known_hosts": "/nowhere/known_hosts"}
    conf["api"] = {"endpoint": "https://api.invalid:6443", "kubeconfig": "/nowhere/kubeconfig"}
    file, saved = tmp_path / "pawl.yaml", tmp_path / "status.json"
    file.write_bytes(msgspec.json.encode(conf))
    saved.write_bytes(msgspec.json.encode(state))
    return file, saved


def test_reviewer_needs_no_credential(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file, saved = reviewer(tmp_path, cluster())
    assert command(to="1.37", etcd="3.6", from_state=saved, config=file, output="json") == 0
    target = json.loads(capsys.readouterr().out)["target"]
    assert (
        target["kubernetes"]
        == latest_patches_by_minor(default_release_data().releases)[Minor(1, 37)].__str__()
    )
    assert (
        target["etcd"]
        == latest_patches_by_minor(default_release_data().releases)[Minor(3, 6)].__str__()
    )


def test_plan_from_a_saved_state_reports_that_workloads_were_not_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, saved = reviewer(tmp_path, cluster())
    assert command(to="1.37", etcd="3.6", from_state=saved, config=file) == 0
    out = capsys.readouterr().out
    assert "Not checked: workloads (planned from a saved state)" in out


def test_state_of_another_cluster_is_refused(tmp_path: Path) -> None:
    state = cluster()
    file, saved = reviewer(tmp_path, state)
    first, *others = state.hosts
    for changed, why in (
        (replace(state, cluster="prod"), "is for the cluster `prod`"),
        (replace(state, hosts=(replace(first, address="198.18.9.9"), *others)), "198.18.9.9"),
        (replace(state, hosts=tuple(others)), f"{first.name} is in pawl.yaml but not in this file"),
        (replace(state, hosts=(*state.hosts, replace(first, name="more"))), "more is in this file"),
    ):
        saved.write_bytes(msgspec.json.encode(changed))
        with pytest.raises(ConfigError, match=why):
            command(to="1.37", from_state=saved, config=file)


def test_swapped_kubernetes_and_etcd_versions_are_rejected() -> None:
    """The versions look alike, and one table contains the releases of both projects."""
    with pytest.raises(ConfigError, match=r"--to 3\.6 is invalid: Kubernetes versions") as caught:
        parse_goal(to="3.6", etcd="1.37.0")
    assert len(caught.value.problems) == 2


def test_all_formats_and_the_file_hold_the_same_plan(tmp_path: Path) -> None:
    upgrade_plan = make_plan(parse_goal(to="1.37.0"), cluster())
    assert decode(format_plan(upgrade_plan, "json").encode()) == upgrade_plan
    out = tmp_path / "plan.json"
    write_atomic(out, encode(upgrade_plan))
    assert decode(out.read_bytes()) == upgrade_plan
    assert out.stat().st_mode & 0o777 == 0o600
    assert upgrade_plan.digest in format_plan(upgrade_plan, "text", details=True)
    assert upgrade_plan.digest[:12] in format_plan(upgrade_plan, "table")
    import yaml

    assert yaml.safe_load(format_plan(upgrade_plan, "yaml")) == json.loads(
        format_plan(upgrade_plan, "json")
    )

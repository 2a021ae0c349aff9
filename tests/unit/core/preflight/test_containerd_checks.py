"""Findings about containerd, with and without `--containerd`."""

import pytest
from msgspec.structs import replace

from pawl.cli.goal import parse_goal
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Target
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.version import printed_version
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from support.cluster_states import cluster, config
from support.groups import in_groups

UPGRADE = Target(kubernetes="1.37.0")
WITH_RUNTIME = replace(UPGRADE, containerd="2.2.0")


def running(version: str, *, packaged: bool = False) -> ClusterState:
    state = cluster()
    for node in state.nodes:
        state = edits.node(state, node.name, runtime=f"containerd://{version}~ds1")
        state = edits.started(state, node.host, "containerd", version)
        state = edits.installed(state, node.host, "containerd", packaged=packaged)
    return state


def findings(state: ClusterState, target: Target, packages: str = "") -> tuple[Finding, ...]:
    settings = replace(config(state), artifacts=ArtifactsConfig(containerd_packages=packages))
    return checks.run(
        checks.Facts(state=state, target=target, config=settings, evidence=PlanEvidence())
    )


def codes(state: ClusterState, target: Target, packages: str = "") -> set[tuple[str, bool]]:
    return {(f.code, f.is_blocking) for f in findings(state, target, packages)}


@pytest.mark.parametrize(("version", "blocks"), [("1.5.18", True), ("1.7.28", False)])
def test_old_runtime_is_reported_with_a_remedy_that_removes_the_finding(
    version: str, blocks: bool
) -> None:
    state = running(version)
    assert codes(state, UPGRADE) == {("PAWL-U008", blocks)}
    assert all("--containerd" in f.remedy for f in findings(state, UPGRADE))
    assert codes(state, WITH_RUNTIME) == set()


def test_requested_version_is_checked_instead_of_the_installed_one() -> None:
    downgrade = replace(UPGRADE, containerd="1.7.28")
    assert codes(running("2.2.0"), downgrade) == {("PAWL-U008", False), ("PAWL-H040", False)}


def test_runtime_that_pawl_cannot_upgrade_still_blocks() -> None:
    state = edits.installed(running("1.5.18"), "worker-1", "containerd", selected_version="")
    assert codes(state, WITH_RUNTIME) == {("PAWL-U008", True), ("PAWL-H040", False)}


def test_other_runtimes_and_replaced_machines_are_left_unchanged() -> None:
    state = edits.node(running("2.2.0"), "worker-1", runtime="cri-o://1.36.0")
    assert [(f.code, f.subject) for f in findings(state, WITH_RUNTIME)] == [
        ("PAWL-H040", "node worker-1")
    ]
    assert ("PAWL-H040", False) in codes(in_groups(running("1.7.28"), "worker"), WITH_RUNTIME)


@pytest.mark.parametrize(
    ("packaged", "packages", "expected"),
    [
        (True, "/repo", set()),
        (True, "", {("PAWL-H041", False)}),
        (False, "/repo", {("PAWL-H041", True)}),
    ],
)
def test_installation_method_must_match_the_host(
    packaged: bool, packages: str, expected: set[tuple[str, bool]]
) -> None:
    assert codes(running("1.7.28", packaged=packaged), WITH_RUNTIME, packages) == expected


def test_failed_containerd_unit_on_a_cri_o_node_does_not_block() -> None:
    state = edits.installed(
        cluster(), "worker-1", "containerd", selected_version="1.6.20", state="failed"
    )
    assert codes(state, UPGRADE) == set()


@pytest.mark.parametrize(
    ("output", "version"),
    [
        ("containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u3", "1.6.20"),
        ("containerd containerd.io 1.7.27 05044ec0", "1.7.27"),
        ("containerd github.com/containerd/containerd/v2 v2.1.4 75cb2b71", "2.1.4"),
        ("containerd github.com/containerd/containerd/v2 2.1.9+unknown ", "2.1.9"),
        ("containerd x ../../etc", ""),
        ("", ""),
    ],
)
def test_version_is_read_from_the_output_of_each_build(output: str, version: str) -> None:
    assert printed_version("containerd", output) == version


@pytest.mark.parametrize("value", ["2.1", "v", "2.2.0-rc.1", "1.5.18", "../2.1.9"])
def test_option_needs_an_exact_supported_release(value: str) -> None:
    assert parse_goal(to="1.37", containerd="v2.1.9").containerd == "2.1.9"
    with pytest.raises(ConfigError, match="--containerd"):
        parse_goal(to="1.37", containerd=value)


@pytest.mark.parametrize(
    ("used", "version", "message"),
    [
        (("pull-schema-1-image",), "2.2.1", "pull-schema-1-image (unavailable in 2.2)."),
        (("go-plugin-library", "newer-id"), "2.0.5", ": go-plugin-library, newer-id."),
        (None, "2.2.1", "`ctr deprecations list` failed."),
        (("pull-schema-1-image",), "1.7.28", ""),
        ((), "2.2.1", ""),
    ],
)
def test_deprecation_warnings_are_reported_before_a_new_minor_version(
    used: tuple[str, ...] | None, version: str, message: str
) -> None:
    state, target = running("1.7.27"), Target(containerd=version)
    evidence = PlanEvidence(uses=(HostUse(host="worker-1", runtime_deprecations=used),))
    found = checks.run(
        checks.Facts(state=state, target=target, config=config(state), evidence=evidence)
    )
    assert [f.message.endswith(message) for f in found] == [True] * bool(message)
    assert any(f.is_blocking for f in found) is ("unavailable" in message)

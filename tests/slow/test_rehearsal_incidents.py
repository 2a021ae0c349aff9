"""Rehearsals with real binaries find known upgrade incidents, for which pawl has no rule.

The numbers refer to issues in github.com/kubernetes/kubernetes.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from pawl.core.model.findings import Severity
from pawl.core.model.rehearsal import Rehearsal, StageResult, Verdict
from pawl.rehearsal.inputs import Hop, Inputs
from pawl.rehearsal.launcher import rehearse
from pawl.rehearsal.messages import StageProgress
from support.sandbox import needs_sandbox
from support.source_cluster import (
    SECRET_VALUE,
    Source,
    control_plane,
    extensions,
    inputs_for,
    named,
    save_snapshot,
    webhook,
)

pytestmark = [needs_sandbox, pytest.mark.conda]
STATEFUL_SETS = ("StatefulSet shop/db0", "StatefulSet shop/db1")
Prepare = Callable[..., Inputs]
SHOP = Source(version="1.33.4", extra=extensions())
ALPHA_TRIAL = Source(
    version="1.31.4",
    api_server_flags=(
        "--feature-gates=DynamicResourceAllocation=true",
        "--runtime-config=resource.k8s.io/v1alpha3=true",
    ),
    extra=(("/apis/resource.k8s.io/v1alpha3/deviceclasses", named("gpu", spec={})),),
)


@contextmanager
def skip_unless_cached() -> Iterator[None]:
    try:
        yield
    except LookupError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def prepare(tmp_path_factory: pytest.TempPathFactory) -> Prepare:
    """Return a function that builds the inputs for a source cluster and a list of versions."""
    snapshots: dict[bytes, Path] = {}

    def build(source: Source, *versions: str) -> Inputs:
        key = msgspec.json.encode(source)
        path = snapshots.get(key) or tmp_path_factory.mktemp("source") / "snapshot.db"
        with skip_unless_cached():
            inputs = inputs_for(path, *versions)
            if key not in snapshots:
                snapshots[key] = save_snapshot(source, path)
        return inputs

    return build


def run(inputs: Inputs) -> Rehearsal:
    """Rehearse, and print the result, which pytest shows if the test fails."""
    reported: list[StageResult] = []

    def show(event: StageProgress) -> None:
        if stage := event.result:
            reported.append(stage)
            print(stage.name, stage.status, stage.seconds)
            print(*(f"  {each.sentence()}\n" for each in stage.findings), sep="", end="")

    result = asyncio.run(rehearse(inputs, show))
    print(result.reason, result.not_rehearsed)
    assert tuple(reported) == result.stages
    return result


def problems(result: Rehearsal) -> list[tuple[str, str, str]]:
    """Return the stage, code and subject of each blocker and warning."""
    assert not result.reason
    return [
        (stage.name, finding.code.removeprefix("PAWL-"), finding.subject)
        for stage in result.stages
        for finding in stage.findings
        if finding.severity is not Severity.INFO
    ]


def message(result: Rehearsal, code: str, subject: str = "") -> str:
    matches = (f for f in result.findings if f.code == f"PAWL-{code}" and subject in f.subject)
    return next(matches).sentence()


def test_1_34_0_restarts_statefulsets_in_the_upgrade_and_in_the_rollback(prepare: Prepare) -> None:
    """Covers #134773, and the false warnings of #134040."""
    result = run(prepare(SHOP, "1.33.4", "1.34.0"))

    assert problems(result) == [
        (stage, "R003", name) for stage in ("target", "rollback") for name in STATEFUL_SETS
    ]
    assert result.verdict is Verdict.FAILED
    assert [stage.restarted for stage in result.stages if stage.restarted] == [STATEFUL_SETS] * 2
    assert "statefulset-controller deletes 2 pods" in message(result, "R003")
    assert "spec.SessionAffinity" in message(result, "R011", "Service")
    assert not result.failed_rollbacks
    assert result.snapshot_revision > 1
    assert "kube-apiserver --encryption-provider-config" in result.replaced_flags
    assert "kube-apiserver --authorization-mode" not in result.replaced_flags
    omitted = "\n".join(result.not_rehearsed)
    assert "v1.metrics.example.com" in omitted
    assert "widgets.example.com" in omitted
    assert "could not" not in omitted
    assert SECRET_VALUE.encode() not in msgspec.json.encode(result)


def test_failed_control_stage_is_not_rehearsed(prepare: Prepare) -> None:
    inputs = prepare(SHOP, "1.33.4", "1.33.4")
    scheduler = replace(inputs.current.scheduler, flags=("--no-such-flag=private-value",))
    result = run(replace(inputs, current=replace(inputs.current, scheduler=scheduler)))

    assert (result.verdict, result.findings) == (Verdict.NOT_REHEARSED, ())
    assert "kube-scheduler exited" in result.reason
    assert "unknown flag: --no-such-flag" in result.reason
    assert "private-value" not in result.reason
    assert [stage.status for stage in result.stages] == ["completed", "failed", *["skipped"] * 4]


@pytest.mark.full
@pytest.mark.parametrize("attempt", range(5))
def test_rehearsal_to_the_same_version_reports_nothing(prepare: Prepare, attempt: int) -> None:
    result = run(prepare(SHOP, "1.33.4", "1.33.4"))
    assert (result.verdict, result.reason, result.findings) == (Verdict.PASSED, "", ())


@pytest.mark.full
def test_1_34_3_restarts_nothing(prepare: Prepare) -> None:
    result = run(prepare(SHOP, "1.33.4", "1.34.3"))
    assert (result.verdict, problems(result)) == (Verdict.PASSED, [])


@pytest.mark.full
def test_1_33_calls_a_catch_all_webhook_during_startup(prepare: Prepare) -> None:
    """Covers #137356, in the first of two hops."""
    source = Source(version="1.32.3", extra=(webhook("policy", "networking.k8s.io"),))
    result = run(prepare(source, "1.32.3", "1.33.4", "1.34.3"))

    subject = "webhook policy.example.com in ValidatingWebhookConfiguration policy"
    assert problems(result) == [("target", "R006", subject)]
    assert "ipaddresses, servicecidrs" in message(result, "R006")
    assert [stage.status for stage in result.stages] == ["completed"] * 11


@pytest.mark.full
def test_1_34_cannot_read_an_object_stored_by_an_alpha_api(prepare: Prepare) -> None:
    """Covers #132000: the API server is ready, but the scheduler never starts working."""
    result = run(prepare(ALPHA_TRIAL, "1.33.4", "1.34.3"))

    assert problems(result) == [
        ("target", "R001", "kube-scheduler"),
        ("target", "R002", "resource deviceclasses.resource.k8s.io"),
    ]
    assert "DeviceClass" in message(result, "R001")
    assert "objects: gpu)" in message(result, "R002")
    assert [stage.status for stage in result.stages[-3:]] == ["failed", "skipped", "completed"]


@pytest.mark.full
def test_1_36_no_longer_creates_a_network_policy_with_host_bits(prepare: Prepare) -> None:
    """Covers #137053: the existing object can still be updated."""
    spec = {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "198.18.0.5/24"}}]}]}
    policy = ("/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies", named("lan", spec=spec))
    result = run(prepare(Source(version="1.34.3", extra=(policy,)), "1.34.3", "1.36.0"))

    assert [each[1:] for each in problems(result)] == [("R004", "NetworkPolicy shop/lan")]
    assert "be created (HTTP status 422, spec.ingress[].from[].ipBlock.cidr)" in message(
        result, "R004"
    )
    assert b"198.18.0.5" not in msgspec.json.encode(result)


@pytest.mark.full
def test_1_37_only_changes_defaults_and_can_be_rolled_back(prepare: Prepare) -> None:
    result = run(prepare(replace(SHOP, version="1.36.0"), "1.36.0", "1.37.0"))

    assert (result.verdict, problems(result)) == (Verdict.PASSED, [])
    assert "rollingUpdate.maxUnavailable" in message(result, "R011", "statefulsets.apps")
    assert any("4 new ClusterRoles" in finding.sentence() for finding in result.findings)


def upgrade_that_cannot_be_rolled_back(prepare: Prepare) -> Inputs:
    """Return a hop whose target stores DeviceClasses as v1beta1, which 1.31 does not know."""
    inputs = prepare(ALPHA_TRIAL, "1.31.4", "1.32.3")
    old = ALPHA_TRIAL.api_server_flags
    target = control_plane("1.32.3", (*old, "--runtime-config=resource.k8s.io/v1beta1=true"))
    hop = Hop(first_api_server=target.api_server, target=target)
    return replace(inputs, current=control_plane("1.31.4", old), hops=(hop,))


@pytest.mark.full
def test_rollback_fails_if_the_target_stores_what_the_old_version_cannot_read(
    prepare: Prepare,
) -> None:
    result = run(upgrade_that_cannot_be_rolled_back(prepare))

    assert result.failed_rollbacks == {"1.32.3"}
    assert ("rollback", "R008", "rollback from 1.32.3") in problems(result)
    assert [stage.status for stage in result.stages] == [*["completed"] * 5, "failed"]


@pytest.mark.full
def test_rollback_is_kept_if_it_fails_only_after_the_point_of_no_return(prepare: Prepare) -> None:
    """The old API server takes the place of an emulating one, which cannot serve alpha APIs."""
    inputs = upgrade_that_cannot_be_rolled_back(prepare)
    hop = replace(inputs.hops[0], first_api_server=inputs.current.api_server)
    result = run(replace(inputs, hops=(hop,)))

    assert (result.verdict, result.failed_rollbacks) == (Verdict.PASSED, set())
    assert ("rollback", "R002", "resource deviceclasses.resource.k8s.io") in problems(result)
    assert "but works before it" in message(result, "R008")


@pytest.mark.full
def test_policy_that_starts_to_deny_pods_is_named_once(prepare: Prepare) -> None:
    """The policy takes effect in the target, because only the source disables its plugin."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"operations": ["CREATE"]}]},
        "validations": [{"expression": "false", "message": "private-value"}],
    }
    binding = {"policyName": "no-pods", "validationActions": ["Deny"]}
    api = "/apis/admissionregistration.k8s.io/v1"
    extra = (
        (f"{api}/validatingadmissionpolicies", named("no-pods", spec=policy)),
        (f"{api}/validatingadmissionpolicybindings", named("all", spec=binding)),
    )
    inputs = prepare(Source(version="1.33.4", extra=extra), "1.33.4", "1.33.4")
    current = control_plane("1.33.4", ("--disable-admission-plugins=ValidatingAdmissionPolicy",))
    result = run(replace(inputs, current=current))

    ((_, code, subject),) = problems(result)
    assert all(name in subject for name in (*STATEFUL_SETS, "Deployment", "DaemonSet"))
    assert code == "R004"
    assert "(denied by ValidatingAdmissionPolicy no-pods)" in message(result, code)
    assert b"private-value" not in msgspec.json.encode(result)

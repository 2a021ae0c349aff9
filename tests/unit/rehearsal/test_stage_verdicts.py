"""The verdict and the findings of a whole rehearsal, with scripted API responses."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.rehearsal.client import Response
from pawl.rehearsal.control_plane import AuditLog
from pawl.rehearsal.denials import denied_by
from pawl.rehearsal.inputs import Component, ControlPlane, Hop, Inputs
from pawl.rehearsal.objects import Json, Key, Observation, Resource
from pawl.rehearsal.stages import Stage, StageRunner

SETS = Resource(api_version="apps/v1", plural="statefulsets", kind="StatefulSet")
WORKLOAD: Json = {"metadata": {"uid": "1"}, "spec": {"template": {"spec": {}}}}
FORBIDDEN = 'pods "probe" is forbidden: '
DENIAL = f"{FORBIDDEN}ValidatingAdmissionPolicy 'limits' with binding 'b' denied request: private"
Status = Callable[[str, str], int]
"""Returns the HTTP status for a stage's name and a request's path."""


def rehearse(status: Status) -> Rehearsal:
    store: Any = SimpleNamespace(revision=lambda: 1, revert=lambda _: None)
    plane: Any = SimpleNamespace(
        omitted=set(),
        replaced_flags=set(),
        audit=AuditLog(),
        api=SimpleNamespace(map=lambda function, items: list(map(function, items))),
        settle=lambda ignored: frozenset(),
        stop=lambda: None,
    )

    class Runner(StageRunner):
        def _prepare(self, stage: Stage) -> None:
            pass

        def _start(self, stage: Stage) -> None:
            body = {"message": DENIAL}
            plane.api.send = lambda _, path, __: Response(status(stage.name, path), body, [])

        def _read(self) -> Observation:
            objects = {Key(SETS.name, namespace, "db"): WORKLOAD for namespace in "abc"}
            return Observation(resources={SETS.name: SETS}, objects=objects)

    binary = Component(version="1.37.0", binary="")
    components = ControlPlane(api_server=binary, controller_manager=binary, scheduler=binary)
    hop = Hop(first_api_server=binary, target=components)
    inputs = Inputs(snapshot="", etcd="", etcdutl="", current=components, hops=(hop,))
    return Runner(inputs, {}, lambda _: None, store=store, plane=plane).run()


TIMEOUTS: dict[str, Status] = {
    "new version": lambda stage, _: 504 if stage == "target" else 200,
    "one probe": lambda stage, path: 0 if stage == "target" and "/a/pods" in path else 200,
    "rollback": lambda stage, _: 429 if stage == "rollback" else 200,
    "write-back": lambda _, path: 200 if "dryRun" in path else 504,
    "every stage": lambda *_: 504,
    "baseline of a rejection": lambda stage, path: (
        200 if "/a/pods" not in path else 504 if stage == "control" else 422
    ),
}


@pytest.mark.parametrize("case", TIMEOUTS)
def test_timeout_that_could_hide_a_finding_is_inconclusive(case: str) -> None:
    result = rehearse(TIMEOUTS[case])
    assert (result.verdict, result.failed_rollbacks) == (Verdict.NOT_REHEARSED, set())
    assert "StatefulSet a/db" in result.reason


def test_object_that_always_times_out_is_only_listed() -> None:
    result = rehearse(lambda _, path: 504 if "/a/" in path else 200)
    assert result.verdict is Verdict.PASSED
    assert "validation that timed out (StatefulSet a/db)" in result.not_rehearsed


def test_workloads_share_a_finding_that_names_the_policy_despite_other_timeouts() -> None:
    def status(stage: str, path: str) -> int:
        return 200 if stage != "target" or "/pods" not in path else 504 if "/c/" in path else 422

    result = rehearse(status)
    (found,) = result.findings
    assert (result.verdict, found.subject) == (Verdict.FAILED, "StatefulSet a/db, StatefulSet b/db")
    assert "(denied by ValidatingAdmissionPolicy limits)" in found.message


@pytest.mark.parametrize(
    ("message", "source"),
    [
        (
            f'{FORBIDDEN}violates PodSecurity "baseline:latest": x',
            "Pod Security level baseline:latest",
        ),
        (f"{FORBIDDEN}failed quota: shop: must specify cpu", "ResourceQuota shop"),
        (f"{FORBIDDEN}[maximum cpu usage per Pod is 1, x]", "a LimitRange"),
        ('Pod "a" is invalid: Invalid value: "ValidatingAdmissionPolicy private"', ""),
    ],
)
def test_source_of_a_denial_is_never_taken_from_a_quoted_value(message: str, source: str) -> None:
    assert denied_by({"message": message}) == source

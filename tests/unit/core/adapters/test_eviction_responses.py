"""Interpreting eviction responses, including webhook errors that imitate API server messages."""

import pytest

from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.objects import Cause, Details, Failure
from pawl.core.adapters.kube.pods import pod_of
from pawl.core.adapters.kube.port import _eviction_result
from pawl.core.model.kube.api_common import ConditionPart
from pawl.core.model.kube.api_pods import MovingPod, PodStatusPart

OTHER = "Precondition failed: UID in precondition: a, UID in object meta: b"
TWO = "This pod has more than one PodDisruptionBudget, which the eviction subresource refuses"


@pytest.mark.parametrize(
    ("code", "response_text", "ok", "permanent"),
    [
        (404, 'pods "web-1" not found', True, False),
        (409, OTHER, True, False),
        (500, TWO, False, True),
        (500, f'Internal error occurred: failed calling webhook "a.b.c": {TWO}', False, False),
        (403, "forbidden", False, True),
    ],
)
def test_eviction_response_is_classified_by_its_own_message(
    code: int, response_text: str, ok: bool, permanent: bool
) -> None:
    result = _eviction_result(
        KubeRefused(response_text, code, Failure(message=response_text, code=code))
    )
    assert (result.ok, not result.retry) == (ok, permanent)


def test_pod_in_terminating_namespace_is_waited_for() -> None:
    """This is the response of kube-apiserver 1.34. The namespace controller deletes the pod."""
    message = "unable to create new content in namespace t because it is being terminated"
    details = Details(causes=(Cause(reason="NamespaceTerminating"),))
    result = _eviction_result(
        KubeRefused(message, 403, Failure(message=message, code=403, details=details))
    )
    assert (result.ok, result.retry) == (False, True)


@pytest.mark.parametrize(("phase", "pending"), [("Pending", True), ("Running", False)])
def test_pending_pod_is_distinguished_from_unready_pod(phase: str, pending: bool) -> None:
    """A Job pod with one finished container is still running, so pawl must not suggest deleting
    it."""
    found = pod_of(MovingPod(status=PodStatusPart(phase=phase)))
    assert (found.ready, found.pending) == (False, pending)


@pytest.mark.parametrize(
    ("status", "changed", "since"),
    [
        ("True", "1970-01-01T00:01:00Z", 60.0),
        ("False", "1970-01-01T00:01:00Z", None),
        ("True", "99999-01-01T00:00:00Z", None),
    ],
)
def test_only_a_ready_pod_with_a_valid_condition_has_a_ready_time(
    status: str, changed: str, since: float | None
) -> None:
    conditions = (ConditionPart(type="Ready", status=status, changed=changed),)
    assert pod_of(MovingPod(status=PodStatusPart(conditions=conditions))).ready_since == since

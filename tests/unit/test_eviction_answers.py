"""What an API server's answer to an eviction means, and that a webhook cannot put words in it."""

from __future__ import annotations

import pytest

from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kube.objects import Cause, Details, Failure
from pawl.core.adapters.kube.pods import pod_of
from pawl.core.adapters.kube.port import _eviction_result
from pawl.core.drain.inventory.api_pods import MovingPod, ReadyPart

OTHER = "Precondition failed: UID in precondition: a, UID in object meta: b"
TWO = "This pod has more than one PodDisruptionBudget, which the eviction subresource refuses"


@pytest.mark.parametrize(
    ("code", "said", "ok", "overlapping"),
    [
        (404, 'pods "web-1" not found', True, False),
        (409, OTHER, True, False),
        (500, TWO, False, True),
        (500, f'Internal error occurred: failed calling webhook "a.b.c": {TWO}', False, False),
        (403, "forbidden", False, False),
    ],
)
def test_an_answer_is_taken_at_its_own_word(
    code: int, said: str, ok: bool, overlapping: bool
) -> None:
    answer = _eviction_result(KubeRefused(said, code, Failure(message=said, code=code)))
    assert (answer.ok, answer.overlapping) == (ok, overlapping)


def test_a_pod_whose_namespace_is_being_deleted_is_waited_for() -> None:
    """As kube-apiserver 1.34 answers. The namespace's controller ends the pod."""
    said = "unable to create new content in namespace t because it is being terminated"
    details = Details(causes=(Cause(reason="NamespaceTerminating"),))
    answer = _eviction_result(
        KubeRefused(said, 403, Failure(message=said, code=403, details=details))
    )
    assert (answer.ok, answer.retry) == (False, True)


@pytest.mark.parametrize(("phase", "pending"), [("Pending", True), ("Running", False)])
def test_a_pod_that_has_not_started_is_told_from_one_that_is_not_ready(
    phase: str, pending: bool
) -> None:
    """A Job's, of which one container is done, runs on: nobody may be told to delete it."""
    found = pod_of(MovingPod(status=ReadyPart(phase=phase)))
    assert (found.ready, found.pending) == (False, pending)

"""A 401 or 403 response is a failure of the cluster only if the prober's credential is valid."""

import pytest

from pawl.core.model.probe_records import NotMeasured, Request
from pawl.core.verify.prober.own_failures import Denials


@pytest.mark.parametrize(
    ("at", "op", "credential", "is_failure"),
    [
        pytest.param(11, "create", "old", True, id="starting API server"),
        pytest.param(11, "create", "new", False, id="renewed token"),
        pytest.param(11, "get", "old", False, id="read-only role"),
        pytest.param(600, "create", "old", False, id="restored role"),
        pytest.param(9, "create", "old", False, id="request in flight"),
        pytest.param(10.0005, "create", "old", False, id="request that overtook the denied one"),
    ],
)
def test_later_success_decides(at: float, op: str, credential: str, is_failure: bool) -> None:
    denials = Denials()
    denied = Request(at=10, probe="api new", op="create", ms=1, status=403, error="status 403")
    assert [type(record) for record in denials.records(denied, "old")] == [NotMeasured]
    success = Request(at=at, probe="api new", op=op, ms=1, status=200)
    assert denials.records(success, credential) == ([denied, success] if is_failure else [success])

"""The prober deletes its namespace only if a prober created it."""

import asyncio
import json
from typing import Any

import pytest

from pawl.core.model.probe_records import Request
from pawl.core.verify.prober import api
from pawl.core.verify.prober.apiclient import ApiClient, RequestOutcome
from pawl.core.verify.prober.transport import HttpRequest, HttpResponse


class Server(ApiClient):
    """A fake API server that has the namespace and records deletions."""

    def __init__(self, labels: dict[str, str]) -> None:
        self.labels = labels
        self.deleted: list[tuple[str, Any]] = []

    async def request(
        self, op: str, request: HttpRequest, expect: tuple[int, ...] = (200, 201)
    ) -> RequestOutcome:
        if request.method == "DELETE":
            self.deleted.append((request.path, json.loads(request.body or b"null")))
        body = {"metadata": {"name": "pawl-probe", "uid": "u1", "labels": self.labels}}
        record = Request(at=0.0, probe="helper", op=op, ms=1.0, status=200)
        return RequestOutcome(record, HttpResponse(200, {}, json.dumps(body).encode()))


@pytest.mark.parametrize(
    ("labels", "deleted"),
    [
        (
            {api.MADE_BY: "probe"},
            ("/api/v1/namespaces/pawl-probe", {"preconditions": {"uid": "u1"}}),
        ),
        (
            {"team": "shop"},
            ("/api/v1/namespaces/pawl-probe/configmaps?labelSelector=app%3Dpawl-probe", None),
        ),
    ],
    ids=["created by the prober", "preexisting"],
)
def test_only_a_namespace_created_by_the_prober_is_deleted(
    labels: dict[str, str], deleted: tuple[str, Any]
) -> None:
    server = Server(labels)
    asyncio.run(api.remove_namespace(server))
    assert server.deleted == [deleted]

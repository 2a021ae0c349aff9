"""The prober counts a malformed response from etcd as a failed request."""

import pytest

from pawl.core.verify.prober.etcdclient import GatewayError, _decode
from pawl.core.verify.prober.transport import HttpResponse

MALFORMED = {
    "string": b'"unavailable"',
    "list": b"[]",
    "null": b"null",
    "empty": b"",
    "header is a list": b'{"header": []}',
    "revision is a word": b'{"header": {"revision": "x"}}',
    "key without a version": b'{"header": {}, "kvs": [{"key": "YQ=="}]}',
    "invalid UTF-8": b'{"message": "\xff"}',
    "deep nesting": b'{"a":' * 100_000,
}


@pytest.mark.parametrize("status", [200, 503])
@pytest.mark.parametrize("body", MALFORMED.values(), ids=MALFORMED)
def test_malformed_response_is_a_failed_attempt(status: int, body: bytes) -> None:
    with pytest.raises(GatewayError):
        _decode(HttpResponse(status, {}, body))


def test_unsigned_64_bit_ids_are_accepted() -> None:
    body = b'{"header": {"member_id": "18446744073709551615"}, "leader": "18446744073709551615"}'
    assert int(_decode(HttpResponse(200, {}, body))["leader"]) == 2**64 - 1

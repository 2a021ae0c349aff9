"""The retry rules of Go's HTTP transport and client-go, as pure functions.

client-go retries up to ten times and waits 1 s after a retryable error ("artificial Retry-After").
Only a GET is retried after a lost connection. A 429 or 5xx is retried for any verb if the response
has a Retry-After header.

Sources: golang.org/x/net/http2 `shouldRetryRequest`; net/http `persistConn.shouldRetryRequest`;
k8s.io/client-go v0.37 rest/request.go (`isErrRetryableFunc`) and rest/with_retry.go.
"""

from dataclasses import dataclass

from pawl.core.verify.prober.transport import (
    AttemptFailed,
    ConnectionLost,
    HttpResponse,
    NotProcessed,
    StreamReset,
)

MAX_RETRIES = 10
"""The maximum number of retries of one API request, which is client-go's default `maxRetries`."""
TRANSPORT_RETRIES = 6
"""Number of retries after which Go's HTTP/2 transport gives up."""
ERROR_WAIT = 1.0
"""Seconds that client-go waits after a retryable error."""


@dataclass(frozen=True, slots=True)
class Retry:
    """A decision to retry after `wait` seconds. `rule` is the reason shown in the report."""

    rule: str
    wait: float


def after_failure(method: str, failure: AttemptFailed, transport_retries: int) -> Retry | None:
    """Return how client-go retries a request that got no response, or None if it does not retry."""
    match failure:
        case NotProcessed() if transport_retries < TRANSPORT_RETRIES:
            return Retry("not-processed", 0.0 if transport_retries == 0 else 0.1)
        case ConnectionLost() if method == "GET":
            return Retry("get-after-connection-lost", ERROR_WAIT)
        case StreamReset() | _:
            return None


def after_response(response: HttpResponse) -> Retry | None:
    """Apply client-go's `checkWait`: retry a 429 or 5xx that has an integer Retry-After header."""
    if response.status != 429 and response.status // 100 != 5:
        return None
    seconds = response.headers.get("retry-after", "")
    if not seconds.isdigit():
        return None
    return Retry(f"retry-after-{response.status}", float(seconds))

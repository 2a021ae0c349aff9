"""The timeouts and the retry policy of all downloads to the workstation."""

from dataclasses import dataclass

import httpx2

_TEMPORARY_STATUSES = (408, 429, 500, 502, 503, 504)
"""The HTTP statuses that `curl --retry` also retries (curl(1))."""
_NOT_CONNECTED = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.ProxyError)


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The limits of one download. Its total duration is unlimited, as long as data arrives.

    Attributes:
        connect_seconds: The timeout for a connection, including the DNS lookup. glibc waits 5
            seconds for each lost DNS packet (resolv.conf(5)).
        read_seconds: The timeout for a response, and for each further part of it.
        delays: The seconds to wait before each retry.
    """

    connect_seconds: float = 15.0
    read_seconds: float = 30.0
    delays: tuple[float, ...] = (1.0, 3.0, 9.0)

    @property
    def timeout(self) -> httpx2.Timeout:
        return httpx2.Timeout(self.read_seconds, connect=self.connect_seconds)

    def next_delay(self, errors: list[Exception]) -> float | None:
        """Return the seconds to wait after these failed attempts, or None to give up."""
        if len(errors) > len(self.delays) or not _is_temporary(errors[-1]):
            return None
        if all(isinstance(error, _NOT_CONNECTED) for error in errors):
            return 0.0  # A workstation without internet access must not wait for its next source.
        return self.delays[len(errors) - 1]


REQUIRED = RetryPolicy()
"""The policy for a file that a command needs."""
OPTIONAL = RetryPolicy(connect_seconds=7.0, read_seconds=10.0, delays=())
"""The policy for a request whose failure does not stop the command."""


def _is_temporary(error: Exception) -> bool:
    if isinstance(error, httpx2.HTTPStatusError):
        return error.response.status_code in _TEMPORARY_STATUSES
    return isinstance(error, httpx2.TransportError | TimeoutError)

"""HTTP timeouts and connection errors. A host that is down times out sooner than a busy host."""

import os
import ssl

import httpx2

READ_SETTING, SSH_SETTING = "`policy.timeouts.read`", "`policy.timeouts.ssh`"
CONNECT_SECONDS = 3.0
"""Default timeout for a TCP connection.

Even on a busy host, the kernel accepts a connection within one round trip, and a lost SYN is
retransmitted after 1 s. Only a host that is down does not respond, and it delays every poll of the
cluster by this timeout.
"""


def http_timeout(seconds: float) -> httpx2.Timeout:
    """Return HTTP timeouts that allow `seconds` for each phase of a request, but less for
    connecting."""
    return httpx2.Timeout(seconds, connect=connect_seconds(seconds))


def connect_seconds(seconds: float) -> float:
    """Return the connect timeout, which grows if `policy.timeouts.read` exceeds its default."""
    return min(seconds, max(CONNECT_SECONDS, seconds / 5))


def describe_request_failure(url: str, error: Exception, seconds: float) -> str:
    """Return the error message for an HTTP request that got no response.

    Connection errors omit the URL path, so that all requests to an unreachable server produce the
    same message.
    """
    server = "/".join(url.split("/", 3)[:3])
    if isinstance(error, httpx2.ConnectTimeout):
        limit = connect_seconds(seconds)
        return f"{server} did not accept a connection within {limit:g} s (see {READ_SETTING})"
    if isinstance(error, httpx2.TimeoutException):
        return f"{url} did not respond within {seconds:g} s (see {READ_SETTING})"
    return f"{server} cannot be reached: {root_cause(error)}"


def root_cause(error: BaseException, timeout_message: str = "") -> str:
    """Return the underlying operating system or TLS error message of a failed connection.

    `timeout_message` is returned for an exception without a message, which is how libraries report
    a timeout.
    """
    if timeout_message and not str(error):
        return timeout_message
    if isinstance(error, httpx2.LocalProtocolError):  # its message would include the token
        return "the request is not valid HTTP; check that its token has no line break"
    if isinstance(error, httpx2.ProxyError):  # its cause would not mention the proxy
        return str(error)
    first: BaseException | None = error
    while first is not None:
        if isinstance(first, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({first.verify_message.rstrip('.')})"
        if isinstance(first, OSError) and first.errno and not isinstance(first, ssl.SSLError):
            return os.strerror(first.errno) if first.errno > 0 else str(first.strerror)
        first = first.__cause__ or first.__context__
    return str(error) or type(error).__name__

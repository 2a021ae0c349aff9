"""Deadlines of HTTP calls: a machine that is off is found out before a busy one is given up."""

from __future__ import annotations

import os
import ssl

import httpx2

CONNECT_SECONDS = 3.0
"""For a connection, and again for its TLS handshake. The kernel answers the first within one round
trip however busy its machine is, and a lost SYN is sent again after 1 s; only a machine that is not
there is silent, and each look at the cluster waits for it."""


def within(seconds: float) -> httpx2.Timeout:
    """`seconds` for each part of a call, but no more than `CONNECT_SECONDS` to connect."""
    return httpx2.Timeout(seconds, connect=min(seconds, CONNECT_SECONDS))


def unanswered(url: str, error: Exception, seconds: float) -> str:
    """Return the sentence for a request that got no answer. A server that takes no connection is
    named without the path: it is one fault, whatever was asked for."""
    server = "/".join(url.split("/", 3)[:3])
    if isinstance(error, httpx2.ConnectTimeout):
        return f"{server} took no connection within {min(seconds, CONNECT_SECONDS):g} s"
    if isinstance(error, httpx2.TimeoutException):
        return f"{url} did not answer within {seconds:g} s"
    return f"{server} cannot be reached: {cause(error)}"


def cause(error: BaseException, late: str = "") -> str:
    """Return why a connection failed, in the system's own words, which libraries wrap up. `late` is
    what to say of an error without words, which is how libraries raise an expired deadline."""
    if late and not str(error):
        return late
    if isinstance(error, httpx2.LocalProtocolError):  # its words quote the header, token and all
        return "the request cannot be written in HTTP; check that its token has no line break"
    first: BaseException | None = error
    while first is not None:
        if isinstance(first, ssl.SSLCertVerificationError):
            return f"its certificate is not trusted ({first.verify_message.rstrip('.')})"
        if isinstance(first, OSError) and first.errno and not isinstance(first, ssl.SSLError):
            return os.strerror(first.errno) if first.errno > 0 else str(first.strerror)
        first = first.__cause__ or first.__context__
    return str(error) or type(error).__name__

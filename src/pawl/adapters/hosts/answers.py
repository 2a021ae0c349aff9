"""What a host answers may be anything. Where it cannot be read, that host alone is unread."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from pawl.model.errors import PawlError, Unreachable
from pawl.model.text import line


@contextmanager
def answer_of(host: str) -> Iterator[None]:
    """Turn whatever the reading of a host's answer raises into `Unreachable`: libraries for base64,
    JSON and certificates each have errors of their own."""
    try:
        yield
    except PawlError:
        raise
    except Exception as error:
        raise Unreachable(
            f"{host} answers what makes no sense: {line(repr(error)[:300])}"
        ) from error

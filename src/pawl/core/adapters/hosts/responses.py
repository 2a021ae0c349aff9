"""Handle malformed output from a host, so that only that host is reported as unreachable."""

from collections.abc import Iterator
from contextlib import contextmanager

from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.text import single_line


@contextmanager
def parsing_output_of(host: str) -> Iterator[None]:
    """Convert any exception raised while parsing a host's output into `Unreachable`.

    The base64, JSON and certificate libraries each raise their own exception types.
    """
    try:
        yield
    except PawlError:
        raise
    except Exception as error:
        raise Unreachable(
            f"{host} returned malformed output: {single_line(repr(error)[:300])}"
        ) from error

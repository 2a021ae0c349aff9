"""For every test: how fast a machine draws examples says nothing about the code, and how long each
takes is noted."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from pawl.app.output.suggested import forget
from support_postgres import SERVER, Postgres

# Release data that the developer has installed must not affect the tests.
os.environ["PAWL_DATA"] = os.path.join(os.path.dirname(__file__), "no-release-data")

settings.register_profile(
    "busy machine", deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("busy machine")


@pytest.fixture(autouse=True)
def nothing_given() -> None:
    """Forget the options of the command that an earlier test has read."""
    forget()


@pytest.fixture(scope="session")
def anyio_backend() -> str:
    """Run asynchronous tests as pawl runs: on asyncio."""
    return "asyncio"


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """One server for all tests that ask for it; each takes names of its own for its clusters."""
    pytest.importorskip("psycopg", reason="psycopg is missing: pip install '.[fleet]'")
    if SERVER is None:
        pytest.skip("PostgreSQL is missing: apt-get install postgresql (`make test` does it)")
    server = Postgres()
    yield server
    server.remove()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Note how long it took, for the list at the end of tools/check."""
    times = os.environ.get("TEST_TIMES")
    if times and "PYTEST_XDIST_WORKER" not in os.environ:
        with open(times, "a") as file:
            file.write(f"{report.duration:7.1f} s  {report.when} {report.nodeid}\n")

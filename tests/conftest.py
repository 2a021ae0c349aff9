"""Shared pytest configuration: disables Hypothesis deadlines and records test durations."""

import gc
import os
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from pawl.output.suggested import reset_options

# With the default threshold, garbage collection takes a third of the time to collect the tests.
gc.set_threshold(50_000)

# Must precede the first import of the package, so that its failed assertions show their values.
pytest.register_assert_rewrite("support")

from support import no_skips  # noqa: E402
from support.postgres import SERVER, Postgres  # noqa: E402

os.environ["PAWL_KUBECTL"] = ""  # The developer's kubectl must not affect the tests.
os.environ["PAWL_CHANGELOGS"] = "/nonexistent"  # Nor may cached or downloaded release notes.
os.umask(0o022)  # The permissions of test files must not depend on the developer's umask.

settings.register_profile(
    "busy machine", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("busy machine")


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get("CI"):
        config.pluginmanager.register(no_skips)


def pytest_collection_finish() -> None:
    """Exclude the modules and the collected tests from all later garbage collections."""
    gc.freeze()


@pytest.fixture(autouse=True)
def reset_cli_options() -> None:
    """Reset the command-line options that an earlier test parsed."""
    reset_options()


@pytest.fixture(scope="session")
def anyio_backend() -> str:
    """Run asynchronous tests on asyncio, the event loop that pawl uses."""
    return "asyncio"


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """Yield a PostgreSQL server shared by all tests. Each test must use unique cluster names."""
    pytest.importorskip("psycopg", reason="psycopg is missing: pip install '.[postgres]'")
    if SERVER is None:
        pytest.skip(
            "PostgreSQL is missing: apt-get install postgresql (`make test-cluster` does it)"
        )
    server = Postgres()
    yield server
    server.remove()


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Record the test's duration for the summary that tools/check prints."""
    times = os.environ.get("TEST_TIMES")
    if times and "PYTEST_XDIST_WORKER" not in os.environ:
        with open(times, "a") as file:
            file.write(f"{report.duration:.4f} {report.fspath}\n")

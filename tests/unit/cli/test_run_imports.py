"""A single-cluster `pawl run` needs none of the PostgreSQL or web UI dependencies."""

import subprocess
import sys
from pathlib import Path

import anyio
import yaml

from pawl.app.planning import own_plans
from pawl.app.wiring import open_session
from support.pki import credentials
from support.sites import Site

EXTRAS = {"prometheus_client", "psycopg", "starlette", "jinja2", "uvicorn"}
RUNS = """
import sys
from pawl.cli.main import main
try:
    main(sys.argv[1:])
finally:
    print(*sys.modules)
"""


def test_run_imports_no_postgres_or_web_ui_packages(tmp_path: Path) -> None:
    """The run gets as far as it can without a cluster: the engine's first observation fails."""
    site = Site(tmp_path, "shop").planned().approved()
    credentials(site.at)
    settings = yaml.safe_load(site.file.read_text().replace("198.18.0.", "127.0.0."))
    settings["api"]["endpoint"] = "https://127.0.0.1:1"
    settings["ssh"]["port"] = settings["etcd"]["client_port"] = 1
    site.file.write_text(yaml.safe_dump(settings))

    async def mark_as_planned_here() -> None:
        async with open_session(site.file, offline=True) as session:
            own_plans.remember(session, site.plan)

    anyio.run(mark_as_planned_here)
    argv = [sys.executable, "-c", RUNS, "run", "--no-wait", "--no-probe", "-c", str(site.file)]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=600)
    imported = set(result.stdout.splitlines()[-1].split())
    assert {"pawl.core.engine.runner", "pawl.core.adapters.observer.live"} <= imported, (
        result.stderr
    )
    assert not EXTRAS & imported

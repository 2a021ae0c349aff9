"""The composition root: builds the concrete adapters for a cluster from its pawl.yaml.

`open_session(path)` reads pawl.yaml and provides every port that a command may need. Adapters are
imported and connected on first use, so `pawl runs` opens no SSH connection and `pawl run --help`
does not import the SSH library. Leaving the context closes all open connections.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from pawl.app.session.complete import Session
from pawl.app.session.journal_fallback import JournalFallback
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
lazy from pawl.app.simulated.simulation import SimulatedSession
lazy from pawl.core.adapters.config import find_config, load_config
lazy from pawl.core.adapters.config.essentials import load_essential_config
lazy from pawl.core.adapters.config.schedule_file import ScheduleFile
lazy from pawl.simulator.virtual import run_virtual


@asynccontextmanager
async def open_session(
    path: Path | str | None = None,
    *,
    offline: bool = False,
    fallback: JournalFallback | None = None,
    load: Callable[..., Config] | None = None,
) -> AsyncIterator[Session]:
    """Load a pawl.yaml and yield a session for the cluster that it describes.

    Args:
        path: The pawl.yaml to load. Defaults to the file that `find_config` finds.
        offline: Skip the checks of credential files. Use this for commands that need only the
            journal, so that a missing key cannot block `pawl runs pause`.
        fallback: Replaces the journal if it fails. Never pass it for a session that starts a run.
        load: Replaces `load_config`.

    Raises:
        ConfigError: The configuration is invalid. The error lists every problem.
    """
    found = find_config(path)
    config = (load or load_config)(found, offline=offline)
    async with AsyncExitStack() as stack:
        files = ScheduleFile(config, found)
        if config.simulator is None:
            yield Session(config, found, stack, files, fallback)
        else:
            yield SimulatedSession(config, found, stack, files, fallback)


def run_in_loop[T](main: Coroutine[Any, Any, T], path: Path | str | None = None) -> T:
    """Run a coroutine like `asyncio.run`, in virtual time if pawl.yaml selects the simulator."""
    try:
        simulator = load_essential_config(find_config(path), offline=True).simulator
    except ConfigError:  # the coroutine reports this if it needs the file
        simulator = None
    if simulator is None:
        return asyncio.run(main)
    return run_virtual(main, simulator.speed)

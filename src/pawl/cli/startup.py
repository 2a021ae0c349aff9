"""Interpreter settings that shorten the commands which end within seconds.

Such a command spends much of its time importing modules that it never calls. Commands that change
a cluster keep the defaults: an import must not delay or fail a step that has already begun.
"""

import atexit
import gc
import sys
from collections.abc import Sequence

SHORT_COMMANDS = (
    "approve", "artifact list", "check changelog", "check inventory", "check scan",
    "check versions", "check waive", "check workloads", "config", "etcd snapshot", "init", "lint",
    "plan", "report", "runs", "status",
)  # fmt: skip
LONG_SUBCOMMANDS = ("runs abort",)
REGISTRIES = ("pawl.core.steps",)
"""The packages that import modules only so that they register themselves."""
ALLOCATIONS_PER_COLLECTION = 50_000
"""The garbage collector's first threshold. Modules and API objects stay in use, so the default of
2,000 examines them many times in vain."""


def is_short(args: Sequence[str]) -> bool:
    """Return whether the arguments select a short command, or the help of any command."""
    if args[-1:] == ["--help"]:
        return True
    names = {" ".join(args[:1]), " ".join(args[:2])}
    return not names.isdisjoint(SHORT_COMMANDS) and names.isdisjoint(LONG_SUBCOMMANDS)


def tune_interpreter() -> None:
    """Collect garbage less often, and defer pawl's imports until their first use (PEP 810).

    The settings apply to the whole process, so only the `pawl` program may call this.
    """
    gc.set_threshold(ALLOCATIONS_PER_COLLECTION)
    atexit.register(gc.freeze)  # The final collection would only free memory just before the exit.
    sys.set_lazy_imports_filter(_may_defer)
    sys.set_lazy_imports("all")


def _may_defer(importer: str | None, *_: object) -> bool:
    # A library may rely on the side effects of its own imports, as asyncssh does for its ciphers.
    return importer is not None and importer.startswith("pawl.") and importer not in REGISTRIES

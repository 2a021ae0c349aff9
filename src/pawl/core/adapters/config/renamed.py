"""Detects that the cluster name in pawl.yaml was changed while an upgrade was unfinished.

The journal is stored under the old name, so pawl would not find the run under the new name and
could start another plan on a partially upgraded cluster.
"""

import re
from contextlib import closing, suppress
from pathlib import Path

from pawl.core import user_files
from pawl.core.model import replay, run_state
from pawl.core.model.errors import ConfigError, JournalLost
from pawl.core.model.settings.config import Config
lazy from pawl.core.adapters.store import SqliteJournal

_CLUSTER = re.compile("^cluster:", re.MULTILINE)


class ClusterRenamed(ConfigError):
    """The cluster was renamed during an unfinished run. `previous_name` is the cluster's old
    name."""

    def __init__(self, path: Path, name: str, journal: Path, run: str) -> None:
        self.previous_name = journal.parent.name
        super().__init__(
            str(path),
            [
                f"cluster: `{name}` was previously named {self.previous_name}, and its run {run} "
                "is "
                f"unfinished; change the name back to {self.previous_name} until the run ends. If "
                "that was a "
                f"different cluster, move {journal.parent} elsewhere"
            ],
        )


def check_name(config: Config, path: Path) -> None:
    """Detect a cluster that was renamed during an upgrade. Raise `ClusterRenamed` if no runs are
    recorded under its name, but a journal in a neighboring directory has an unfinished run.

    The check is skipped if the directory contains the configuration of several clusters, because
    pawl cannot determine which of them was renamed.
    """
    own, folder = Path(config.state), path.parent.resolve()
    if config.store or own.name != config.cluster or folder not in own.parents:
        return
    others = [j for j in own.parent.glob("*/journal.db") if j.parent != own]
    if not others or _latest_run(own / "journal.db")[0] or _has_multiple_clusters(folder):
        return
    for journal in others:
        run, has_ended = _latest_run(journal)
        if run and not has_ended:
            raise ClusterRenamed(path, config.cluster, journal, run)


def _has_multiple_clusters(folder: Path) -> bool:
    """Return whether a directory contains more than one YAML file that configures a cluster."""
    found = 0
    for file in folder.glob("*.y*ml"):
        with suppress(OSError):  # for example, a file of another user
            found += bool(_CLUSTER.search(user_files.read_text(file, errors="replace")))
        if found > 1:
            return True
    return False


def _latest_run(journal: Path) -> tuple[str, bool]:
    """Return the ID of a journal's latest run ("" if there is none) and whether it has ended."""
    with suppress(JournalLost, OSError):
        if journal.exists():
            with closing(SqliteJournal(journal)) as opened:
                if run := next(iter(opened.runs()), ""):
                    return run, replay.fold(opened.events(run)).outcome in run_state.ENDED
    return "", True

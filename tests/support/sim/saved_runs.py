"""Load the simulated upgrades of earlier releases, which tools/save_runs.py has saved."""

import lzma
import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec

from pawl.simulator.storage import FILE_NAME, WorldFile
from support.sim.drill import Drill

DIRECTORY = Path(__file__).resolve().parents[2] / "releases"
RELEASES = sorted(path.name for path in DIRECTORY.iterdir())


def load_run(release: str, name: str) -> tuple[Drill, str]:
    """Return the cluster a minute after a saved run, and the run's ID.

    Only the default workstation has the journal. Attributes that the simulator has gained since
    that release have the values of a new cluster.
    """
    content = (DIRECTORY / release / f"{name}.msgpack.xz").read_bytes()
    saved = msgspec.msgpack.decode(lzma.decompress(content))
    drill = Drill(saved["groups"], **saved["shape"])
    drill.settings = saved["settings"]
    state = drill.workstation() / drill.settings["state"]

    file = WorldFile(state, drill.world)
    file.save()
    merged = msgspec.msgpack.decode((state / FILE_NAME).read_bytes())
    for key, part in saved["simulator"].items():
        merged[key] = merged.get(key, {}) | part if isinstance(part, dict) else part
    (state / FILE_NAME).write_bytes(msgspec.msgpack.encode(merged))
    file.load()
    # Loading has moved the clock to today, if that is later.
    drill.world.clock.epoch += merged["now"] + 60 - drill.world.now

    with closing(sqlite3.connect(state / "journal.db")) as database:
        database.executescript(saved["journal"])
        (run,) = database.execute("SELECT DISTINCT run FROM events WHERE run != ''").fetchone()
    return drill, run

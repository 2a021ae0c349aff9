"""Save simulated upgrades by the current release, as test data for all later releases.

    tools/setup python python tools/save_runs.py

Each file in tests/releases/VERSION has the pawl.yaml, the journal as SQL, and the parts of the
simulated cluster that the run changed, which include pawl's records in the cluster. It contains
only plain data (xz-compressed MessagePack). tests/support/sim/saved_runs.py loads it.
findings.json lists the finding codes and lint rules that the release publishes.
"""

import json
import lzma
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from pawl import __version__
from pawl.check.scan.rules import RULES
from pawl.core.engine.identity import holder_identity
from pawl.core.model.findings import Code, Trait
from pawl.simulator.cluster import SimCluster
from pawl.simulator.storage import FILE_NAME, WorldFile
from pawl.simulator.virtual import run_virtual

TESTS = Path(__file__).resolve().parents[1] / "tests"
sys.path.insert(0, str(TESTS))

from support.sim.settings import NEW, OLD, settings_for  # noqa: E402

HOST = re.escape(socket.gethostname())
RUNS: dict[str, dict[str, Any]] = {
    "kubeadm": {},
    "groups": {"groups": ("etcd", "control-plane", "worker")},
    # This leaves a cordoned node, a drained API server and stopped components.
    "unfinished": {"kill_after_stop": "cp-1/kubelet"},
}


def record(directory: Path, groups: tuple[Any, ...] = (), kill_after_stop: str = "") -> object:
    """Run `pawl upgrade` in an empty directory, and return the data to save."""
    shape: dict[str, Any] = {"kubeadm": not groups, "kubernetes": OLD, "workers": 2}
    state = directory / "state"

    async def create() -> dict[str, Any]:
        cluster = SimCluster(**shape)
        for role in groups:
            cluster.add_group(role)
        file = WorldFile(state, cluster.world)
        file.kill_after_stop = kill_after_stop
        file.save()
        return settings_for(cluster.config) | {"state": state.name}

    settings = run_virtual(create())
    (directory / "pawl.yaml").write_text(json.dumps(settings))
    before = msgspec.msgpack.decode((state / FILE_NAME).read_bytes())
    pawl = [sys.executable, "-m", "pawl"]
    if "control-plane" in groups:
        waiver = ["check", "waive", "PAWL-G008", "control plane", "--reason", "a simulation"]
        waiver += ["--by", "operator"]
        subprocess.run([*pawl, *waiver], cwd=directory, check=True)
    command = [*pawl, "upgrade", "--to", NEW, "--yes"]
    code = subprocess.run(command, cwd=directory, check=False).returncode
    if code != (-signal.SIGKILL if kill_after_stop else 0):
        sys.exit(f"pawl upgrade ended with the unexpected exit code {code}")
    after = msgspec.msgpack.decode((state / FILE_NAME).read_bytes())
    after["world"] = {k: v for k, v in after["world"].items() if v != before["world"][k]}
    with closing(sqlite3.connect(state / "journal.db")) as database:
        (version,) = database.execute("PRAGMA user_version").fetchone()
        journal = "\n".join([*database.iterdump(), f"PRAGMA user_version={version};"])
    saved = {"shape": shape, "groups": groups, "settings": settings, "journal": journal}
    return anonymize(saved | {"simulator": after}, directory)


def anonymize(value: object, directory: Path) -> object:
    """Replace the temporary directory and this machine's hostname and boot ID in all strings."""
    if isinstance(value, str):
        value = value.replace(str(directory), "/srv/pawl")
        value = value.replace(holder_identity().split("/")[1], "boot-id")
        return re.sub(rf"(?<=@){HOST}\b|{HOST}(?=/boot-id)", "workstation", value)
    if isinstance(value, dict):
        return {anonymize(k, directory): anonymize(v, directory) for k, v in value.items()}
    if isinstance(value, list):
        return [anonymize(item, directory) for item in value]
    return value


def main() -> None:
    target = TESTS / "releases" / __version__
    if target.exists():
        sys.exit(f"{target} already exists; the saved runs of a release must not change")
    waivable = sorted(Code.having(Trait.WAIVABLE))
    published = {"codes": sorted(Code), "waivable": waivable, "rules": sorted(RULES)}
    files = {"findings.json": f"{json.dumps(published)}\n".encode()}
    for name, options in RUNS.items():
        with tempfile.TemporaryDirectory() as directory:
            saved = record(Path(directory).resolve(), **options)
        files[f"{name}.msgpack.xz"] = lzma.compress(msgspec.msgpack.encode(saved))
    target.mkdir(parents=True)
    for name, content in files.items():
        (target / name).write_bytes(content)


if __name__ == "__main__":
    main()

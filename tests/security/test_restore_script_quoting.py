"""Values from etcd and hosts are quoted in the script that restores a snapshot."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from msgspec.structs import replace

from pawl.core.model.events import Backup, BackupRecord
from pawl.core.model.facts import edits
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from pawl.core.planning.rollback import restore
from support.cluster_states import cluster, config

PLAN = plan(STATE := cluster(), Target(kubernetes="1.37.0"), config(STATE))
SSH = """#!/bin/sh
for last; do :; done
eval "set -- $last"
for word; do printf '%s\\0' "$word" >>{log}; done
printf '\\n' >>{log}
"""
"""A fake ssh that splits the remote command as the login shell would."""


def test_hostile_name_is_passed_as_an_argument_and_not_executed(tmp_path: Path) -> None:
    bait, snapshot = tmp_path / "bait", tmp_path / "a snapshot.db"
    evil = f"x'; touch {bait}; $(touch {bait}) `touch {bait}` \"\n touch {bait}\n#"
    snapshot.write_bytes(b"data")
    first, *rest = STATE.members
    state = replace(
        edits.installed(STATE, first.host, "etcd", flags=(f"--data-dir=/var/{evil}",)),
        members=(replace(first, name=evil, peer_urls=(f"https://{evil}:2380",)), *rest),
    )
    record = BackupRecord(
        run=f"run-1\ntouch {bait}",
        at=0.0,
        backup=Backup(
            step="control-plane/1.37.0/backup-before-control-plane-finalize",
            path=str(snapshot),
            sha256="3a6eb0790f39ac87c94f3856b2dd2c5d110e6811602261a9a923d3bb23adc8b7",
            size=4,
            revision=1,
            etcd="3.5.33",
            verification="",
        ),
    )
    versions = restore.versions_after_restore(PLAN, state, record)
    script = restore.script(state, config(state), record, versions, ["true"])
    (tmp_path / "restore.sh").write_text(script)
    (tmp_path / "ssh").write_text(SSH.format(log=tmp_path / "log"))
    (tmp_path / "ssh").chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    subprocess.run(["sh", tmp_path / "restore.sh"], check=True, env={"PATH": path})
    assert not bait.exists()
    commands = [tuple(o.split("\0")) for o in (tmp_path / "log").read_text().split("\0\n")]
    restores = [words for words in commands if "restore" in words]
    assert len(restores) == 3
    assert f"--name={evil}" in restores[0]
    assert ("systemctl", "stop", "etcd.service") in commands

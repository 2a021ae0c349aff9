"""Run `etcdutl check v2store` on the data of an etcd member, which may be running."""

import re
from collections.abc import Iterable

from pawl.core.adapters.hosts import scripts
from pawl.core.model.facts.etcd_settings import EtcdSettings

_SCRIPT = scripts.load("digest", "check_v2_store")


def command(directory: str, checksums: Iterable[str], etcd: EtcdSettings) -> list[str]:
    """Return the command that runs each `directory`/VERSION/etcdutl with an approved SHA-256."""
    arguments = (directory, " ".join(checksums), etcd.snap_dir, etcd.wal_dir)
    return ["/bin/sh", "-c", _SCRIPT, "sh", *arguments]


def reports_data(output: str, etcd: EtcdSettings) -> bool:
    """Return whether the command found v2 data with which etcd 3.6 would not start.

    etcdutl has one exit code for all errors, so its messages are matched (check_command.go).
    """
    found = re.findall(r"(?<!No )custom (?:v2 )?content.*", output)
    return any("WAL" in line or not etcd.skips_v2_check for line in found)

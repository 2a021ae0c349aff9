"""The state file of an interrupted etcd restore is stored data."""

import json
from pathlib import Path

from pawl.app.snapshots.attempt import AttemptFile

FORMAT_OF_0_5_0 = """{
  "restore": {
    "sha256": "0d2a0ce527beb5783859537ac61d035101a6871cd24bcbba8afb4117d48c2f84",
    "size": 20512, "at": 1799177483.6438553, "bump": 1000000000,
    "members": [{
      "host": "etcd-1", "name": "etcd-1", "peer_urls": ["http://127.0.0.2:29741"],
      "member_dir": "/srv/data/etcd-1/member", "wal_dir": "/srv/wal"
    }]
  },
  "warnings": ["Restart every operator."],
  "verified": true,
  "previous_data": {"etcd-1": ["/srv/data/etcd-1/before-20270105T193123Z"]},
  "versions": [["etcd", "etcd-1", "3.5.33"]]
}"""


def test_state_file_in_the_format_of_0_5_0_opens_whole(tmp_path: Path) -> None:
    path = tmp_path / "etcd-restore.json"
    path.write_text(FORMAT_OF_0_5_0)
    attempt = AttemptFile(tmp_path).read()
    assert attempt is not None
    assert attempt.restore.token == "pawl-20270105T193123Z"  # The member IDs depend on it.
    assert attempt.selected == {("etcd", "etcd-1"): "3.5.33"}
    AttemptFile(tmp_path).write(attempt)
    assert json.loads(path.read_text()).items() >= json.loads(FORMAT_OF_0_5_0).items()

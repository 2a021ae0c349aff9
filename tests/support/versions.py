"""The two Kubernetes releases that tests with real binaries upgrade between.

The default is the newest pair on conda-forge if micromamba is installed, because it never needs a
build. Otherwise, and with PAWL_TEST_NEWEST=1 (which most shards set), it is `NEWEST`. Newer
releases have their own shards (`RECENT_UPGRADES` in lab/versions.py).
"""

import os
import shutil

NEWEST = ("1.36.0", "1.37.0")
PREBUILT = ("1.33.4", "1.34.3")
_USE_NEWEST = os.environ.get("PAWL_TEST_NEWEST") or not shutil.which("micromamba")
OLD, NEW = NEWEST if _USE_NEWEST else PREBUILT
OLD_MINOR, NEW_MINOR = (release.rpartition(".")[0] for release in (OLD, NEW))

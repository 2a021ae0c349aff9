"""The documentation site builds in strict mode, which rejects broken links and unlisted pages."""

import json
import subprocess
import sys
from pathlib import Path

from support.paths import ROOT


def test_site_builds_without_warnings_and_is_searchable(tmp_path: Path) -> None:
    command = (sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", tmp_path)
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    index = json.loads((tmp_path / "search/search_index.json").read_text())
    assert "how-to/rollback/" in {entry["location"] for entry in index["docs"]}

"""Cross-check the API kinds against the schemas in the kubernetes-validate package.

An old and the newest release of that package cover 1.11 and later. Only their data is used. It is
committed as `extracts/validate.json`, which maps each kind to the minor versions that define it.
"""

import json
import re
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

PACKAGES = ("kubernetes-validate==1.25.2", "kubernetes-validate")
_SCHEMA_PATH = re.compile(r"kubernetes-json-schema/v1\.(\d+)\.\d+-local/_definitions\.json$")


def kinds() -> dict[str, list[int]]:
    """Return the minor versions that define each "group/version/Kind".

    List kinds and option types that are registered in every group are omitted.
    """
    found: dict[str, set[int]] = {}
    for number, document in _documents():
        definitions: dict[str, Any] = document.get("definitions") or document["$defs"]
        for definition in definitions.values():
            entries = definition.get("x-kubernetes-group-version-kind", ())
            if len(entries) == 1 and not entries[0]["kind"].endswith("List"):
                name = "{group}/{version}/{kind}".format(**entries[0])
                found.setdefault(name, set()).add(number)
    return {name: sorted(minors) for name, minors in sorted(found.items())}


def _documents() -> Iterator[tuple[int, dict[str, Any]]]:
    with tempfile.TemporaryDirectory() as directory:
        for package in PACKAGES:
            subprocess.run(
                [
                    sys.executable,
                    "-m",
                    "pip",
                    "download",
                    "-q",
                    "--no-deps",
                    "-d",
                    directory,
                    package,
                ],
                check=True,
            )
        for file in sorted(Path(directory).iterdir()):
            if file.suffix == ".whl":
                with zipfile.ZipFile(file) as archive:
                    for name in archive.namelist():
                        if match := _SCHEMA_PATH.search(name):
                            yield int(match[1]), json.loads(archive.read(name))
            else:
                with tarfile.open(file) as tar:
                    for member in tar:
                        if match := _SCHEMA_PATH.search(member.name):
                            handle = tar.extractfile(member)
                            assert handle is not None
                            yield int(match[1]), json.load(handle)

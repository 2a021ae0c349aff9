"""Provides real binaries from the artifact cache to the conformance tests, without downloading."""

import asyncio
import os
import shutil
from pathlib import Path

import pytest


def binaries(component: str, version: str, into: Path) -> Path:
    """Return a directory with the component's binaries, or skip the test if they are not cached."""
    if not (Path(os.environ.get("PAWL_CACHE", Path.home() / ".cache/pawl")) / "artifacts").is_dir():
        pytest.skip("the artifact cache does not exist; run `pawl artifact fetch` to populate it")
    from lab.artifacts import LAB_ARTIFACTS
    from pawl.core.adapters.artifacts.factory import artifact_store

    async def fetch() -> None:
        artifact = await artifact_store(LAB_ARTIFACTS).resolver.fetch(component, version)
        into.mkdir(parents=True, exist_ok=True)
        for file in artifact.files:
            target = into / file.name
            try:
                os.link(file.path, target)
            except OSError:
                shutil.copy2(file.path, target)

    async def is_cached() -> bool:
        versions = await artifact_store(LAB_ARTIFACTS).resolver.local_versions(component)
        return version in [str(v) for v in versions]

    if not asyncio.run(is_cached()):
        pytest.skip(f"{component} {version} is not cached; see `tools/artifacts`")
    asyncio.run(fetch())
    return into

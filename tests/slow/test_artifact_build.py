"""Builds etcd from unmodified, verified Go modules, and checks that the build caches are removed.

Takes about two minutes on two cores with empty caches. Requires only Go and a Go module proxy.
"""

import subprocess
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.ports.artifacts import Artifact, ArtifactProgress

pytestmark = [pytest.mark.lab, pytest.mark.full]


def test_etcd_is_built_from_modules_and_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PAWL_GO_CACHE", raising=False)  # only private caches are removed
    seen: list[ArtifactProgress] = []
    store = artifact_store(
        ArtifactsConfig(sources=("cache", "lab.sources.gobuild:SingleBuild")),
        environment={"PAWL_CACHE": str(tmp_path)},
    )

    async def fetch_with_retries() -> Artifact:
        """Fetch etcd, and retry if the build fails because the proxy did not serve a module."""
        for retries in (2, 1, 0):
            try:
                return await store.resolver.fetch("etcd", "3.6.14", progress=seen.append)
            except ArtifactError as error:
                if not retries or "the build failed" not in str(error):
                    raise
                await anyio.sleep(10)
        raise AssertionError("unreachable")

    async def run() -> None:
        artifact = await fetch_with_retries()
        assert artifact.source == "build (Go modules)"
        etcd = artifact.file("etcd").path
        result = subprocess.run([etcd, "--version"], capture_output=True, text=True, check=True)
        assert result.stdout.startswith("etcd Version: 3.6.14\n")
        modules = subprocess.run(
            ["go", "version", "-m", etcd], capture_output=True, text=True, check=True
        ).stdout
        # No module is replaced, so each one is the published version with the hash from go.sum.
        assert "=>" not in modules
        assert "go.etcd.io/etcd/server/v3\tv3.6.14\th1:" in modules

    anyio.run(run)
    counted = [p for p in seen if p.transient and p.text.endswith(" packages")]
    assert counted
    assert any(p.eta is not None for p in counted)
    assert not (tmp_path / "artifacts" / "pawl-go-caches").exists()
    assert list((tmp_path / "artifacts" / "tmp").iterdir()) == []

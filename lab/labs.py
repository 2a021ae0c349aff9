"""Open local lab clusters and fetch the artifacts that they need."""

from __future__ import annotations

import sys

import anyio

from lab import archive
from lab.artifacts import lab_store
from lab.cluster import Lab
from lab.kubeadm import mirror
from lab.machines import host
from lab.sources.gobuild import GoModules
from lab.spec import LabSpec
from pawl.core.adapters.files import cache_home
from pawl.core.model.errors import ArtifactError
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ProgressCallback
from pawl.output.artifact_progress import ProgressLines

LAB_COMMAND = (sys.executable, "-m", "lab")
"""The command line that starts the lab's CLI from the current Python environment."""


def prefetch(lab: LabSpec) -> None:
    """Fetch the uncached artifacts of a new lab, so that their builds share one Go cache.

    Kubernetes is downloaded while the other components are being built. Raises `ArtifactError`, or
    `Refused` if this host cannot run the lab.
    """
    host.check(monitoring=lab.scrape > 0, cri_o=lab.cri_o > 0, vms=bool(lab.vms))
    store = lab_store(keep_go_cache=True)
    needed = [] if lab.layout == "pawl" else mirror.required_artifacts(lab)
    needed += [
        artifact for machine in lab.initial_machines() for artifact in machine.versions.items()
    ]
    failures: list[ArtifactError] = []

    async def fetch(artifacts: list[tuple[str, str]], report: ProgressCallback) -> None:
        try:
            for name, version in artifacts:
                if not failures:
                    await store.resolver.fetch(name, version, progress=report)
        except ArtifactError as error:
            failures.append(error)

    async def fetch_missing() -> bool:
        missing = [
            (name, version)
            for name, version in dict.fromkeys(needed)
            if Version.parse(version) not in await store.resolver.local_versions(name)
        ]
        kubernetes = [artifact for artifact in missing if artifact[0] in ("kubernetes", "kubeadm")]
        with ProgressLines() as report:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(fetch, kubernetes, report)
                tasks.start_soon(fetch, [a for a in missing if a not in kubernetes], report)
        return bool(missing)

    has_fetched = anyio.run(fetch_missing)
    if failures:
        raise failures[0]
    if has_fetched:
        builds = GoModules(store.cache.root)
        archive.ensure(cache_home() / "lab", builds.build_cache)
        builds.clean()


def open_lab(name: str) -> Lab:
    """Return the lab of that name. It reports progress on standard error."""
    store = lab_store()

    def fetch(product: str, version: str) -> Artifact:
        async def get() -> Artifact:
            with ProgressLines() as report:
                return await store.resolver.fetch(product, version, progress=report)

        return anyio.run(get)

    def log(line: str) -> None:
        print(line, file=sys.stderr, flush=True)

    return Lab(name, fetch=fetch, cache=cache_home() / "lab", log=log)

"""Open local lab clusters and fetch the artifacts that they need."""

import sys
from collections.abc import Iterator
from concurrent.futures import as_completed
from contextlib import contextmanager

import anyio
from anyio.from_thread import start_blocking_portal

from lab import archive
from lab.artifacts import lab_store
from lab.cluster import Lab
from lab.kubeadm import mirror
from lab.machines import host
from lab.sources.gobuild import GoModules
from lab.spec import LabSpec
from pawl.core.adapters.files import cache_home
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ProgressCallback, ignore_progress
from pawl.output.artifact_progress import ProgressLines

LAB_COMMAND = (sys.executable, "-m", "lab")
"""The command line that starts the lab's CLI from the current Python environment."""


@contextmanager
def prefetching(lab: LabSpec) -> Iterator[None]:
    """Fetch the uncached artifacts of a new lab, so that their builds share one Go cache.

    Kubernetes is downloaded while the other components are being built. The context is entered as
    soon as the lab can boot, and the remaining artifacts are fetched in the background. Raises
    `ArtifactError`, or `Refused` if this host cannot run the lab.
    """
    host.check(monitoring=lab.scrape > 0, cri_o=lab.cri_o > 0, vms=bool(lab.vms))
    store = lab_store(keep_go_cache=True)
    builds = GoModules(store.cache.root)
    needed = [] if lab.layout == "pawl" else mirror.required_artifacts(lab)
    needed += [
        artifact for machine in lab.initial_machines() for artifact in machine.versions.items()
    ]
    missing = [
        (name, version)
        for name, version in dict.fromkeys(needed)
        if Version.parse(version) not in anyio.run(store.resolver.local_versions, name)
    ]
    kubernetes = [artifact for artifact in missing if artifact[0] in ("kubernetes", "kubeadm")]
    late = [artifact for artifact in missing if artifact in mirror.late_artifacts(lab)]
    others = [artifact for artifact in missing if artifact not in kubernetes + late]

    async def fetch(artifacts: list[tuple[str, str]], report: ProgressCallback) -> None:
        for name, version in artifacts:
            await store.resolver.fetch(name, version, progress=report)

    with start_blocking_portal() as portal:  # an error or Ctrl-C cancels its tasks
        with ProgressLines() as report:
            tasks = [portal.start_task_soon(fetch, part, report) for part in (kubernetes, others)]
            for task in as_completed(tasks):
                task.result()
        # `Lab.up` waits for these artifacts, and fetches them itself if this task fails.
        portal.start_task_soon(fetch, late, ignore_progress)
        archive.ensure(cache_home() / "lab", builds.build_cache)
        yield
    if missing:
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

"""The artifact settings of labs, and the artifact store that they describe."""

import os

import msgspec

from lab.sources.conda import CondaForge
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.factory import ArtifactStore, artifact_store
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.version import Version

_PREBUILT = (
    "local",
    "cache",
    "download",
    "lab.sources.github:GitHubRelease",
    "lab.sources.conda:CondaForge",
)
LAB_ARTIFACTS = ArtifactsConfig(
    sources=(*_PREBUILT, "lab.sources.gobuild:SingleBuild"), max_cache_gb=12.0
)
"""Labs fall back to unofficial builds, and use many releases."""
FETCH = (
    *("artifact", "fetch", f"--max-cache-gb={LAB_ARTIFACTS.max_cache_gb}"),
    *(f"--source={source}" for source in LAB_ARTIFACTS.sources),
)
"""The `pawl` arguments that fetch binaries from the lab's sources. With the default size limit,
each fetch would evict builds that other labs need."""


def lab_store(*, keep_go_cache: bool = False) -> ArtifactStore:
    """Return the artifact store for labs, which searches PAWL_LAB_ARTIFACTS first.

    With `keep_go_cache`, builds share their Go caches, and the caller must call `GoModules.clean`.
    """
    batch = (*_PREBUILT, "lab.sources.gobuild:BatchBuild")
    config = msgspec.structs.replace(
        LAB_ARTIFACTS,
        local=os.environ.get("PAWL_LAB_ARTIFACTS", ""),
        sources=batch if keep_go_cache else LAB_ARTIFACTS.sources,
    )
    return artifact_store(config)


async def prebuilt_releases(store: ArtifactStore) -> tuple[Version, ...]:
    """Return the Kubernetes releases that need no build, in ascending order.

    These are the cached releases and those that a source offers now. The query uses the network and
    can take some seconds.
    """
    store.cache.prepare()  # with its permissions, before a source stores an index there
    found = {*await store.resolver.local_versions("kubernetes")}
    found &= {*await store.resolver.local_versions("kubeadm")}
    for source in store.sources:
        if isinstance(source, OfficialRelease | CondaForge):
            found |= await source.releases()
    return tuple(sorted(found))

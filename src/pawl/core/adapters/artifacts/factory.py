"""Set up the download sources and cache for release binaries, from pawl.yaml and the following
environment variables.

- `PAWL_CACHE`: the cache directory (default `$XDG_CACHE_HOME/pawl`, or else `~/.cache/pawl`).
- `PAWL_KUBERNETES_RELEASES`, `PAWL_ETCD_RELEASES`, `PAWL_CONTAINERD_RELEASES`: the URLs of mirrors
  that have the same layout as the official download sites.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from pawl.core.adapters.artifacts.cache import Cache
from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.download import (
    CONTAINERD_RELEASES,
    ETCD_RELEASES,
    KUBERNETES_RELEASES,
    OfficialRelease,
)
from pawl.core.adapters.artifacts.local import ChecksumLookup, LocalDirectory
from pawl.core.adapters.artifacts.packages.packaged import Packaged, WithKubeadm
from pawl.core.adapters.artifacts.packages.repository import KUBELET, PackageRepository
from pawl.core.adapters.artifacts.packages.signed_indexes import SignedIndexes
from pawl.core.adapters.artifacts.resolver import CACHE, Resolver
from pawl.core.adapters.artifacts.source import Source
from pawl.core.adapters.files import cache_home
from pawl.core.adapters.user_classes import load_class
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.artifacts import SOURCES, ArtifactsConfig
from pawl.core.model.settings.layout import CONTAINERD, KubeletInstallMethod
from pawl.core.ports.artifacts import Artifacts
from pawl.core.release_data.checksums import published_checksums

GIGABYTE = 10**9


@dataclass(frozen=True, slots=True)
class ArtifactStore:
    """The provider of release binaries, together with the cache, size limit and sources that cache
    maintenance needs.

    Unlike `artifacts`, `resolver` does not fetch Debian or RPM packages.
    """

    artifacts: Artifacts
    resolver: Resolver
    cache: Cache
    max_bytes: int
    sources: tuple[Source | str, ...]


def artifact_store(
    config: ArtifactsConfig | None = None,
    *,
    kubelet: KubeletInstallMethod = "binary",
    environment: Mapping[str, str] = os.environ,
    checksums: ChecksumLookup = published_checksums,
) -> ArtifactStore:
    """Create the artifact store that `config` describes.

    Args:
        kubelet: How the kubelet is installed on hosts; see `LayoutConfig.kubelet`.
        checksums: Returns the upstream checksums that binaries in packages are compared with.

    Raises:
        ConfigError: The cache path or a mirror URL is invalid, or a source cannot be loaded.
    """
    config = config or ArtifactsConfig()
    root = cache_home(environment) / "artifacts"
    if not root.is_absolute():
        raise ConfigError("PAWL_CACHE", [f"{root} is not an absolute path"])
    cache = Cache(root)
    sources_by_name: dict[str, Source | str] = {
        CACHE: CACHE,
        "download": OfficialRelease(
            kubernetes=environment.get("PAWL_KUBERNETES_RELEASES", KUBERNETES_RELEASES),
            etcd=environment.get("PAWL_ETCD_RELEASES", ETCD_RELEASES),
            containerd=environment.get("PAWL_CONTAINERD_RELEASES", CONTAINERD_RELEASES),
        ),
    }
    if config.local:
        sources_by_name["local"] = LocalDirectory(Path(config.local).expanduser())
    custom = [name for name in config.sources if name not in SOURCES]
    sources_by_name |= {name: load_class("artifacts.sources", name)(root) for name in custom}
    order = [sources_by_name[name] for name in config.sources if name in sources_by_name]
    max_bytes = int(config.max_cache_gb * GIGABYTE)
    resolver = Resolver(cache, order, max_bytes=max_bytes)
    artifacts: Artifacts = resolver
    if kubelet == "binaries":
        artifacts = WithKubeadm(resolver)
    repositories = (
        (KUBELET, "packages", config.packages if kubelet == "packages" else ""),
        (CONTAINERD, "containerd_packages", config.containerd_packages),
    )
    for component, setting, location in (row for row in repositories if row[2]):
        source = PackageRepository(
            location.replace("{format}", config.package_format),
            SignedIndexes(root / "signed"),
            setting=f"artifacts.{setting}",
            key=config.packages_key,
            online="download" in config.sources,
            builds=bool(custom),
            checksums=checksums,
        )
        packages = Resolver(
            Cache(root, scope=source.cache_scope()),
            (CACHE, source) if CACHE in config.sources else (source,),
            max_bytes=max_bytes,
            platform=Platform(arch=Platform.here().arch, packages=config.package_format),
            is_outdated=source.is_outdated,
        )
        artifacts = Packaged(component, packages, artifacts, source.with_signature)
    return ArtifactStore(artifacts, resolver, cache, max_bytes, tuple(order))

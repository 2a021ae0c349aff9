"""Resolve artifacts by trying each configured source in order.

All sources are subject to the same checks: a binary must match its name and version, is stored in
the cache by content, and is returned only after its hash is verified. A progress message names the
source of each newly fetched artifact.

A custom source may provide unofficial builds. They share the cache, but are served only if that
source is configured.
"""

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

import anyio

from pawl.core.adapters.artifacts.cache import Cache, CacheMiss
from pawl.core.adapters.artifacts.catalog import (
    BUNDLES,
    Platform,
    as_released,
    expand,
    parse_version,
)
from pawl.core.adapters.artifacts.identity import check_identity
from pawl.core.adapters.artifacts.source import Provided, Request, Source, SourceUnavailable
from pawl.core.adapters.files import lock_with_progress, remove_tree
from pawl.core.model.errors import ArtifactError, ArtifactUnavailable
from pawl.core.model.packages import PACKAGE_SUFFIXES
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ArtifactProgress, ProgressCallback, ignore_progress

log = logging.getLogger(__name__)

CACHE = "cache"
"""The name of the artifact cache in `artifacts.sources`. The cache is not a `Source`: it only
stores the files that the sources provide."""
_BUILT_IN = ("local", "download", "packages")
"""The built-in artifact sources. Their cached files are used even if `artifacts.sources` does not
list them."""


class Resolver:
    """Fetches release binaries from the first configured source that has them. Implements the
    `Artifacts` interface.

    Args:
        order: The sources in order of preference, including the string "cache" once.
        max_bytes: The cache size limit. After a fetch stores new files, the least recently used
            artifacts are removed to meet it.
        is_outdated: Returns whether a cached artifact must be fetched again.
    """

    def __init__(
        self,
        cache: Cache,
        order: Sequence[Source | str],
        *,
        max_bytes: int,
        platform: Platform | None = None,
        is_outdated: Callable[[Request, Artifact], Awaitable[bool]] | None = None,
    ) -> None:
        self._is_outdated = is_outdated
        self._cache = cache
        self._order = tuple(order)
        self._max_bytes = max_bytes
        self._platform = platform or Platform(arch=Platform.here().arch)  # hosts run Linux
        self._allowed = {*_BUILT_IN, *(s.name for s in self._order if not isinstance(s, str))}

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        architecture: str = "",
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        platform = replace(self._platform, arch=architecture or self._platform.arch)
        components, target_version = expand(component), parse_version(component, version)
        parts = tuple(as_released(part, target_version) for part in components)
        await anyio.to_thread.run_sync(self._cache.prepare)
        request: Request | None = Request(parts, target_version, platform)
        fetched: dict[str, Artifact] = {}
        reasons: list[str] = []
        for source in self._order:
            if request is None:
                break
            try:
                if isinstance(source, str):
                    served = await self._from_cache(request, progress)
                else:
                    served = await self._from_source(source, request, progress)
            except OSError as error:
                raise ArtifactError(
                    f"cannot store {request}: {error.filename or self._cache.root}: "
                    f"{error.strerror or error}. Fix that, or set PAWL_CACHE to a directory "
                    "with a few gigabytes free."
                ) from error
            except SourceUnavailable as reason:
                name = source if isinstance(source, str) else source.name
                reasons.append(f"{name}: {reason}")
                log.debug("%s %s: not from %s: %s", component, target_version, name, reason)
                continue
            fetched |= served
            request = request.without(tuple(served))
        if request is not None:
            raise ArtifactUnavailable(
                f"no source has {request} for {platform}:\n"
                + "\n".join(f"  - {r}." for r in reasons or ["no source is configured"])
            )
        files = tuple(f for part in parts for f in fetched[part.name].files)
        sources = tuple(dict.fromkeys(a.source for a in fetched.values()))
        return Artifact(
            component=component,
            version=target_version,
            files=files,
            source="; ".join(sources),
            verified_by="; ".join(dict.fromkeys(a.verified_by for a in fetched.values())),
        )

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        names = {c.name for c in expand(component)}
        have: dict[str, set[str]] = {}
        for entry in await anyio.to_thread.run_sync(self._cache.entries_for, self._platform):
            if self._allows(entry.source):
                have.setdefault(entry.version, set()).add(entry.component)
        return tuple(sorted(Version.parse(v) for v, parts in have.items() if names <= parts))

    def _allows(self, source: str) -> bool:
        """Return whether cached binaries that originally came from the given download source may be
        used."""
        return source.partition(" ")[0] in self._allowed

    async def fetch_from(
        self,
        component: str,
        version: str,
        source: Source,
        *,
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        """Fetch an artifact from one source, ignoring cached copies, for `artifact import`."""
        only = Resolver(self._cache, (source,), max_bytes=self._max_bytes, platform=self._platform)
        return await only.fetch(component, version, progress=progress)

    async def _from_cache(
        self, request: Request, progress: ProgressCallback
    ) -> dict[str, Artifact]:
        served: dict[str, Artifact] = {}
        damage: list[str] = []
        for part in request.components:
            found = await anyio.to_thread.run_sync(
                self._cache.lookup, part.name, request.version, request.platform
            )
            if isinstance(found, CacheMiss):
                if found.damage:
                    damage.append(found.damage)
                    progress(ArtifactProgress(text=found.damage))
            elif not self._allows(found.source):
                damage.append(
                    f"the cached {part.name} {request.version} came from {found.source}, which is "
                    "not among the sources (artifacts.sources, or --source)"
                )
            elif self._is_outdated and await self._is_outdated(request, found):
                damage.append(f"the repository has changed since {request} was cached")
            else:
                served[part.name] = found
        if not served:
            raise SourceUnavailable("; ".join(damage) or "not cached")
        return served

    async def _from_source(
        self, source: Source, request: Request, progress: ProgressCallback
    ) -> dict[str, Artifact]:
        release = f"{request.project} {request.version}"
        lock = self._cache.root / "locks" / release.replace(" ", "-")
        async with lock_with_progress(lock, f"is fetching {release}", progress) as waited:
            if waited and CACHE in self._order:
                # The process that held the lock has probably just fetched the same artifact.
                with suppress(SourceUnavailable):
                    return await self._from_cache(request, progress)
            into = self._cache.create_staging_directory()
            try:
                provided = await source.provide(request, into, progress)
                served = await self._verify_and_store(source, request, provided)
            finally:
                with anyio.CancelScope(shield=True):
                    await anyio.to_thread.run_sync(remove_tree, into)
        text = f"{_display_name(tuple(served))} {request.version}: served by {source.name}"
        progress(ArtifactProgress(text=f"{text} ({source.location})"))
        await anyio.to_thread.run_sync(self._cache.prune, self._max_bytes)
        return served

    async def _verify_and_store(
        self, source: Source, request: Request, provided: Provided
    ) -> dict[str, Artifact]:
        served = {}
        for name, files in provided.items():
            for binary, path in files.items():
                if not binary.endswith(PACKAGE_SUFFIXES):  # the source verified the binary inside
                    check_identity(binary, path, request.version)
            served[name] = await anyio.to_thread.run_sync(
                self._cache.store,
                name,
                request.version,
                request.platform,
                files,
                f"{source.name} ({source.location})",
                files.verified_by,
                files.downloads,
                files.packages,
            )
        return served


def _display_name(parts: tuple[str, ...]) -> str:
    for bundle, members in BUNDLES.items():
        if set(parts) == set(members):
            return bundle
    return ", ".join(parts)

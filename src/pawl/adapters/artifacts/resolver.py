"""The one resolver: sources in order, each of which serves or says why it does not.

Everything a source brings passes the same gate: the binary must be what its name says, is stored by
content, and handed out from the cache after its hash was verified. A line says who served what was
not there yet.

Unofficial builds share the cache, but are served only if their source is in the configured order.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace

import anyio

from pawl.adapters.artifacts.cache import Cache, Miss
from pawl.adapters.artifacts.catalog import (
    BUNDLES,
    PACKAGES,
    Platform,
    as_released,
    expand,
    parse_version,
)
from pawl.adapters.artifacts.identity import check_identity
from pawl.adapters.artifacts.source import GivesWay, Provided, Request, Source
from pawl.adapters.files import remove_tree, turn
from pawl.model.errors import ArtifactError
from pawl.model.version import Version
from pawl.ports.artifacts import Artifact, ArtifactProgress, Report, silent

log = logging.getLogger(__name__)

CACHE = "cache"
"""The word for the cache in the order of sources; it is not a Source, all others end in it."""
UNOFFICIAL = {"build": "was built on this machine", "conda-forge": "was built by conda-forge"}
"""The sources whose binaries differ from the official releases, each with its origin."""


class Resolver:
    """Implements pawl.ports.artifacts.Artifacts.

    `order` holds sources and, once, the word "cache". `max_bytes` bounds the cache: after each
    fetch that stored something, the longest unused artefacts go.
    """

    def __init__(
        self,
        cache: Cache,
        order: Sequence[Source | str],
        *,
        max_bytes: int,
        platform: Platform | None = None,
    ) -> None:
        self._cache = cache
        self._order = tuple(order)
        self._max_bytes = max_bytes
        self._platform = platform or Platform(arch=Platform.here().arch)  # hosts run Linux
        self._excluded = UNOFFICIAL.keys() - {getattr(s, "name", "") for s in self._order}

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        processor: str = "",
        progress: Report = silent,
    ) -> Artifact:
        platform = replace(self._platform, arch=processor or self._platform.arch)
        components, wanted = expand(component), parse_version(component, version)
        parts = tuple(as_released(part, wanted) for part in components)
        await anyio.to_thread.run_sync(self._cache.prepare)
        request: Request | None = Request(parts, wanted, platform)
        got: dict[str, Artifact] = {}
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
                    f"{request} could not be kept: {error.filename or self._cache.root}: "
                    f"{error.strerror or error}. Fix that, or set PAWL_CACHE to a directory "
                    "with a few gigabytes free."
                ) from error
            except GivesWay as reason:
                name = source if isinstance(source, str) else source.name
                reasons.append(f"{name}: {reason}")
                log.debug("%s %s: not from %s: %s", component, wanted, name, reason)
                continue
            got |= served
            request = request.without(tuple(served))
        if request is not None:
            raise ArtifactError(
                f"no source has {request} for {platform}:\n"
                + "\n".join(f"  - {r}." for r in reasons or ["no source is configured"])
            )
        files = tuple(f for part in parts for f in got[part.name].files)
        sources = tuple(dict.fromkeys(a.source for a in got.values()))
        return Artifact(
            component=component,
            version=wanted,
            files=files,
            source="; ".join(sources),
            verified_by="; ".join(dict.fromkeys(a.verified_by for a in got.values())),
        )

    async def held(self, component: str) -> tuple[Version, ...]:
        names = {c.name for c in expand(component)}
        have: dict[str, set[str]] = {}
        for item in await anyio.to_thread.run_sync(self._cache.entries):
            if item.entry.platform == str(self._platform) and self._allows(item.entry.source):
                have.setdefault(item.entry.version, set()).add(item.entry.component)
        return tuple(sorted(Version.parse(v) for v, parts in have.items() if names <= parts))

    def _allows(self, source: str) -> bool:
        """Return whether a cache entry with this `Artifact.source` may be served."""
        return source.partition(" ")[0] not in self._excluded

    async def take(
        self, component: str, version: str, source: Source, *, progress: Report = silent
    ) -> Artifact:
        """Fetch from this one source, whatever the cache holds: `artifact import`."""
        only = Resolver(self._cache, (source,), max_bytes=self._max_bytes, platform=self._platform)
        return await only.fetch(component, version, progress=progress)

    async def _from_cache(self, request: Request, progress: Report) -> dict[str, Artifact]:
        served: dict[str, Artifact] = {}
        damage: list[str] = []
        for part in request.components:
            found = await anyio.to_thread.run_sync(
                self._cache.lookup, part.name, request.version, request.platform
            )
            if isinstance(found, Miss):
                if found.damage:
                    damage.append(found.damage)
                    progress(ArtifactProgress(text=found.damage))
            elif not self._allows(found.source):
                origin = found.source.partition(" ")[0]
                damage.append(
                    f"its {part.name} {request.version} {UNOFFICIAL[origin]}, and `{origin}` is "
                    "not among the sources (artifacts.sources, or --source)"
                )
            else:
                served[part.name] = found
        if not served:
            raise GivesWay("; ".join(damage) or "not there yet")
        return served

    async def _from_source(
        self, source: Source, request: Request, progress: Report
    ) -> dict[str, Artifact]:
        what = f"{request.project} {request.version}"
        lock = self._cache.root / "locks" / what.replace(" ", "-")
        async with turn(lock, f"is fetching {what}", progress) as waited:
            if waited and CACHE in self._order:
                # The process that held the lock has very likely just fetched the same.
                try:
                    return await self._from_cache(request, progress)
                except GivesWay:
                    pass
            into = self._cache.staging()
            try:
                provided = await source.provide(request, into, progress)
                served = await self._admit(source, request, provided)
            finally:
                with anyio.CancelScope(shield=True):
                    await anyio.to_thread.run_sync(remove_tree, into)
        text = f"{_short(tuple(served))} {request.version}: served by {source.name}"
        progress(ArtifactProgress(text=f"{text} ({source.place})"))
        await anyio.to_thread.run_sync(self._cache.prune, self._max_bytes)
        return served

    async def _admit(
        self, source: Source, request: Request, provided: Provided
    ) -> dict[str, Artifact]:
        served = {}
        for name, files in provided.items():
            for binary, path in files.items():
                if not binary.endswith(PACKAGES):  # its source has looked at the program in it
                    check_identity(binary, path, request.version)
            served[name] = await anyio.to_thread.run_sync(
                self._cache.store,
                name,
                request.version,
                request.platform,
                files,
                f"{source.name} ({source.place})",
                files.verified_by,
            )
        return served


def _short(parts: tuple[str, ...]) -> str:
    for bundle, members in BUNDLES.items():
        if set(parts) == set(members):
            return bundle
    return ", ".join(parts)

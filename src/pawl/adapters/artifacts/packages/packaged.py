"""Artefacts of clusters made by kubeadm: the kubelet comes with kubeadm and kubectl, in packages or
as plain programs; everything else as ever."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pawl.adapters.artifacts.catalog import RELEASED_WITH, expand, parse_version
from pawl.adapters.artifacts.packages.repository import KUBELET
from pawl.model.version import Version
from pawl.ports.artifacts import Artifact, Artifacts, Report, silent


def _joined(component: str, version: Version | str, parts: Sequence[Artifact]) -> Artifact:
    """Return the files of several artefacts as one."""
    return Artifact(
        component=component,
        version=parse_version(component, version),
        files=tuple({file.name: file for part in parts for file in part.files}.values()),
        source="; ".join(dict.fromkeys(part.source for part in parts)),
        verified_by="; ".join(dict.fromkeys(part.verified_by for part in parts)),
    )


class WithKubeadm:
    """Implements pawl.ports.artifacts.Artifacts for hosts that have these three as plain files."""

    def __init__(self, programs: Artifacts) -> None:
        self._programs = programs

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        processor: str = "",
        progress: Report = silent,
    ) -> Artifact:
        fetch = partial(
            self._programs.fetch, version=version, processor=processor, progress=progress
        )
        if KUBELET not in (part.name for part in expand(component)):
            return await fetch(component)
        names = dict.fromkeys((component, *RELEASED_WITH[KUBELET]))
        return _joined(component, version, [await fetch(name) for name in names])

    async def held(self, component: str) -> tuple[Version, ...]:
        return await self._programs.held(component)


class Packaged:
    """Implements pawl.ports.artifacts.Artifacts."""

    def __init__(self, packages: Artifacts, others: Artifacts) -> None:
        self._packages, self._others = packages, others

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        processor: str = "",
        progress: Report = silent,
    ) -> Artifact:
        parts = [part.name for part in expand(component)]
        if KUBELET not in parts:
            return await self._others.fetch(
                component, version, processor=processor, progress=progress
            )
        got = [
            await self._of(part).fetch(part, version, processor=processor, progress=progress)
            for part in parts
        ]
        return _joined(component, version, got)

    async def held(self, component: str) -> tuple[Version, ...]:
        held = [set(await self._of(p.name).held(p.name)) for p in expand(component)]
        return tuple(sorted(set.intersection(*held)))

    def _of(self, component: str) -> Artifacts:
        return self._packages if component == KUBELET else self._others

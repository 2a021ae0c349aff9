"""Artifact providers for kubeadm clusters, which fetch kubeadm and kubectl with the kubelet.

The three come as packages or as standalone binaries. Other components are fetched as usual.
"""

from collections.abc import Callable, Sequence
from functools import partial

from pawl.core.adapters.artifacts.catalog import RELEASED_WITH, expand, parse_version
from pawl.core.adapters.artifacts.packages.repository import KUBELET
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, Artifacts, ProgressCallback, ignore_progress


def _merge(component: str, version: Version | str, parts: Sequence[Artifact]) -> Artifact:
    """Combine several fetched sets of binaries into one set for the given component and version."""
    return Artifact(
        component=component,
        version=parse_version(component, version),
        files=tuple({file.name: file for part in parts for file in part.files}.values()),
        source="; ".join(dict.fromkeys(part.source for part in parts)),
        verified_by="; ".join(dict.fromkeys(part.verified_by for part in parts)),
    )


class WithKubeadm:
    """A provider of release binaries that also fetches standalone kubeadm and kubectl whenever the
    kubelet is requested."""

    def __init__(self, binaries: Artifacts) -> None:
        self._binaries = binaries

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        architecture: str = "",
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        fetch = partial(
            self._binaries.fetch, version=version, architecture=architecture, progress=progress
        )
        if KUBELET not in (part.name for part in expand(component)):
            return await fetch(component)
        names = dict.fromkeys((component, *RELEASED_WITH[KUBELET]))
        return _merge(component, version, [await fetch(name) for name in names])

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        return await self._binaries.local_versions(component)


class Packaged:
    """A provider of release binaries that takes `component` from Debian or RPM packages, and all
    other components from the provider `others`. `with_signature` completes the result."""

    def __init__(
        self,
        component: str,
        packages: Artifacts,
        others: Artifacts,
        with_signature: Callable[[Artifact], Artifact],
    ) -> None:
        self._component, self._packages, self._others = component, packages, others
        self._with_signature = with_signature

    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        architecture: str = "",
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        parts = [part.name for part in expand(component)]
        if self._component not in parts:
            return await self._others.fetch(
                component, version, architecture=architecture, progress=progress
            )
        fetched = [
            await self._provider_for(part).fetch(
                part, version, architecture=architecture, progress=progress
            )
            for part in parts
        ]
        return self._with_signature(_merge(component, version, fetched))

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        held = [
            set(await self._provider_for(p.name).local_versions(p.name)) for p in expand(component)
        ]
        return tuple(sorted(set.intersection(*held)))

    def _provider_for(self, component: str) -> Artifacts:
        return self._packages if component == self._component else self._others

"""The section `artifacts` of pawl.yaml: where binaries come from."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from pawl.model.settings.section import LocalFile, LocalPath, Section

PackageFormat = Literal["deb", "rpm"]


class ArtifactsConfig(Section, frozen=True, kw_only=True):
    """Where binaries come from, in order; the first source that has them wins."""

    local: LocalPath = ""
    """Directory of the source `local`."""
    sources: tuple[Literal["local", "cache", "download", "conda-forge", "build"], ...] = (
        "local",
        "cache",
        "download",
    )
    """The sources to try, in order. `conda-forge` (needs micromamba) and `build` (compiles Go
    modules) are for test clusters: their binaries are not the official, signed releases."""
    go_cache: str = ""
    """For builds: empty (private), `default`, or a directory."""
    packages: str = "https://pkgs.k8s.io/core:/stable:/v{minor}/{format}"
    """With `layout.kind: kubeadm`: the repository of the kubelet's packages, or a directory with
    such files. `{minor}` becomes 1.37, `{format}` what `package_format` says."""
    package_format: PackageFormat = "deb"
    """Which packages the hosts install: `deb` by dpkg, or `rpm`."""
    packages_key: LocalFile = ""
    """Public keys of who signs that repository; gpgv checks it. Without them https is trusted."""
    max_cache_gb: Annotated[float, Meta(gt=0)] = 6.0
    """Bound of pawl's own cache."""


LAB_ARTIFACTS = ArtifactsConfig(
    sources=("local", "cache", "download", "conda-forge", "build"), max_cache_gb=12.0
)
"""The settings for a lab, which falls back to unofficial builds and uses many releases."""

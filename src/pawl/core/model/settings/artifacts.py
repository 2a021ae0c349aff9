"""The section `artifacts` of pawl.yaml: where binaries come from."""

from typing import Annotated, Literal

from msgspec import Meta

from pawl.core.model.settings.section import LocalFile, LocalPath, Section

PackageFormat = Literal["deb", "rpm"]
SOURCES = ("local", "cache", "download")
"""The built-in values of `artifacts.sources`."""


class ArtifactsConfig(Section, frozen=True, kw_only=True):
    """Sources of the binaries that pawl installs. pawl uses the first source that has a release."""

    local: LocalPath = ""
    """Directory with binaries for the `local` source."""
    sources: tuple[str, ...] = SOURCES
    """The sources to try, in order: `local`, `cache`, `download`, or your own source as
    `module:Class`. With your own source, pawl also accepts packages with unofficial builds."""
    packages: str = "https://pkgs.k8s.io/core:/stable:/v{minor}/{format}"
    """Repository URL or local directory of the kubelet packages, for `layout.kind: kubeadm`.
    `{minor}` expands to the minor version, such as 1.37, and `{format}` to `package_format`."""
    containerd_packages: str = ""
    """Repository URL or local directory of the `containerd.io` or `containerd` package, such as
    https://download.docker.com/linux/debian/dists/bookworm/stable. If unset, `--containerd`
    installs the binaries of the official release archive."""
    package_format: PackageFormat = "deb"
    """Package format of the hosts: `deb` (installed with dpkg) or `rpm`."""
    packages_key: LocalFile = ""
    """Path to the public signing keys of the package repositories, used to verify them with gpgv.
    If unset, the hosts' apt or rpm verifies the packages with the keys that it trusts."""
    max_cache_gb: Annotated[float, Meta(gt=0)] = 6.0
    """Maximum size of pawl's artifact cache in GB."""

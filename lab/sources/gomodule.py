"""Generate the temporary Go module that builds unmodified upstream commands.

Go rejects `go install k8s.io/kubernetes/cmd/kubelet@v1.37.0`, because the Kubernetes go.mod
replaces its staging modules (such as k8s.io/api, all required at v0.0.0) with local directories.
Those modules are published under a matching version, v0.37.0. The generated module therefore
requires k8s.io/kubernetes, and replaces each k8s.io module that is required at exactly v0.0.0 with
its published version. Modules with pseudo-versions (k8s.io/utils v0.0.0-2026…) are ordinary
dependencies and are left unchanged.

The build uses exactly the source code of the release, and go.sum and the checksum database verify
every module. Only the build metadata (commit, date) differs from the official binary.
"""

import re
from collections.abc import Mapping

from pawl.core.adapters.artifacts.catalog import ETCD_MODULES, MODULES, Component
from pawl.core.model.version import Version

KUBERNETES_MODULE = MODULES["kubernetes"]
NONE: Mapping[str, str] = frozendict()

TAGS = {"cri-o": "containers_image_openpgp exclude_graphdriver_btrfs"}
"""Go build tags that remove a project's dependency on the GPGME and btrfs C libraries."""

_CLIENTS = ("coredns", "cri-tools")
_GO = re.compile(r"^go\s+(\d+(?:\.\d+){1,2})\s*$", re.MULTILINE)
_STAGING = re.compile(r"\b(k8s\.io/[\w.-]+) v0\.0\.0(?=\s|$)")
_GODEBUG = re.compile(r"^godebug\s+(?:\([^)]*\)|\S+)\s*$", re.MULTILINE)
_REPLACED = re.compile(
    r"^\s*(?:replace\s+)?(\S+(?: v\S+)?) => ([^\s./]\S*\.\S*/\S+ v\S+)\s*$", re.MULTILINE
)


def compiler_flags(project: str) -> tuple[str, ...]:
    """Return the `go build` options that shorten the compilation of a project.

    CoreDNS and crictl spend most of their build on the Kubernetes client libraries, but little of
    their run time, so those libraries are not optimized.
    """
    unoptimized = ("-gcflags=k8s.io/...=-dwarf=false -N -l",)
    return ("-gcflags=all=-dwarf=false", *(unoptimized if project in _CLIENTS else ()))


def go_directive(go_mod: str) -> str:
    """Return the Go version that a go.mod requires, or Go's default of "1.16" if it has none."""
    match = _GO.search(go_mod)
    return match[1] if match else "1.16"


def replacements(go_mod: str) -> list[str]:
    """Return a go.mod's replacements as "OLD => NEW VERSION", except those by local directories."""
    return [f"{match[1]} => {match[2]}" for match in _REPLACED.finditer(go_mod)]


def pinned_go_mod(upstream: str, required: Mapping[str, str], *replaced: str) -> str:
    """Return a temporary go.mod with the Go version and the replacements of another go.mod.

    Args:
        upstream: The text of the other go.mod.
        required: The version of each required module, such as "v1.2.3".
        replaced: Additional replacements, each in the form "OLD => NEW VERSION".
    """
    lines = ["module pawl.invalid/build", f"go {go_directive(upstream)}"]
    lines += [f"require {module} {version}" for module, version in required.items()]
    lines += [f"replace {replacement}" for replacement in (*replacements(upstream), *replaced)]
    return "\n".join(lines) + "\n"


def go_at_least(installed: str, required: str) -> bool:
    """Return whether a Go version ("1.26.8", "go1.24.1", "1.27rc1") is at least `required`."""
    return _go_key(installed) >= _go_key(required)


def _go_key(version: str) -> tuple[int, ...]:
    numbers = [int(n) for n in re.findall(r"\d+", re.split(r"rc|beta", version)[0])]
    return (*numbers, 0, 0, 0)[:3]


def upstream_modules(project: str, components: tuple[Component, ...]) -> tuple[str, ...]:
    """Return the Go modules that contain the components' main packages."""
    if project in MODULES:
        return (MODULES[project],)
    return tuple(ETCD_MODULES[name] for c in components for name in c.binaries)


def main_packages(components: tuple[Component, ...]) -> dict[str, str]:
    """Return the Go main package of every binary in the components, by binary name."""
    return {name: package for c in components for name, package in c.packages}


def throwaway_go_mod(
    project: str, version: Version, upstream: dict[str, str], changed: Mapping[str, str] = NONE
) -> str:
    """Return the text of the temporary go.mod that builds a project's release.

    Args:
        upstream: The go.mod text of each module from `upstream_modules`.
        changed: The directory of each module that is built from a modified local copy.
    """
    needed = max((go_directive(text) for text in upstream.values()), key=_go_key)
    lines = ["module pawl.invalid/build", "", f"go {needed}", ""]
    godebug = {m[0].strip() for text in upstream.values() for m in _GODEBUG.finditer(text)}
    lines += sorted(godebug)
    required = [f"\t{module} v{version}" for module in upstream]
    if project == "kubernetes":
        text = upstream[KUBERNETES_MODULE]
        staging = sorted(set(_STAGING.findall(text)))
        staging_version = f"v0.{version.minor}.{version.patch}" + (
            f"-{version.pre}" if version.pre else ""
        )
        required += [f"\t{name} {staging_version}" for name in staging]
        replaced = [f"\t{name} => {name} {staging_version}" for name in staging]
        replaced += [f"\t{replacement}" for replacement in replacements(text)]
        lines += ["replace (", *replaced, ")", ""]
    lines += [f"replace {module} => {directory}" for module, directory in changed.items()]
    lines += ["require (", *required, ")"]
    return "\n".join(lines) + "\n"


def link_flags(project: str, version: Version) -> str:
    """Return the -ldflags value that strips a binary and embeds its version.

    The version variables match those of the project's release script or Makefile. etcd and CoreDNS
    need none, because they define their version in the source code.
    """
    flags = ["-s", "-w"]
    if project == "kubernetes":
        for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version"):
            flags += [
                f"-X {package}.gitVersion=v{version}",
                f"-X {package}.gitMajor={version.major}",
                f"-X {package}.gitMinor={version.minor}",
                f"-X {package}.gitTreeState=clean",
            ]
    if project == "kube-state-metrics":
        flags.append(f"-X github.com/prometheus/common/version.Version=v{version}")
    if project == "cri-tools":
        flags.append(f"-X {MODULES[project]}/pkg/version.Version=v{version}")
    return " ".join(flags)

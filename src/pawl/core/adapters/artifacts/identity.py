"""Identify a Go binary from its embedded build information, without running it.

A local directory, a mirror or a faulty build can provide a binary that does not match its file
name. Official binaries built with Go 1.24 or later, and binaries built from modules, record their
release version. Older binaries record only their main package.
"""

import re
from pathlib import Path

from pawl.core.adapters.artifacts.catalog import ETCD_MODULES, GO_PACKAGES
from pawl.core.adapters.go_binary import read_build_info
from pawl.core.formats.go_build_info import BuildInfo, NotGo
from pawl.core.model.binaries import WITHOUT_ETCDUTL
from pawl.core.model.errors import ArtifactError
from pawl.core.model.version import Version

_PSEUDO_VERSION = re.compile(r"\d{14}-[0-9a-f]{12}")
"""Matches a Go pseudo-version, such as "v0.0.0-20260819101112-0123456789ab"."""


def check_identity(
    name: str, path: Path, version: Version, *, require_version: bool = False
) -> None:
    """Raise ArtifactError unless the file at `path` is the binary `name` at the given version.

    Args:
        require_version: Also reject a binary that records no version or was built from modified
            source.
    """
    if name in ETCD_MODULES and version.minor_line == WITHOUT_ETCDUTL and not require_version:
        return  # etcd 3.4 predates these modules, and its builds do not record their release
    package = GO_PACKAGES[name]
    if version.major == 1:  # Go module paths have no suffix before v2, as in containerd 1.x
        package = package.replace("/v2/", "/")
    # `path` is a temporary copy, so its directory means nothing to the user.
    mismatch = f"the source's file {path.name} is not {name} {version}"
    remedy = "The file was rejected. Specify a source that has the correct binary."
    try:
        with path.open("rb") as file:
            info = read_build_info(file)
    except NotGo as error:
        raise ArtifactError(f"{mismatch}: {error}. {remedy}") from error
    release = _release(info, package)
    plain = release if require_version else release.partition("+")[0]
    if info.path != package or (plain != str(version) and (plain or require_version)):
        actual = f"{info.path or 'a Go binary'} {release or 'with an unknown version'}"
        raise ArtifactError(
            f"{mismatch}: its build information identifies it as {actual}. {remedy}"
        )


def _release(info: BuildInfo, package: str) -> str:
    """Return the version ("1.37.0") of the Go module that contains `package`; "" if unknown."""
    module = next((m for m in (info.main, *info.deps) if _within(package, m)), "")
    recorded = info.main_version if module == info.main else info.deps.get(module, "")
    if recorded in ("", "(devel)") or _PSEUDO_VERSION.search(recorded):
        return ""
    return recorded.removeprefix("v")


def _within(package: str, module: str) -> bool:
    return bool(module) and (package == module or package.startswith(f"{module}/"))

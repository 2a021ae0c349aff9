"""What a binary is, by the build information that Go writes into it. Nothing is run for it.

A directory given by hand, a mirror, or a build gone astray can hold something else than its name
says. Official binaries since Go 1.24, and builds from modules, tell their release; older ones tell
the program alone.
"""

from __future__ import annotations

import re
from pathlib import Path

from pawl.adapters.artifacts.catalog import ETCD_MODULES, GO_PACKAGES
from pawl.compat.adapters.inventory.gofile import pull
from pawl.compat.inventory.gobuild import BuildInfo, NotGo
from pawl.model.errors import ArtifactError
from pawl.model.version import Version
from pawl.rules.etcd import WITHOUT_ETCDUTL

_OF_A_COMMIT = re.compile(r"\d{14}-[0-9a-f]{12}")
"""What Go writes for a build between releases: "v0.0.0-20260819101112-0123456789ab"."""


def check_identity(name: str, path: Path, version: Version, *, must_tell: bool = False) -> None:
    """Raise ArtifactError when `path` is not the binary `name` of this release. `must_tell`: also
    when it does not say which release it is of, or that its source was changed."""
    if name in ETCD_MODULES and version.minor_line == WITHOUT_ETCDUTL and not must_tell:
        return  # etcd 3.4 predates these modules, and its builds do not record their release
    package = GO_PACKAGES[name]
    try:
        with path.open("rb") as file:
            info = pull(file)
    except NotGo as error:
        raise ArtifactError(
            f"{path} is not {name} {version}: {error}. It was not taken."
        ) from error
    release = _release(info, package)
    plain = release if must_tell else release.partition("+")[0]
    if info.path != package or (plain != str(version) and (plain or must_tell)):
        what = f"{info.path or 'a Go program'} {release or 'of a release that it does not tell'}"
        raise ArtifactError(
            f"{path} is not {name} {version}: by its build information it is {what}. "
            "It was not taken; name the place that holds the right one."
        )


def _release(info: BuildInfo, package: str) -> str:
    """Return the release of the module that holds the program ("1.37.0"); "" if not told."""
    module = next((m for m in (info.main, *info.deps) if _within(package, m)), "")
    told = info.main_version if module == info.main else info.deps.get(module, "")
    if told in ("", "(devel)") or _OF_A_COMMIT.search(told):
        return ""
    return told.removeprefix("v")


def _within(package: str, module: str) -> bool:
    return bool(module) and (package == module or package.startswith(f"{module}/"))

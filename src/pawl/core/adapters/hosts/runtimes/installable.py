"""Check that a host can install staged packages, with a dry run of its package manager.

`dpkg -i` unpacks a package before it checks dependencies. If kubernetes-cni is too old, the kubelet
would be left stopped and its package half installed. `rpm -U` rejects the package, but only after
pawl has already stopped the kubelet.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from pawl.core.adapters.hosts import scripts

DRY_RUN = scripts.load("simulate_install")
"""A script that simulates installing all packages in a directory.

Its arguments are the directory and the file name of one package. Repositories are ignored, so any
dependency that is not installed is reported as missing.
"""
_RPM_ERROR = re.compile(r"^error: (.*)", re.MULTILINE | re.DOTALL)
_UNMET_DEPENDENCY = re.compile(r"^ (\S+) : (\w+: .*)$|^ {2,}(\w+: .*)$")


def unmet_dependencies(output: str, packages: frozenset[str]) -> Iterator[str]:
    """Yield the unmet dependencies of `packages` from the apt or rpm output of `DRY_RUN`.

    Unmet dependencies of other packages on the host are ignored, because they do not block the
    installation.
    """
    if errors := _RPM_ERROR.search(output):
        lines = (line.strip() for line in errors[1].splitlines())
        yield from (line for line in lines if line not in ("", "Failed dependencies:"))
        return
    _, _, details = output.partition("unmet dependencies:\n")
    package = ""
    for line in details.splitlines():
        found = _UNMET_DEPENDENCY.match(line)
        if found is None:
            return
        package = found[1] or package
        if package in packages:
            yield f"{package} {found[2] or found[3]}"

"""Locate the source code of a release in the Go module cache.

Kubernetes minor N consists of `k8s.io/kubernetes v1.N.0` and its staging modules `k8s.io/NAME
v0.N.0`. For two minors, the first staging tag is a later patch (see `FIRST_TAG`), and some module
mirrors lack individual tags. In these cases, the next available patch is used and recorded in the
extract.
"""

import functools
import json
import os
import subprocess
from pathlib import Path

PINS = Path(__file__).with_name("pins.json")
NEWEST_TAG: str = json.loads(PINS.read_bytes())["kubernetes"]
"""The release from which the newest minor is derived. `update --minor` sets it."""
FIRST_MINOR, LAST_MINOR = 15, int(NEWEST_TAG.split(".")[1])
"""1.15 is analyzed only to find the removals in 1.16."""

SUPPORTED_MINORS = 3

STAGING = (
    "api",
    "apiextensions-api",
    "apiextensions-apiserver",
    "apimachinery",
    "apiserver",
    "client-go",
    "cloud-provider",
    "component-base",
    "controller-manager",
    "kube-aggregator",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubelet",
)
FIRST_TAG = {15: "v0.15.7", 16: "v0.16.4"}
"""The first staging tag of the minor versions that have no v0.N.0 tag."""
EXISTS_FROM = {"controller-manager": 20, "apiextensions-api": 38}
ETCD = {
    "3.4": ("go.etcd.io/etcd", "v0.5.0-alpha.5.0.20200910180754-dd1b699fc489"),
    "3.5": ("go.etcd.io/etcd/server/v3", "v3.5.33"),
    "3.6": ("go.etcd.io/etcd/server/v3", "v3.6.14"),
    "3.7": ("go.etcd.io/etcd/server/v3", "v3.7.1"),
}
"""3.4 was never tagged as a module: the pseudo-version is the commit of v3.4.13, which
k8s.io/kubernetes v1.20 requires."""


def go(*args: str) -> str:
    """Run the go command in module mode, outside any module, with the caller's GOMODCACHE."""
    env = dict(os.environ, GOFLAGS="-mod=mod", GOTOOLCHAIN="local", GOWORK="off")
    result = subprocess.run(
        ["go", *args], env=env, capture_output=True, text=True, cwd="/", check=False
    )
    if result.returncode and not result.stdout:
        raise LookupError(f"go {' '.join(args)}: {result.stderr.strip()}")
    return result.stdout


@functools.cache
def module(name: str, version: str) -> Path:
    """Return the directory of a Go module's source, downloading it if necessary.

    Raises LookupError with the go command's error output if the module is unavailable.
    """
    info = json.loads(go("mod", "download", "-json", f"{name}@{version}"))
    if "Zip" in info and "requires go >=" in info.get("Error", ""):
        # Go has verified and unpacked the module. Reading its source needs no newer toolchain.
        directory = Path(go("env", "GOMODCACHE").strip(), f"{name}@{version}")
        if directory.is_dir():
            return directory
    if "Dir" not in info:
        raise LookupError(f"{name}@{version}: {info.get('Error', 'no source')}")
    return Path(info["Dir"])


@functools.cache
def versions(name: str) -> tuple[str, ...]:
    """Return a module's versions in semantic order, excluding pre-releases."""
    return tuple(v for v in go("list", "-m", "-versions", name).split()[1:] if "-" not in v)


def tag(minor: int) -> str:
    """Return the release from which a minor version is derived, such as "v1.37.0"."""
    return NEWEST_TAG if minor == LAST_MINOR else f"v1.{minor}.0"


@functools.cache
def kubernetes(minor: int) -> dict[str, tuple[str, Path]]:
    """Return the version and directory of each module of a minor version, by import path prefix."""
    found = {"k8s.io/kubernetes": (tag(minor), module("k8s.io/kubernetes", tag(minor)))}
    for name in STAGING:
        if minor < EXISTS_FROM.get(name, 0):
            continue
        path = f"k8s.io/{name}"
        version = FIRST_TAG.get(minor, tag(minor).replace("v1.", "v0.", 1))
        try:
            found[path] = (version, module(path, version))
        except LookupError:
            for other in (v for v in versions(path) if v.startswith(f"v0.{minor}.")):
                try:
                    found[path] = (other, module(path, other))
                    break
                except LookupError:
                    continue
    return found


@functools.cache
def changelogs() -> dict[int, tuple[str, str]]:
    """Return the most recent CHANGELOG of each minor, as its origin and its text.

    The first release of a minor contains the files of all older minors. A patch release contains
    only its own, which ends with the previous patch.
    """
    name, tags = "k8s.io/kubernetes", [NEWEST_TAG]
    for minor in range(LAST_MINOR - SUPPORTED_MINORS + 1, LAST_MINOR + 1):
        tags += [v for v in versions(name) if v.startswith(f"v1.{minor}.")][-1:]
    found: dict[int, tuple[str, str]] = {}
    for tag in tags:
        for file in sorted(module(name, tag).glob("CHANGELOG/CHANGELOG-1.*.md")):
            minor, text = int(file.name.split(".")[1]), file.read_text()
            if minor not in found or text.count("\n# v1.") > found[minor][1].count("\n# v1."):
                found[minor] = (f"{file.name} in {name} {tag}", text)
    return dict(sorted(found.items()))


def directories(minor: int) -> dict[str, Path]:
    """Return the directory of each module of a minor version, by import path prefix."""
    return {path: directory for path, (_, directory) in kubernetes(minor).items()}


def released(name: str, version: str) -> str:
    """Return a module version's commit date in UTC, such as "2026-08-19", or "" if unknown."""
    try:
        info = json.loads(go("list", "-m", "-json", f"{name}@{version}"))
    except LookupError, json.JSONDecodeError:
        return ""
    return str(info.get("Time", ""))[:10]

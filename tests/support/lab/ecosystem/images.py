"""Assembles container images from the built binaries and this host's Debian packages."""

from collections.abc import Iterable
from pathlib import Path

from lab.kubeadm.registry import BIN, network_tools
from lab.shell import run
from lab.store import write
from pawl.core.adapters.artifacts.catalog import Platform

Files = dict[str, Path]
"""Local files by their path in an image. The first file is the entry point."""
REPOSITORY = "/srv/shop.git"
"""The Git repository in Argo CD's image."""
POSTGRES_UID = 26
"""The user ID with which CloudNativePG runs PostgreSQL."""
_ARGOCD_COMMAND = """\
#!/bin/sh
ARGOCD_GPG_ENABLED=false ARGOCD_BINARY_NAME=${0##*/} exec argocd "$@"
"""


def contents(binaries: Path, scratch: Path, gitops_manifest: str) -> dict[str, Files]:
    """Return the files of each image, by the last part of its repository name."""
    operator = ("/manager", f"/operator/manager_{Platform.here().arch}")
    return {
        "flannel": {"/opt/bin/flanneld": binaries / "flannel", **network_tools()},
        "traefik": {"/traefik": binaries / "traefik"},
        "metrics-server": {"/metrics-server": binaries / "metrics-server"},
        "cloudnative-pg": dict.fromkeys(operator, binaries / "cloudnative-pg"),
        "postgresql": postgresql(scratch),
        "argocd": _argocd(binaries / "argocd", scratch, gitops_manifest),
        "redis": _from_host(["/usr/bin/redis-server"]),
    }


def postgres_major() -> int:
    return max(int(path.name) for path in Path("/usr/lib/postgresql").iterdir())


def _from_host(paths: Iterable[Path | str]) -> Files:
    return {str(path): Path(path) for path in paths}


def postgresql(scratch: Path) -> Files:
    lib, share = (Path(f"/usr/{part}/postgresql/{postgres_major()}") for part in ("lib", "share"))
    data = ("*.*", "timezonesets/Default", "extension/plpgsql*", "tsearch_data/english.stop")
    modules = ("plpgsql.so", "dict_snowball.so", "libpqwalreceiver.so")
    write(scratch / "passwd", f"postgres:x:{POSTGRES_UID}:{POSTGRES_UID}::/:/bin/sh\n")
    return {
        **_from_host(["/bin/sh", "/usr/bin/locale", "/usr/share/zoneinfo/UTC"]),
        **_from_host(path for pattern in data for path in share.glob(pattern)),
        **{f"{BIN}/{path.name}": path for path in lib.glob("bin/*")},
        # PostgreSQL finds its modules relative to its binary.
        **{f"/usr/local/lib/{name}": lib / "lib" / name for name in modules},
        "/etc/passwd": scratch / "passwd",
    }


def _argocd(binary: Path, scratch: Path, manifest: str) -> Files:
    write(scratch / "command", _ARGOCD_COMMAND)
    write(scratch / "gitconfig", "[safe]\ndirectory = *\n")
    write(scratch / "shop/gitops.yaml", manifest)
    git = ("git", "-C", str(scratch / "shop"), "-c", "user.name=lab", "-c", "user.email=lab@lab")
    run([*git, "init", "--template="])
    run([*git, "add", "."])
    run([*git, "commit", "--no-gpg-sign", "--message=Add the application"])
    store = scratch / "shop/.git"
    return {
        **_from_host(["/usr/bin/env", "/bin/sh", "/usr/bin/git", "/usr/bin/git-upload-pack"]),
        f"{BIN}/argocd": binary,
        f"{BIN}/argocd-repo-server": scratch / "command",
        f"{BIN}/argocd-application-controller": scratch / "command",
        "/etc/gitconfig": scratch / "gitconfig",
        **{f"{REPOSITORY}/{p.relative_to(store)}": p for p in store.rglob("*") if p.is_file()},
    }

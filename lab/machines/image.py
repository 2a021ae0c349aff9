"""Build machine images: overlayfs layers that contain specific component versions.

An image is an immutable directory in the cache, named after the digest of its inputs (versions,
checksums, unit files and container images). Binaries are hard links into the artifact cache where
possible, so an image uses almost no disk space. Empty opaque directories hide the host directories
that a machine must not see.
"""

import ast
import hashlib
import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from importlib import resources
from pathlib import Path

from lab.archive import labapp_binary
from lab.machines import image_cache
from pawl.core.adapters.files import flock
from pawl.core.model.binaries import WITHOUT_ETCDUTL
from pawl.core.model.errors import ArtifactError
from pawl.core.model.version import Minor
from pawl.core.ports.artifacts import Artifact

COMPONENTS = {
    "etcd": ("etcd", ("etcd", "etcdctl", "etcdutl")),
    "kube-apiserver": ("kubernetes", ("kube-apiserver",)),
    "kube-controller-manager": ("kubernetes", ("kube-controller-manager",)),
    "kube-scheduler": ("kubernetes", ("kube-scheduler",)),
    "kubelet": ("kubernetes", ("kubelet",)),
    "kube-proxy": ("kubernetes", ("kube-proxy",)),
    "kubectl": ("kubernetes", ("kubectl",)),
    "kube-state-metrics": ("kube-state-metrics", ("kube-state-metrics",)),
}
"""The product and the binaries of each component in the `units` layout."""

_SYSTEM = {"bin", "sbin", "usr", "etc", "var", "dev", "proc", "sys", "run", "boot"}
"""Operating system directories, in addition to `lib*` (hier(7)). All others are hidden from
machines."""
_HIDDEN_DEEP = (
    "var/lib/pawl", "var/log", "var/cache", "var/tmp", "var/backups", "var/lib/containerd",
    "var/lib/containers", "var/lib/kubelet", "var/lib/etcd", "var/lib/redis", "var/lib/prometheus",
    "var/lib/postgresql", "etc/ssh", "etc/haproxy", "etc/containerd", "etc/containers", "etc/cni",
    "etc/kubernetes", "etc/prometheus", "etc/systemd/system", "usr/local",
)  # fmt: skip

# Host services that must not run in a lab machine. udev, sysctl and module loading would change the
# host through the writable /sys and /proc/sys.
_MASKED = (
    "apparmor.service", "apt-daily.service", "apt-daily.timer", "apt-daily-upgrade.service",
    "apt-daily-upgrade.timer", "console-getty.service", "cron.service",
    "dbus-org.freedesktop.login1.service", "dev-hugepages.mount", "dev-mqueue.mount",
    "dpkg-db-backup.timer", "e2scrub_all.timer", "e2scrub_reap.service", "fstrim.timer",
    "getty.target", "kmod-static-nodes.service", "ldconfig.service", "logrotate.timer",
    "man-db.timer", "networking.service", "postgresql.service", "proc-sys-fs-binfmt_misc.automount",
    "proc-sys-fs-binfmt_misc.mount", "redis-server.service", "redis.service", "rsyslog.service",
    "sys-fs-fuse-connections.mount", "sys-kernel-config.mount", "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount", "systemd-binfmt.service", "systemd-firstboot.service",
    "systemd-hwdb-update.service", "systemd-journal-catalog-update.service",
    "systemd-logind.service", "systemd-machine-id-commit.service", "systemd-modules-load.service",
    "systemd-networkd.service", "systemd-networkd.socket", "systemd-pstore.service",
    "systemd-random-seed.service", "systemd-remount-fs.service", "systemd-resolved.service",
    "systemd-sysctl.service", "systemd-sysusers.service", "systemd-timesyncd.service",
    "systemd-tmpfiles-clean.timer", "systemd-tmpfiles-setup-dev.service",
    "systemd-udev-trigger.service", "systemd-udevd.service", "systemd-udevd-control.socket",
    "systemd-udevd-kernel.socket", "systemd-update-done.service", "systemd-update-utmp.service",
    "systemd-update-utmp-runlevel.service", "systemd-user-sessions.service",
)  # fmt: skip


def build(
    cache: Path,
    versions: Mapping[str, str],
    artifacts: Mapping[str, Artifact],
    archive: Path,
) -> Path:
    """Return the directory of the image for `versions`, building it if it is not cached.

    `versions` and `artifacts` are keyed by product (kubernetes, etcd). `archive` holds the
    container images. Raises `ArtifactError` if a binary is missing.
    """
    binaries: dict[str, Path] = {}
    checksums: dict[str, str] = {}
    for component, (product, names) in COMPONENTS.items():
        if product not in versions:
            continue
        for name in names:
            if name == "etcdutl" and Minor.parse(versions[product]) == WITHOUT_ETCDUTL:
                continue
            try:
                file = artifacts[product].file(name)
            except KeyError as missing:
                raise ArtifactError(f"cannot build the machine image: {missing}") from None
            path = f"opt/pawl/{component}/{versions[product]}/{name}"
            binaries[path], checksums[path] = file.path, file.sha256

    def fill(draft: Path) -> None:
        _install(draft, binaries)

    return make(cache, [f"{path} {checksums[path]}" for path in sorted(binaries)], archive, fill)


def make(cache: Path, inputs: Sequence[str], archive: Path, fill: Callable[[Path], None]) -> Path:
    """Return the image identified by `inputs`, building it if it is not cached.

    The image contains the base files of every machine, the container images in `archive`, and the
    files that `fill` writes to the directory passed to it.
    """
    files = {f.name: f.read_bytes() for f in _shipped()}
    digest = hashlib.sha256()
    for name, content in sorted(files.items()):
        digest.update(f"{name} {hashlib.sha256(content).hexdigest()}\n".encode())
    for line in inputs:
        digest.update(f"{line}\n".encode())
    digest.update(f"{archive.name} {' '.join(_hidden())} {_MASKED}\n".encode())
    image = cache / "images" / digest.hexdigest()[:20]
    with flock(image_cache.lock_file(image)):
        image_cache.lock_file(image).touch()
        if not image.exists():
            draft = image_cache.draft_directory(image)
            shutil.rmtree(draft, ignore_errors=True)
            _fill(draft, files, archive)
            fill(draft)
            draft.rename(image)
            image_cache.prune(image.parent)
    return image


def code_key(path: Path) -> str:
    """Return a Python file's code as an image input, without imports, docstrings and comments.

    Moving or rewording a module that builds an image therefore does not invalidate the image.
    """
    tree = ast.parse(path.read_text())
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef):
            node.body = [statement for statement in node.body if _affects_output(statement)]
    return ast.dump(tree)


def _affects_output(statement: ast.stmt) -> bool:
    is_docstring = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    return not is_docstring and not isinstance(statement, ast.Import | ast.ImportFrom)


def _hidden() -> tuple[str, ...]:
    """Return the host directories that appear empty inside a machine."""
    own = sorted(
        d.name
        for d in Path("/").iterdir()
        if d.is_dir()
        and not d.is_symlink()
        and d.name not in _SYSTEM
        and not d.name.startswith("lib")
    )
    return (*own, *_HIDDEN_DEEP)


def _shipped() -> list[Path]:
    directory = Path(str(resources.files("lab") / "rootfs"))
    return sorted(p for p in directory.iterdir() if p.is_file())


def _fill(draft: Path, files: Mapping[str, bytes], archive: Path) -> None:
    draft.mkdir(parents=True)
    for path in _hidden():
        hide(draft / path)
    (draft / "root").chmod(0o700)
    for sticky in ("tmp", "var/tmp"):
        (draft / sticky).chmod(0o1777)
    units = draft / "etc/systemd/system"
    for name in _MASKED:
        (units / name).symlink_to("/dev/null")
    for name, content in files.items():
        _place(draft, name, content)
    wants = units / "multi-user.target.wants"
    wants.mkdir()
    (wants / "ssh.service").symlink_to("/lib/systemd/system/ssh.service")
    local = draft / "usr/local/bin"
    local.mkdir(parents=True)
    images = draft / "opt/pawl/containers"
    images.mkdir(parents=True)
    link(archive, images / "lab.tar")
    link(labapp_binary(archive), local / "labapp")


def hide(directory: Path) -> None:
    """Make an image directory opaque, so that it hides the host's directory at the same path."""
    directory.mkdir(parents=True, exist_ok=True)
    os.setxattr(directory, "trusted.overlay.opaque", b"y")


def _install(draft: Path, binaries: Mapping[str, Path]) -> None:
    """Install binaries into an image in the `units` layout."""
    for path, source in binaries.items():
        target = draft / path
        target.parent.mkdir(parents=True, exist_ok=True)
        link(source, target)
        current = target.parent.parent / "current"
        if not current.is_symlink():
            current.symlink_to(target.parent.name)
    for component, name in (("etcd", "etcdctl"), ("etcd", "etcdutl"), ("kubectl", "kubectl")):
        if (draft / "opt/pawl" / component).is_dir():
            (draft / "usr/local/bin" / name).symlink_to(f"/opt/pawl/{component}/current/{name}")


def _place(draft: Path, name: str, content: bytes) -> None:
    """Install a bundled file: units in /etc/systemd/system, scripts in /usr/local/lib/pawl."""
    unit = name.endswith((".service", ".target"))
    target = draft / ("etc/systemd/system" if unit else "usr/local/lib/pawl") / name
    target.parent.mkdir(parents=True, exist_ok=True)
    target.unlink(missing_ok=True)
    target.write_bytes(content)
    target.chmod(0o644 if unit else 0o755)


def link(source: Path, target: Path) -> None:
    """Make a hard link, or a copy if file system or mode differ."""
    try:
        if not os.access(source, os.X_OK) and source.suffix != ".tar":
            raise OSError("the cache keeps it without the executable bit")
        os.link(source, target)
    except OSError:
        shutil.copyfile(source, target)
        target.chmod(0o755)

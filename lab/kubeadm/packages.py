"""Build Debian packages of kubelet, kubeadm, kubectl, cri-tools and containerd, and repositories.

Names, versions, dependencies, files and units match the packages on pkgs.k8s.io
(https://github.com/kubernetes/release, cmd/krel/templates/latest). Like there, each minor version
has its own flat repository.
"""

import hashlib
import shutil
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from email.utils import formatdate
from pathlib import Path

from lab.shell import run
from lab.store import write
from pawl.core.model.version import Minor

Binary = tuple[str, str, Path]
"""The name, version and file of a binary."""

_KUBELET = """\
[Unit]
Description=kubelet: The Kubernetes Node Agent
Documentation=https://kubernetes.io/docs/
Wants=network-online.target
After=network-online.target

[Service]
ExecStart=/usr/bin/kubelet
Restart=always
StartLimitInterval=0
RestartSec=10

[Install]
WantedBy=multi-user.target
"""

_DROP_IN = """\
[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
--kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS \
$KUBELET_EXTRA_ARGS
"""

_ENABLE = """\
#!/bin/sh
set -e
[ "$1" != configure ] || deb-systemd-helper enable kubelet.service >/dev/null
"""
"""The kubelet is enabled when it is installed; an upgrade does not restart it."""

_FILES: Mapping[str, Mapping[str, str]] = {
    "kubelet": {
        "usr/lib/systemd/system/kubelet.service": _KUBELET,
        "etc/default/kubelet": "KUBELET_EXTRA_ARGS=\n",
        "etc/kubernetes/manifests/.kubelet-keep": "",
        "DEBIAN/conffiles": "/etc/default/kubelet\n",
        "DEBIAN/postinst": _ENABLE,
    },
    "kubeadm": {"usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf": _DROP_IN},
    # dpkg removes a package that has no file of its own when it installs the next one.
    "kubernetes-cni": {"opt/cni/bin/README": "Labs use the plugins in /usr/lib/cni.\n"},
}
_CNI = ("kubernetes-cni", "1.4.0")
"""The name and version of the CNI package. It has no plugins, because labs use Debian's."""
_PACKAGED = {"crictl": "cri-tools"}
"""Package names of the binaries whose package is named differently."""
CONTAINERD = "containerd/deb"
"""The path of the containerd repository."""
KEY, KEYRING = "Release.key", "/etc/apt/keyrings/kubernetes-apt-keyring.asc"
"""The path of the repositories' public key on the mirror, and on the nodes."""


def repository(minor: str) -> str:
    """Return the repository path for a minor version, such as "1.36"."""
    return f"core:/stable:/v{minor}/deb"


def revision(version: str) -> str:
    """Return apt's version of a release: "1.36.0-1.1", or "1.38.0~rc.0-1.1"."""
    return f"{version.replace('-', '~')}-1.1"


def publish(root: Path, minor: str, binaries: Iterable[Binary]) -> None:
    """Write the repository of a minor version below `root`, with one package per binary."""
    directory = root / repository(minor)
    programs = sorted(binaries)
    depends = _dependencies(Minor.parse(minor), crictl=any(p[0] == "crictl" for p in programs))
    entries = [
        _package(directory, name, version, {name: file}, depends.get(name, ()))
        for name, version, file in programs
    ]
    _write_index(directory, [*entries, _package(directory, *_CNI, {})])


def _dependencies(minor: Minor, *, crictl: bool) -> dict[str, list[str]]:
    """Return the dependencies of each package, without cri-tools for a lab that has no crictl."""
    cni = f"kubernetes-cni (>= {'1.2.0' if minor >= Minor(1, 28) else '1.1.1'})"
    system = ["iptables (>= 1.4.21)", "conntrack", "ethtool", "iproute2", "mount", "socat"]
    kubeadm = ["kubelet (>= 1.19.0)", "kubectl (>= 1.19.0)", cni] if minor < Minor(1, 30) else []
    if crictl:
        oldest = max((n for n in (25, 28, 30) if n <= minor.minor), default=minor.minor)
        kubeadm.append(f"cri-tools (>= 1.{oldest}.0)")
    return {"kubelet": [*system, "util-linux", cni], "kubeadm": kubeadm}


def publish_containerd(root: Path, releases: Mapping[str, Mapping[str, Path]]) -> None:
    """Write the containerd repository below `root`. `releases` has the binaries of each version."""
    directory = root / CONTAINERD
    _write_index(directory, (_package(directory, "containerd", *each) for each in releases.items()))


def sign(root: Path) -> None:
    """Sign every repository below `root` with a new key, and write its public part to `KEY`."""
    with tempfile.TemporaryDirectory() as home:
        # The early date keeps the signatures valid on a machine whose clock is behind.
        gpg = ["gpg", "--homedir", home, "--batch", "--faked-system-time", "20240101T000000!"]
        gpg += ["--pinentry-mode", "loopback", "--passphrase", ""]
        try:
            run([*gpg, "--quick-generate-key", "pawl lab", "ed25519", "sign", "never"])
            write(root / KEY, run([*gpg, "--armor", "--export"]))
            for release in root.glob("**/deb/Release"):
                signed = run([*gpg, "--output", "-", "--clearsign", str(release)])
                write(release.with_name("InRelease"), signed)
        finally:
            run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"])


def _write_index(directory: Path, entries: Iterable[str]) -> None:
    index = "\n".join(entries)
    write(directory / "Packages", index)
    digest = hashlib.sha256(index.encode()).hexdigest()
    write(
        directory / "Release",
        f"Date: {formatdate(usegmt=True)}\nSHA256:\n {digest} {len(index.encode())} Packages\n",
    )


def _package(
    directory: Path,
    program: str,
    version: str,
    binaries: Mapping[str, Path],
    depends: Sequence[str] = (),
) -> str:
    """Build the package of a program and return its entry for the Packages index."""
    name = _PACKAGED.get(program, program)
    control = (
        f"Package: {name}\nVersion: {revision(version)}\nArchitecture: {_architecture()}\n"
        "Maintainer: Kubernetes Authors <dev@kubernetes.io>\n"
        + (f"Depends: {', '.join(depends)}\n" if depends else "")
        + f"Section: net\nPriority: optional\nDescription: {program} {version}, built for a lab\n"
    )
    file = directory / "amd64" / f"{name}_{revision(version)}_{_architecture()}.deb"
    file.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory) as work:
        tree = Path(work)
        tree.chmod(0o755)
        for path, text in {**_FILES.get(name, {}), "DEBIAN/control": control}.items():
            write(tree / path, text, 0o755 if path == "DEBIAN/postinst" else 0o644)
        (tree / "usr/bin").mkdir(parents=True, exist_ok=True)
        # Not a hard link: tar fails if another process links the cached file while tar reads it.
        for binary, source in binaries.items():
            shutil.copyfile(source, tree / "usr/bin" / binary)
            (tree / "usr/bin" / binary).chmod(0o755)
        run(["dpkg-deb", "--root-owner-group", "-Znone", "--build", work, str(file)])
    with file.open("rb") as data:
        digest = hashlib.file_digest(data, "sha256").hexdigest()
    relative = file.relative_to(directory)
    return f"{control}Filename: {relative}\nSize: {file.stat().st_size}\nSHA256: {digest}\n"


def _architecture() -> str:
    return run(["dpkg", "--print-architecture"]).strip()

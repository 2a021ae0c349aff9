"""A Debian testing root, which has the software that users' hosts will run next.

Commands in it get the newest dpkg, apt, rpm and containerd, Rust coreutils and sudo-rs as on
Ubuntu, and bash as `sh` as on Red Hat systems.
"""

import hashlib
import shutil
import subprocess
import sys
import sysconfig
import time
from pathlib import Path

from lab.shell import run
from pawl.core.adapters.files import cache_home, flock
from support.paths import ROOT

_PACKAGES = (
    "rust-coreutils", "sudo-rs", "openssh-server", "containerd", "rpm", "createrepo-c", "curl",
    "socat", "procps", "iproute2", "ca-certificates", "openssh-client", "git", "python3",
)  # fmt: skip
"""python3 provides the libraries that this host's interpreter needs."""
_ENTER = """\
lower=$1 scratch=$2 cache=$3 checkout=$4 shared=$5
shift 5
cd "$scratch"
mkdir upper work root
mkdir -m 1777 tmp
mount -t overlay -o "lowerdir=$lower,upperdir=upper,workdir=work" overlay root

# Make all changes to the root before the host's paths are mounted, or they would change the host.
for file in root/usr/lib/cargo/bin/coreutils/* root/usr/lib/cargo/bin/sudo; do
    ln -sf "${file#root}" root/usr/bin
done
ln -sf bash root/usr/bin/sh
touch root/etc/sudoers
mount --bind tmp root/tmp # tests create whiteouts, which an overlay forbids
mkdir -p "root$cache"
IFS=:
for path in $shared; do
    if [ -d "$path" ]; then mkdir -p "root$path"; else install -D /dev/null "root$path"; fi
done

mount --bind "$cache" "root$cache"
for path in $shared; do mount --bind -o ro "$path" "root$path"; done
for path in /proc /sys /dev; do mount --rbind $path root$path; done
# Unlike chroot, this also changes the root of commands that enter the mount namespace.
pivot_root root root/mnt
umount -l /mnt
cd "$checkout"
PATH=/usr/sbin:/usr/bin TMPDIR=/tmp exec "$@"
"""


def build() -> Path:
    """Return this month's root in pawl's cache, and download it if necessary.

    Raises:
        ToolFailed: mmdebstrap could not download or install the packages.
    """
    key = hashlib.sha256(repr(_PACKAGES).encode()).hexdigest()[:8]
    directory = cache_home() / "debian-testing"
    root = directory / "roots" / f"{time.strftime('%Y-%m')}-{key}"
    directory.mkdir(parents=True, exist_ok=True)
    with flock(directory / "lock"):
        if not root.exists():
            shutil.rmtree(root.parent, ignore_errors=True)
            root.parent.mkdir()
            draft = root.with_suffix(".new")
            # Use the mirror of this host's apt, with its download settings, such as a proxy.
            mirrors = run(["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"])
            settings = directory / "apt.conf"
            settings.write_text(run(["apt-config", "dump", "--no-empty", "Acquire"]))
            command = [
                *("mmdebstrap", "--variant=minbase", "--format=directory"),
                *(f"--aptopt={settings}", "--dpkgopt=force-unsafe-io"),
                *(f"--include={','.join(_PACKAGES)}", "testing", str(draft), *mirrors.split()[:1]),
            ]
            # The mount namespace keeps an interrupted build from leaving mounts in the draft.
            run(["unshare", "--mount", *command], timeout=3600)
            draft.rename(root)
    return root


def run_in_root(scratch: Path, *command: str) -> subprocess.CompletedProcess[str]:
    """Run a command in the root, with this checkout, pawl's cache and this Python interpreter.

    The checkout and the interpreter are read-only. Changes to the root are written to the empty
    directory `scratch`.
    """
    interpreter = {vars(sys)["_base_executable"], sysconfig.get_path("stdlib")}
    interpreter |= {sys.prefix, sys.base_prefix} - {"/usr"}
    shared = ":".join(sorted({*interpreter, str(ROOT)}))
    arguments = [str(build()), str(scratch), str(cache_home()), str(ROOT), shared, *command]
    argv = ["unshare", "--mount", "--propagation=private", "sh", "-ec", _ENTER, "sh", *arguments]
    return subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)

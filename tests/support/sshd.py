"""Runs a real sshd on a loopback port, with a temporary host key and client key.

sshd runs in a private mount namespace with its own /etc/passwd and /etc/sudoers. This lets a second
user log in and use sudo without changing the host's accounts.
"""

import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pawl.core.model.settings.access import SshConfig
from support.hardening import UMASK
from support.ports import free_port

SSHD = shutil.which("sshd") or "/usr/sbin/sshd"
USERS = ("root", "ops")
"""The users that can log in. `ops` owns no files and has sudo with umask 077 and no password."""
PASSWORD = "s3same $'x"
"""The password of `ops`."""
PASSWD = """\
root:*:0:0::/:/bin/sh
sshd:*:100:65534::/run/sshd:/usr/sbin/nologin
ops:$5$pawl$E6d.Gh8RMX6t504dragYKbGTPTpc1TgAWuaEoP8Q/XD:4242:4242::/:/bin/sh
"""
SUDOERS = f"{UMASK}Defaults !secure_path\nops ALL=(root) NOPASSWD: ALL\n"
PRIVATE_NAME = "cluster.invalid"
"""A name for 127.0.0.1 that only sshd and its commands can resolve."""
MOUNT_POINT = "/mnt"
"""Mount point of `directory` for sshd and its users; the original path is accessible only to
root."""

SYSTEMCTL = """\
#!/bin/sh
# A fake systemctl that reads its responses from files in the same directory. It imitates the
# systemd of RHEL 7, which supports fewer options than newer versions.
here=${0%/*}
system=$(cat "$here/system" 2>/dev/null || echo running)
[ "$system" != silent ] || { echo "Failed to connect to bus" >&2; exit 1; }
state() { sed -n "/^Id=$1/,/^Active/s/^ActiveState=//p" "$here/units"; }
case $1 in
is-system-running) echo "$system" ;;
is-active) state "$3" ;;
show)
	case "$2 $3 $4" in
	--*) echo "systemctl: unrecognized option '$2'" >&2; exit 1 ;;
	'-p ActiveState --') echo "ActiveState=$(state "$5")" ;;
	'-p MainPID --') grep '^MainPID=' "$here/units" ;;
	*)
		cat "$here/units" 2>/dev/null
		for unit; do [ ! -e "$here/$unit.properties" ] || cat "$here/$unit.properties"; done
		;;
	esac
	;;
start | stop)
	for unit; do :; done
	case $system in
	running)
		[ "$1" = start ] && now=active || now=inactive
		sed -i "/^Id=$unit/,/^Active/s/^ActiveState=.*/ActiveState=$now/" "$here/units"
		;;
	degraded) ;;
	busy) echo "Failed to $1 $unit: Connection timed out" >&2; exit 1 ;;
	masked) echo "Failed to $1 $unit: Unit $unit is masked." >&2; exit 1 ;;
	*) echo "Transaction is destructive" >&2; exit 1 ;;
	esac
	;;
esac
exit 0
"""


class Systemd:
    """Controls the fake systemd on an SSH host. `unit` is the unit name pattern of the host
    layout."""

    def __init__(self, ssh: SshConfig, unit: str = "{component}.service") -> None:
        self._bin = Path(ssh.key).parent / "sshd-bin"
        self._unit = unit

    def set_state(self, system: str, *, pid: int = 0, **units: str) -> None:
        """Set the state that the fake systemctl reports.

        Args:
            system: The output of `systemctl is-system-running`, or a failure mode. "silent" fails
                every command, "busy" makes start and stop time out, and "masked" rejects them.
                With "degraded", they succeed without an effect.
            pid: The main process ID of every unit.
            units: The ActiveState of each component.
        """
        (self._bin / "system").write_text(system)
        (self._bin / "units").write_text(
            "\n".join(
                f"Id={self._unit.format(component=name)}\nLoadState=loaded\nActiveState={active}\nNRestarts=0\n"
                f"ActiveEnterTimestamp=Thu 1970-01-01 00:00:07 UTC\nMainPID={pid}\n"
                for name, active in units.items()
            )
        )

    def define(self, component: str, environment: Path | str, arguments: str = "$FLAGS") -> None:
        """Define a unit that starts the component with `arguments` and one environment file."""
        unit = self._unit.format(component=component)
        (self._bin / unit).write_text(f"[Service]\nExecStart=/bin/{component} {arguments}\n")
        (self._bin / f"{unit}.properties").write_text(
            f"\nId={unit}\nFragmentPath={self._bin / unit}\n"
            f"EnvironmentFile={environment} (ignore_errors=yes)\n"
        )

    def remove_definitions(self) -> None:
        for file in self._bin.glob("*.properties"):
            file.unlink()

    def runs(self, pid: int) -> None:
        """Report every unit as loaded, with `pid` as its main process."""
        (self._bin / "units").write_text(f"LoadState=loaded\nMainPID={pid}\nControlGroup=\n")


def keygen(path: Path, kind: str = "ed25519") -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(path)], check=True)


START = f"""\
mount --bind "$1" {MOUNT_POINT}
for file in hosts passwd sudoers; do mount --bind {MOUNT_POINT}/$file /etc/$file; done
# dpkg rejects the overrides for users that this /etc/passwd lacks.
overrides=/var/lib/dpkg/statoverride
[ ! -e $overrides ] || {{ : >{MOUNT_POINT}/empty; mount --bind {MOUNT_POINT}/empty $overrides; }}
# Hide the container runtime of the test host.
for dir in /run/containerd /run/crio; do [ ! -d $dir ] || mount -t tmpfs tmpfs $dir; done
[ ! -e /usr/bin/crictl ] || mount --bind /dev/null /usr/bin/crictl
exec "$0" -D -e -f {MOUNT_POINT}/sshd_config
"""


@contextmanager
def sshd(
    directory: Path,
    addresses: tuple[str, ...] = ("127.0.0.1",),
    *,
    user: str = "root",
    sudoers: str = SUDOERS,
    sessions: int = 10,
    login: str = "",
    more: str = "",
) -> Iterator[SshConfig]:
    """Run sshd until the context exits, and yield the SSH configuration to log in as `user`.

    `sessions` is the maximum number of concurrent commands per connection; sshd's default is 10.
    `login` is a script to use as the login shell. `more` contains additional sshd_config lines.
    """
    port = free_port()
    keygen(directory / "host")
    keygen(directory / "client")
    shutil.copy(directory / "client.pub", directory / "authorized")
    (directory / "authorized").chmod(0o644)
    directory.chmod(0o755)
    host_key = (directory / "host.pub").read_text().strip()
    known = "".join(f"[{address}]:{port} {host_key}\n" for address in addresses)
    (directory / "known_hosts").write_text(known)
    listen = "".join(f"ListenAddress {address}\n" for address in addresses)
    (directory / "sshd_config").write_text(
        f"Port {port}\n{listen}HostKey {MOUNT_POINT}/host\n"
        f"AuthorizedKeysFile {MOUNT_POINT}/authorized\nPidFile none\nStrictModes no\n"
        "PasswordAuthentication no\nUsePAM no\nPermitRootLogin yes\n"
        # bash would read the home's .bashrc for each command when it thinks it is the first shell.
        f"MaxSessions {sessions}\n{more}"
        f"SetEnv SHLVL=2 PATH={MOUNT_POINT}/sshd-bin:/usr/sbin:/usr/bin:/sbin:/bin\n"
    )
    # Use a distinct name, because a test may store its own binaries under `directory`.
    bin_dir = directory / "sshd-bin"
    bin_dir.mkdir()
    (bin_dir / "systemctl").write_text(SYSTEMCTL)
    (bin_dir / "systemctl").chmod(0o755)
    (bin_dir / "login").write_text(login)
    (bin_dir / "login").chmod(0o755)
    passwd = PASSWD.replace(":/bin/sh", f":{MOUNT_POINT}/sshd-bin/login") if login else PASSWD
    (directory / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()} {PRIVATE_NAME}\n")
    (directory / "passwd").write_text(passwd)
    (directory / "sudoers").write_text(sudoers)
    (directory / "sudoers").chmod(0o440)
    Path("/run/sshd").mkdir(exist_ok=True)
    process = subprocess.Popen(
        ["unshare", "--mount", "--propagation", "private", "sh", "-ec", START, SSHD, directory],
        stderr=(directory / "log").open("wb"),
    )
    try:
        end = time.monotonic() + 120
        while True:
            with socket.socket() as s:
                if s.connect_ex(("127.0.0.1", port)) == 0:
                    break
            if process.poll() is not None or time.monotonic() > end:
                raise RuntimeError((directory / "log").read_text())
            time.sleep(0.02)
        yield SshConfig(
            user=user,
            port=port,
            key=str(directory / "client"),
            known_hosts=str(directory / "known_hosts"),
        )
    finally:
        process.terminate()
        process.wait()

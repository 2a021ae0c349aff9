"""Boot checks, from real files through the real shell script to findings."""

import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts.snapshot import HostSnapshot
from pawl.core.adapters.hosts.startup import boot, stored
from pawl.core.adapters.hosts.startup.credentials import Inspector
from pawl.core.adapters.hosts.startup.kubelet import Settings
from pawl.core.adapters.hosts.startup.launch import from_flags
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.facts.startup import BootProblem, KubeletIdentity
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.preflight.checks.boot import boot_blockers
from support.pki import encoded

Tree = dict[str, str]
"""File contents by path. "->TARGET" is a link. "flags" holds the kubelet's flags, and "units" the
output of `systemctl show`."""

LAYOUT = LayoutConfig(kind="kubeadm")
HOST = Host(
    name="h",
    address="",
    cgroup_version=2,
    kubelet_identity=KubeletIdentity(node_name="node-1"),
    installed=(
        Installed(component="etcd", pod=True, settings=EtcdSettings(data_dir="/var/lib/etcd")),
        Installed(component="kubelet", state="up", staged={"1.35.0": {}}),
        Installed(component="containerd", state="up", selected_version="1.7.0"),
    ),
)
FSTAB, SYSCTL, MODULES = "etc/fstab", "etc/sysctl.d/k8s.conf", "etc/modules-load.d/k8s.conf"
UNITS, TOML, MOUNTS = "etc/systemd/system", "etc/containerd/config.toml", "proc/self/mountinfo"
HEALTHY = {
    "flags": "",
    "bin/systemctl": '#!/bin/sh\ncase "$*" in *ExecStart*) cat containerd ;; *) cat units ;; esac',
    "etc/os-release": "ID=debian",
    "etc/hostname": "Node-1",
    "dev/vda1": "",
    FSTAB: "/dev/vda1 / ext4 defaults 0 1\n#/swap.img none swap sw 0 0",
    SYSCTL: "net.ipv4.ip_forward = 1",
    MODULES: "overlay\nbr_netfilter",
    "proc/uptime": "9000.00 1.00",
    "proc/modules": "br_netfilter 32768 0 - Live 0x0",
    "proc/sys/kernel/osrelease": "6.1.0-9",
    "proc/sys/net/ipv4/ip_forward": "1",
    "proc/sys/net/bridge/bridge-nf-call-iptables": "1",
    "boot/vmlinuz-6.1.0-9": "x",
    "boot/initrd.img-6.1.0-9": "x",
}
SWAP = {FSTAB: "/swap.img none swap sw 0 0"}
ZRAM = {"usr/lib/systemd/zram-generator.conf": "[zram0]"}
DATA_DISK = {MOUNTS: "30 1 8:16 / /data rw shared:1 - ext4 /dev/vdb rw"}
PERMISSIVE = {"bin/getenforce": "#!/bin/sh\necho Permissive"}
CONTAINERD = f"ExecStart={{ path={shutil.which('containerd')} ; argv[]=containerd ; }}"
EDITED = {"containerd": f"{CONTAINERD}\nActiveEnterTimestamp=Sat 2000-01-01 00:00:00 UTC"}
UNEDITED = {"containerd": f"{CONTAINERD}\nActiveEnterTimestamp=Fri 2100-01-01 00:00:00 UTC"}


def unit(name: str, state: str = "disabled", more: str = "") -> Tree:
    return {"units": f"Id={name}.service\nActiveState=active\nUnitFileState={state}\n{more}"}


def ssh_socket(state: str) -> Tree:
    socket = f"Id=ssh.socket\nUnitFileState={state}\nRequiredBy=ssh.service"
    return unit("ssh", more=f"TriggeredBy=ssh.socket\n\n{socket}")


def read(root: Path, changes: Tree) -> str:
    for name, text in (HEALTHY | changes).items():
        (path := root / name).parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("->"):
            path.symlink_to(text[2:])
        else:
            path.write_text(text and f"{text}\n")
            path.chmod(0o755)
    argv, env = stored.command(HOST, LAYOUT, 120, str(root)), {"PATH": f"{root}/bin:/usr/bin:/bin"}
    return subprocess.check_output(argv, input=stored.SCRIPT, text=True, env=env)


def problems(root: Path, changes: Tree, host: Host = HOST) -> tuple[BootProblem, ...]:
    state, files = stored.StoredState(read(root, changes)), HostSnapshot()
    files.add(f"path\t/var/lib/etcd\tok\t{encoded('/data/etcd')}\t")
    launch = from_flags("kubelet", changes.get("flags", "").split(), "")
    return boot.problems(state, host, LAYOUT, files, Settings(Inspector("kubelet", files), launch))


def blockers(root: Path, changes: Tree) -> list[str]:
    found = problems(root, changes)
    node = Node(name="node-1", host="h", kubelet="1.36.0", runtime="containerd://1.7.0")
    cluster = ClusterState(cluster="c", taken_at=0, nodes=(node,))
    host = replace(HOST, boot_problems=found)
    return [f.sentence() for f in boot_blockers(host, cluster, (), reboots=True)]


BROKEN = {
    "swap is enabled at boot (/swap.img)": SWAP,
    "(extra.swap)": {f"{UNITS}/swap.target.wants/extra.swap": "->../extra.swap"},
    "(dev-vda3.swap)": {"run/systemd/generator.late/swap.target.wants/dev-vda3.swap": "x"},
    "(zram0)": ZRAM,
    "kubelet.service on h: the unit is not enabled": unit("kubelet"),
    "containerd.service on h: systemd cannot load": unit("containerd", "masked"),
    "ssh.service on h: the unit is not enabled": ssh_socket("disabled"),
    "firewall is stopped": unit("firewalld", "enabled", "ActiveState=inactive"),
    "ip_forward will be 0": {SYSCTL: "# net.ipv4.ip_forward = 1"},
    "/etc/sysctl.d/zz.conf on h": {"etc/sysctl.d/zz.conf": "net/ipv4/ip_forward=0"},
    "call-iptables will be 0": {"etc/sysctl.conf": "net.bridge.bridge-nf-call-iptables=0"},
    "kernel.panic will be 0": {
        "flags": "--protect-kernel-defaults",
        "etc/sysctl.conf": "vm.overcommit_memory=1",
    },
    "br_netfilter is not loaded": {MODULES: "overlay"},
    "/data on h: the mount is not in /etc/fstab": DATA_DISK,
    "etcd's data is on a tmpfs": {MOUNTS: "30 1 0:9 / /data rw - tmpfs none rw"},
    "/dev/vdc for /old does not exist": {FSTAB: "/dev/vdc /old ext4 defaults 0 2"},
    "UUID=0-0 for /old does not exist": {FSTAB: 'UUID="0-0" /old ext4 defaults 0 2'},
    "hostname will be renamed": {"etc/hostname": "renamed"},
    "6.1.0-10 has no initramfs": {"boot/vmlinuz-6.1.0-10": "x"},
    "will be enforcing": PERMISSIVE | {"etc/selinux/config": "SELINUX=enforcing"},
    "`sshd -t` rejects": {"etc/ssh/sshd_config": "PermitRootLogn no"},
    "`containerd config dump` rejects": EDITED | {TOML: "[plugins"},
    "disables the CRI plugin": EDITED | {TOML: 'disabled_plugins = ["cri"]'},
    "SystemdCgroup does not": EDITED | {TOML: "version = 2", "flags": "--cgroup-driver=systemd"},
}
HARMLESS = {
    "stock host": {},
    "swap allowed": SWAP | {"flags": "--fail-swap-on=false"},
    "swap with noauto": {FSTAB: "/swap.img none swap sw,noauto 0 0"},
    "masked swap.target": SWAP | {f"{UNITS}/swap.target": "->/dev/null"},
    "masked swap unit": {
        FSTAB: "UUID=a-b none swap sw 0 0",
        rf"{UNITS}/dev-disk-by\x2duuid-a\x2db.swap": "->/dev/null",
    },
    "swapoff in cron": SWAP | {"var/spool/cron/crontabs/root": "@reboot /sbin/swapoff -a"},
    "zram overridden": ZRAM | {"etc/systemd/zram-generator.conf": ""},
    "unit is a dependency": unit("containerd", more="WantedBy=kubelet.service"),
    "socket activation": ssh_socket("enabled"),
    "unused runtime": unit("docker") | {"etc/docker/daemon.json": "{"},
    "sysctl.conf": {SYSCTL: "", "etc/sysctl.conf": "net.ipv4.ip_forward=1"},
    "overridden sysctl.conf": {
        "etc/sysctl.conf": "net.ipv4.ip_forward=0",
        "etc/sysctl.d/99-sysctl.conf": "->../sysctl.conf",
    },
    "replaced vendor file": {"usr/lib/sysctl.d/k8s.conf": "net.ipv4.ip_forward=0"},
    "Calico": {SYSCTL: "", MODULES: "", "etc/cni/net.d/10.conflist": '{"type": "calico"}'},
    "boot script": DATA_DISK
    | {
        SYSCTL: "",
        MODULES: "",
        f"{UNITS}/multi-user.target.wants/prepare.service": "ExecStart=/opt/prepare.sh",
        "opt/prepare.sh": "modprobe br_netfilter\necho 1 >/proc/sys/net/ipv4/ip_forward\n"
        "mount -o noatime /dev/vdb /data",
    },
    "container": DATA_DISK | {SYSCTL: "", MODULES: "", "run/systemd/container": "lxc"},
    "disk in fstab": DATA_DISK | {FSTAB: "/dev/vda1 /data/ ext4 defaults 0 2"},
    "mount unit": DATA_DISK | {f"{UNITS}/data.mount": "[Mount]"},
    "bound to itself": {MOUNTS: "30 1 8:1 /data/etcd /data/etcd rw - ext4 /dev/vda1 rw"},
    "optional disk": {FSTAB: "/dev/vdc /old ext4 nofail 0 2\nnas:/a /a nfs defaults 0 0"},
    "permissive": PERMISSIVE | {"etc/selinux/config": "SELINUX=permissive"},
    "valid edit": EDITED | {TOML: "version = 2"},
    "no edit": UNEDITED | {TOML: "version = 2", "flags": "--cgroup-driver=systemd"},
}


@pytest.mark.parametrize("message", BROKEN)
def test_stored_problem_blocks_a_reboot(tmp_path: Path, message: str) -> None:
    (found,) = blockers(tmp_path, BROKEN[message])
    assert message in found


@pytest.mark.parametrize("name", HARMLESS)
def test_working_configuration_allows_a_reboot(tmp_path: Path, name: str) -> None:
    assert blockers(tmp_path, HARMLESS[name]) == []


V1, V2 = "systemd.unified_cgroup_hierarchy=0", "systemd.unified_cgroup_hierarchy"


def grub(running: str, stored: str) -> Tree:
    return {
        "proc/cmdline": f"BOOT_IMAGE=/vmlinuz ro {running}",
        "boot/grub/grub.cfg": f"\tlinux\t/vmlinuz ro {stored}\n\tlinux\t/vmlinuz.old {V1}",
    }


@pytest.mark.parametrize(
    ("version", "changes", "expected"),
    [
        (2, grub("", V1), ["blocker"]),
        (2, grub("", "") | {"bin/grubby": f"#!/bin/sh\necho 'args=\"ro {V1}\"'"}, ["blocker"]),
        (2, grub("", V1) | {"flags": "--fail-cgroupv1=false"}, ["warning"]),
        (1, grub("", V2), ["warning"]),
        (1, grub(V1, ""), ["warning"]),
        (1, grub(V1, V1), []),
        (2, grub("", ""), []),
        (2, grub("", f"{V1} {V2}=1"), []),
        (2, grub("", V1) | {"proc/cmdline": "root=/dev/vda1"}, []),
    ],
)
def test_change_of_the_cgroup_version_is_reported(
    tmp_path: Path, version: int, changes: Tree, expected: list[str]
) -> None:
    found = problems(tmp_path, changes, replace(HOST, cgroup_version=version))
    assert ["warning" if problem.warning else "blocker" for problem in found] == expected


ROCKY = {"etc/os-release": 'ID="rocky"', "bin/dnf": "#!/bin/sh\necho No such command; exit 1"}
PENDING = "#!/bin/sh\necho Reboot is required to fully utilize these updates.; exit 1"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "no"),
        ({"run/reboot-required": ""}, "yes"),
        ({"run/reboot-needed": ""}, "yes"),
        ({"run/systemd/shutdown/scheduled": "USEC=1\nMODE=reboot"}, "yes"),
        ({"run/systemd/shutdown/scheduled": "USEC=1\nMODE=dry-reboot"}, "no"),
        ({"boot/vmlinuz-6.1.0-10": "x"}, "yes"),
        ({"boot/vmlinuz-6.1.0-8": "x"}, "no"),
        (ROCKY | {"bin/dnf": PENDING}, "yes"),
        (ROCKY | {"bin/needs-restarting": PENDING}, "yes"),
        (ROCKY | {"bin/dnf": "#!/bin/sh"}, "no"),
        (ROCKY, ""),
    ],
)
def test_pending_reboot_is_detected(tmp_path: Path, changes: Tree, expected: str) -> None:
    assert stored.StoredState(read(tmp_path, changes)).text("pending-reboot") == expected


@pytest.mark.parametrize(
    ("setting", "scheduled", "expected"),
    [("false", "", ""), ("true", "", "yes"), ("0", "reboot", "yes"), ("no", "dry-reboot", "")],
)
def test_automatic_reboot_is_detected(
    tmp_path: Path, setting: str, scheduled: str, expected: str
) -> None:
    changes = {
        "apt.conf": f'Unattended-Upgrade::Automatic-Reboot "{setting}";',
        "bin/apt-config": '#!/bin/sh\nexec /usr/bin/apt-config -c apt.conf "$@"',
        "run/systemd/shutdown/scheduled": f"USEC=1\nMODE={scheduled}",
    }
    assert stored.StoredState(read(tmp_path, changes)).text("automatic-reboot") == expected


def test_passwords_do_not_leave_the_host(tmp_path: Path) -> None:
    auth = '[plugins."io.containerd.grpc.v1.cri".registry.configs.mirror.auth]'
    secrets = {
        FSTAB: "//nas/a /share cifs password=hunter2 0 0",
        TOML: f'version = 2\n{auth}\npassword = "hunter2"',
        "etc/rc.local": "mount -t cifs -o password=hunter2 //nas/a /a",
        "etc/docker/daemon.json": '{"proxies": {"http-proxy": "http://me:hunter2@proxy"}}',
    }
    output = read(tmp_path, EDITED | secrets | grub("a=hunter2", "a=hunter2"))
    assert all(word in output for word in ("/share", "mirror", "proxy"))
    assert "hunter2" not in output

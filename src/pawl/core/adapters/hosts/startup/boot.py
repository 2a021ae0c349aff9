"""Find the differences between a host's running and stored state that would break it at boot.

A setting that one of the administrator's boot scripts mentions is assumed to be applied by that
script.
"""

import json
import posixpath
import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from pawl.core.adapters.hosts.runtimes.containerd import CRI_PLUGINS, cri_settings
from pawl.core.adapters.hosts.snapshot import HostSnapshot
from pawl.core.adapters.hosts.startup.kubelet import KERNEL_DEFAULTS, Settings
from pawl.core.adapters.hosts.startup.stored import FIREWALL, RUNTIME_UNITS, StoredState
from pawl.core.model.facts.cluster import Host
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.facts.startup import BootProblem
from pawl.core.model.settings.layout import CONTAINERD, LayoutConfig
from pawl.core.model.version import minor_of
from pawl.core.model.version_table import CGROUP_V1_REJECTED_SINCE

_SWAP_SERVICES = ("dphys-swapfile.service", "zramswap.service", "zram-config.service")
_ZRAM_SWITCHES = {"zram-generator", "dev-zram0.swap", "systemd-zram-setup@zram0.service"}
_FORWARDING, _BRIDGE_FILTER = "net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables"
_ZERO_BY_DEFAULT = (_FORWARDING, "vm.overcommit_memory", "kernel.panic")
_CNI_WITHOUT_BRIDGE = {"calico", "cilium-cni", "antrea", "kube-ovn", "aws-cni", "ptp"}
_CNI_WITH_FORWARDING = {"calico", "cilium-cni", "flannel", "bridge", "ptp"}
"""The CNI plugins that enable IP forwarding themselves."""
_SYSTEM_MOUNTS = ("/", "/etc", "/opt", "/usr", "/var", "/var/lib")
"""Mount points that are in use from early boot on, so the initramfs may be what mounts them."""
_NODE_DIRECTORIES = ("/var/lib/containerd", "/var/lib/containers", "/var/lib/docker")


class _FstabEntry(NamedTuple):
    source: str
    target: str
    type: str
    need: str
    device: str


def problems(
    stored: StoredState,
    host: Host,
    layout: LayoutConfig,
    files: HostSnapshot,
    kubelet: Settings | None,
) -> tuple[BootProblem, ...]:
    """Return the reasons why a host would not return to service after a reboot.

    Args:
        files: Resolves the symbolic links in the paths of data directories.
        kubelet: The kubelet's settings; None if the host has no kubelet or they are unknown.
    """
    found = [*_units(stored, host, layout), *_operating_system(stored)]
    if kubelet:
        found += [*_containerd(stored, host, kubelet), *_docker(stored)]
    if stored.has("fstab"):  # The host is not a container.
        found += [*_missing_devices(stored), *_data_mounts(stored, host, files, kubelet)]
        if kubelet:
            found += [*_swap(stored, kubelet), *_kernel(stored, kubelet), *_hostname(stored, host)]
            found += _cgroup_version(stored, host, kubelet)
    return tuple(dict.fromkeys(found))


def _units(stored: StoredState, host: Host, layout: LayoutConfig) -> Iterator[BootProblem]:
    units = stored.units()
    components = {layout.unit_of(each.component): each.component for each in host.installed}
    for name, unit in units.items():
        state, runtime = unit.get("UnitFileState"), RUNTIME_UNITS.get(name, "")
        if name == FIREWALL and (state, unit.get("ActiveState")) == ("enabled", "inactive"):
            yield BootProblem("firewall", name, "the firewall is stopped, but starts at boot")
        if name == FIREWALL or name.endswith(".socket") or unit.get("ActiveState") != "active":
            continue
        load = "masked" if state == "masked" else unit.get("LoadState", "loaded")
        if load != "loaded":
            detail, component = f"systemd cannot load the unit ({load})", components.get(name, "")
            yield BootProblem("unit-file", name, detail, runtime=runtime, component=component)
        elif not _starts_at_boot(name, units):
            yield BootProblem("disabled", name, "the unit is not enabled", runtime=runtime)


def _starts_at_boot(name: str, units: Mapping[str, Mapping[str, str]]) -> bool:
    """Return whether a unit is enabled, or another unit that may start at boot pulls it in."""
    pending, seen = {name}, set()
    while pending:
        seen.add(current := pending.pop())
        unit = units.get(current, {})
        if unit.get("UnitFileState") not in ("disabled", "linked", "static"):
            return True
        for relation in ("WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"):
            pending |= set(unit.get(relation, "").split()) - seen
    return False


def _operating_system(stored: StoredState) -> Iterator[BootProblem]:
    for kernel in stored.lines("no-initramfs"):
        yield BootProblem("initramfs", "/boot", f"the new kernel {kernel} has no initramfs")
    # sshd also fails without its directory in /run, which only its unit creates.
    if stored.text("sshd").endswith("failed") and " line " in stored.text("sshd"):
        yield BootProblem("config", "/etc/ssh/sshd_config", "`sshd -t` rejects the configuration")
    modes = stored.text("selinux").lower().replace('"', "").split()
    if modes == ["permissive", "selinux=enforcing"] and "setenforce" not in stored.text("scripted"):
        detail = "SELinux is permissive, but will be enforcing"
        yield BootProblem("selinux", "/etc/selinux/config", detail)


def _containerd(stored: StoredState, host: Host, kubelet: Settings) -> Iterator[BootProblem]:
    path, _, dump = stored.text("containerd").partition("\n")
    if detail := _containerd_error(dump, host, kubelet):
        yield BootProblem("config", path, detail, runtime=CONTAINERD, component=CONTAINERD)


def _containerd_error(dump: str, host: Host, kubelet: Settings) -> str | None:
    try:
        disabled, settings = tomllib.loads(dump).get("disabled_plugins"), cri_settings(dump)
    except tomllib.TOMLDecodeError, RecursionError:
        return "`containerd config dump` rejects the configuration"
    if isinstance(disabled, list) and any(name in disabled for name in ("cri", *CRI_PLUGINS)):
        return "disabled_plugins disables the CRI plugin of containerd"
    settings = {path: value for path, value in settings.items() if value}
    # containerd 2.x reports its driver to the kubelet. cgroup v1 tolerates a runtime with cgroupfs.
    if not settings or not host.component(CONTAINERD).selected_version.startswith("1."):
        return None
    driver = kubelet.get("cgroup-driver", "cgroupDriver", "cgroupfs").text
    uses_systemd = any(path[-1] in ("SystemdCgroup", "systemd_cgroup") for path in settings)
    if uses_systemd != (driver == "systemd") and (uses_systemd or host.cgroup_version == 2):
        return f"containerd's SystemdCgroup does not match the kubelet's cgroupDriver ({driver})"
    return None


def _docker(stored: StoredState) -> Iterator[BootProblem]:
    try:
        json.loads(stored.text("docker").removeprefix("\ufeff") or "{}")
    except ValueError, RecursionError:
        detail = "Docker's configuration is not valid JSON"
        yield BootProblem("config", "/etc/docker/daemon.json", detail, runtime="docker")


def _fstab(stored: StoredState) -> list[_FstabEntry]:
    rows = (line.split("\t") for line in stored.lines("fstab"))
    return [_FstabEntry(*row) for row in rows if len(row) == len(_FstabEntry._fields)]


def _unit_name(source: str, suffix: str) -> str:
    """Return the name of the unit for a path or an fstab tag, as `systemd-escape --path` does."""
    tag, is_tag, value = source.partition("=")
    path = f"dev/disk/by-{tag.lower()}/{value}" if is_tag else source.strip("/")
    escaped = re.sub(r"^\.|[^\w:./]", lambda match: f"\\x{ord(match[0]):02x}", path)
    return f"{escaped.replace('/', '-')}.{suffix}"


def _swap(stored: StoredState, kubelet: Settings) -> Iterator[BootProblem]:
    if not kubelet.forbids_swap or "swapoff" in stored.text("scripted"):
        return
    masked = stored.names("masked")
    sources = {
        name: f"/{path}"
        for path in stored.lines("enabled")
        if (name := posixpath.basename(path)).endswith(".swap") or name in _SWAP_SERVICES
        if not masked & {name, posixpath.basename(posixpath.dirname(path)).rpartition(".")[0]}
    }
    if "swap.target" not in masked:
        for entry in (entry for entry in _fstab(stored) if entry.type == "swap"):
            # A missing swap file or device counts too, because it may be created at boot.
            if _unit_name(entry.source, "swap") not in masked:
                sources[entry.source] = "/etc/fstab"
        zram = {text.replace(" ", ""): path for path, text in stored.settings("zram")}
        is_unused = "zram-size=0" in zram or any(text.startswith("mount-point") for text in zram)
        if "[zram0]" in zram and not is_unused and not masked & _ZRAM_SWITCHES:
            sources["zram0"] = zram["[zram0]"]
    for name, path in sources.items():
        yield BootProblem("swap", path, f"swap is enabled at boot ({name}) and failSwapOn is true")


def _kernel(stored: StoredState, kubelet: Settings) -> Iterator[BootProblem]:
    """Report the kernel parameters and modules that the node uses, but that are not persistent."""
    plugins = set(re.findall(r'"([a-z-]+)"', stored.text("cni")))
    active = stored.text("active").replace("/", ".")
    scripted = f"{stored.text('scripted')} {kubelet.launch.pre_start}".replace("/", ".")
    uses_bridge = not plugins & _CNI_WITHOUT_BRIDGE
    modules = {text.split()[0].replace("-", "_") for _, text in stored.settings("modules")}
    is_loaded_at_boot = "br_netfilter" in modules or "br_netfilter" in scripted
    if uses_bridge and "br_netfilter" in active and not is_loaded_at_boot:
        detail = "the kernel module br_netfilter is not loaded at boot"
        yield BootProblem("module", "/etc/modules-load.d", detail)

    network = (_FORWARDING, _BRIDGE_FILTER) if uses_bridge else (_FORWARDING,)
    required = {name: "1" for name in network if name in active}
    required |= KERNEL_DEFAULTS if kubelet.protects_kernel_defaults else {}
    at_boot = dict.fromkeys(_ZERO_BY_DEFAULT, ("/etc/sysctl.d", "0"))
    for path, text in stored.settings("sysctl"):
        name, _, value = text.partition("=")
        name = name.strip("- \t").replace("/", ".").replace("conf.all.forwarding", "ip_forward")
        at_boot[name] = path, value.partition("#")[0].strip()
    for name, needed in required.items():
        path, value = at_boot.get(name, ("", needed))
        if value != needed and name not in scripted:
            detail = f"the sysctl {name} will be {value} instead of {needed}"
            is_restored = name == _FORWARDING and bool(plugins & _CNI_WITH_FORWARDING)
            yield BootProblem("sysctl", path, detail, warning=is_restored)


def _cgroup_version(stored: StoredState, host: Host, kubelet: Settings) -> Iterator[BootProblem]:
    """Report a kernel command line that changes the cgroup version. The change may be intended, so
    it is a warning unless the installed or a staged kubelet would reject it."""
    parameters = dict(line.partition(" ")[::2] for line in stored.lines("cgroup"))
    running, at_boot = parameters.get("running", ""), parameters.get("next", "")
    version = 1 if parse_bool(at_boot.partition("=")[2]) is False else 2
    if running and not at_boot:
        detail = f"the kernel command line will lack {running}, which selects the cgroup version"
        yield BootProblem("cgroup", "/etc/default/grub", detail, warning=True)
    elif running != at_boot and version != host.cgroup_version:
        installed = host.component("kubelet")
        minors = filter(None, map(minor_of, (installed.selected_version, *installed.staged)))
        default = "true" if any(minor >= CGROUP_V1_REJECTED_SINCE for minor in minors) else "false"
        fails = version == 1 and kubelet.get("fail-cgroupv1", "failCgroupV1", default).enabled
        detail = f"the kernel command line will switch to cgroup v{version}"
        detail += " and failCgroupV1 is true" if fails else ""
        yield BootProblem("cgroup", "/etc/default/grub", detail, warning=not fails)


def _hostname(stored: StoredState, host: Host) -> Iterator[BootProblem]:
    identity, name = host.kubelet_identity, stored.text("hostname").lower()
    if not identity or not identity.node_name or identity.override_file:
        return
    short = name.partition(".")[0]
    if short not in ("", "localhost") and name != identity.node_name:  # DHCP replaces "localhost"
        detail = f"the hostname will be {name}, but the node is named {identity.node_name}"
        # cloud-init may add or remove the domain at each boot.
        same_short_name = short == identity.node_name.partition(".")[0]
        yield BootProblem("hostname", "/etc/hostname", detail, warning=same_short_name)


def _missing_devices(stored: StoredState) -> Iterator[BootProblem]:
    """Report the entries of /etc/fstab that would send the boot to emergency mode."""
    absent = [e for e in _fstab(stored) if e.device == "absent" and e.type != "swap"]
    is_lookup_unreliable = any(entry.target == "/" for entry in absent)
    masked = stored.names("masked")
    for entry in absent:
        is_masked = _unit_name(entry.target, "mount") in masked
        if entry.need == "required" and entry.target != "/" and not is_masked:
            detail = f"the device {entry.source} for {entry.target} does not exist"
            yield BootProblem("device", "/etc/fstab", detail, warning=is_lookup_unreliable)


def _data_mounts(
    stored: StoredState, host: Host, files: HostSnapshot, kubelet: Settings | None
) -> Iterator[BootProblem]:
    """Report data directories on a file system that was mounted manually or is in memory."""
    etcd = tuple(filter(None, host.component("etcd").etcd_settings.directories("")))
    node = (kubelet.root_dir, "/etc/kubernetes", *_NODE_DIRECTORIES) if kubelet else ()
    persistent = {posixpath.normpath(entry.target) for entry in _fstab(stored)}
    persistent |= {files.get("path", path).text.strip() for path in persistent}
    persistent |= set(stored.text("scripted").split())
    mounts = _mounts(stored)
    for directory in (*etcd, *node):
        path = files.get("path", directory).text.strip()
        for point in (point for point in mounts if f"{path}/".startswith(f"{point}/")):
            has_unit = _unit_name(point, "mount") in stored.names("mount-units")
            if directory in etcd and mounts[point] == "tmpfs":
                yield BootProblem("mount", point, "etcd's data is on a tmpfs mount")
            elif point not in persistent and not has_unit and mounts[point] != "zfs":
                yield BootProblem("mount", point, "the mount is not in /etc/fstab")


def _mounts(stored: StoredState) -> dict[str, str]:
    """Return the type of each separate file system, by mount point (proc_pid_mountinfo(5))."""
    found: dict[str, str] = {}
    for line in stored.lines("mounts"):
        match [part.split() for part in line.split(" - ")]:
            case [[_, _, _, root, point, *_], [kind, *_]]:
                found = {p: k for p, k in found.items() if not p.startswith(f"{point}/")}
                # The kubelet and Docker bind their directories to themselves.
                if point not in _SYSTEM_MOUNTS and not point.endswith(root):
                    found[point] = kind
    return found

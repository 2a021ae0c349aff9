"""The lab reverts its changes to the host's kernel."""

from pathlib import Path

from lab.machines.host_changes import HostChanges
from lab.store import write

FILTER = "proc/sys/net/bridge/bridge-nf-call-iptables"


def fake_host(root: Path, modules: set[str]) -> HostChanges:
    """Return a host whose modprobe and rmmod update `modules`."""

    def run(argv: list[str], check: bool = True) -> str:
        (modules.add if argv[0] == "modprobe" else modules.remove)(argv[1])
        if argv == ["modprobe", "br_netfilter"]:
            write(root / FILTER, "1")
        write(root / "proc/modules", "".join(f"{name} 4096 0\n" for name in modules))
        return ""

    for module in modules:
        run(["modprobe", module])
    return HostChanges(root, run)


def test_raised_limits_are_restored_unless_someone_else_changed_them(tmp_path: Path) -> None:
    host, inotify = fake_host(tmp_path, set()), tmp_path / "proc/sys/fs/inotify"
    instances, watches = inotify / "max_user_instances", inotify / "max_user_watches"
    write(instances, "128")
    write(watches, "1000")
    for _lab in range(2):
        host.apply()
    assert instances.read_text() == "8192"
    watches.write_text("999999")
    host.revert()
    assert (instances.read_text(), watches.read_text()) == ("128", "999999")


def test_modules_are_loaded_without_filtering_the_hosts_bridges(tmp_path: Path) -> None:
    modules = {"ext4"}
    host = fake_host(tmp_path, modules)
    for _lab in range(2):
        host.apply()
    assert modules == {"ext4", "overlay", "br_netfilter"}
    assert (tmp_path / FILTER).read_text() == "0"
    assert host.revert() == []
    assert modules == {"ext4"}


def test_docker_host_keeps_its_modules_and_bridge_filtering(tmp_path: Path) -> None:
    modules = {"overlay", "br_netfilter"}
    host = fake_host(tmp_path, modules)
    host.apply()
    assert host.revert() == []
    assert modules == {"overlay", "br_netfilter"}
    assert (tmp_path / FILTER).read_text() == "1"


def test_module_that_other_software_started_to_use_remains_and_is_listed(tmp_path: Path) -> None:
    host = fake_host(tmp_path, set())
    host.apply()
    write(tmp_path / FILTER, "1")
    assert host.revert() == ["kernel modules, until the next reboot: br_netfilter"]

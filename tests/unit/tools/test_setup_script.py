"""tools/setup and requirements.lock, which a new contributor's first command depends on."""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from support.paths import ROOT

SETUP = ROOT / "tools" / "setup"


def _name(requirement: str) -> str:
    match = re.match(r"[A-Za-z0-9._-]+", requirement)
    assert match
    return re.sub(r"[-_.]+", "-", match[0]).lower()


def test_lock_names_every_dependency_with_a_version_and_hashes() -> None:
    text = (ROOT / "requirements.lock").read_text()
    blocks = re.split(r"\n(?=[a-z0-9])", text)[1:]
    locked = {_name(block): block for block in blocks}
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    own = next((r for r in extras["dev"] if _name(r) == _name(project["name"])), "")
    named = re.findall(r"[a-z]+", own.partition("[")[2])  # "kubepawl[aws,web]"
    expected = (
        project["dependencies"] + extras["dev"] + [r for extra in named for r in extras[extra]]
    )
    absent = {_name(r) for r in expected} - set(locked) - {_name(project["name"])}
    assert not absent, f"requirements.lock lacks {sorted(absent)}: run `tools/setup lock`"
    for name, block in locked.items():
        assert re.match(r"\S+==\S+", block), name
        assert "--hash=sha256:" in block, name


def test_setup_reports_all_missing_prerequisites_together(tmp_path: Path) -> None:
    for tool in ("bash", "sh", "grep", "id", "df", "tail", "mkdir", "dirname", "readlink"):
        found = next(p for d in os.get_exec_path() if (p := Path(d, tool)).exists())
        (tmp_path / tool).symlink_to(found)
    (tmp_path / "uname").write_text("#!/bin/sh\necho Plan9\n")
    (tmp_path / "uname").chmod(0o755)
    result = subprocess.run(
        ["bash", str(SETUP)],
        env={"PATH": str(tmp_path), "PAWL_CACHE": "/proc/no/such/place"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 4
    for part in ("Python 3.15", "Linux:", "Debian or Ubuntu", "a writable cache"):
        assert part in result.stderr, result.stderr
    assert "Set PAWL_CACHE" in result.stderr


def _functions(script: str, directory: Path) -> subprocess.CompletedProcess[str]:
    """Run the setup script's functions, without its entry point, on a temporary policy-rc.d."""
    text = SETUP.read_text().split("# -- entry")[0]
    text = text.replace("POLICY=/usr/sbin/policy-rc.d", f"POLICY={directory}/policy-rc.d")
    text = text.replace("SAVED=/usr/sbin/", f"SAVED={directory}/")
    text = text.replace("UNITS=/etc/systemd/system", f"UNITS={directory}/units")
    script_path = directory / "setup"
    script_path.write_text(f'{text}\ncache=$(dirname "$0")\n{script}\n')
    return subprocess.run(["bash", str(script_path)], capture_output=True, text=True, check=False)


def test_host_policy_is_restored_after_success_failure_and_kill(tmp_path: Path) -> None:
    policy = tmp_path / "policy-rc.d"
    policy.write_text("#!/bin/sh\n# the host's own\n")
    own = policy.read_text()
    during = _functions('forbid_services; cat "$POLICY"; exit 7', tmp_path)
    assert during.returncode == 7
    assert "exit 101" in during.stdout
    assert policy.read_text() == own
    killed = _functions("forbid_services; kill -KILL $$", tmp_path)
    assert killed.returncode != 0
    assert "exit 101" in policy.read_text()
    _functions("restore_services", tmp_path)
    assert policy.read_text() == own
    assert sorted(p.name for p in tmp_path.iterdir()) == ["policy-rc.d", "setup"]


def test_no_policy_file_is_left_on_a_host_that_had_none(tmp_path: Path) -> None:
    assert _functions("forbid_services", tmp_path).returncode == 0
    assert not (tmp_path / "policy-rc.d").exists()


FAKE_APT = """
PACKAGES=(database)
dpkg() { :; }
dpkg-query() { [ "$1" != -L ] || echo "/lib/systemd/system/$2.service"; }
apt-get() {
  case $* in
  *--simulate*) printf 'Inst database (1)\\nInst dependency (1)\\nInst own [1] (2)\\n' ;;
  *install*)
    echo INSTALLING >&2
    ln -s /lib/systemd/system/{database,dependency}.service "$UNITS/multi-user.target.wants"
    ${AFTERWARD:-true}
    ;;
  esac
}
"""


@pytest.mark.parametrize("afterward", ["true", "false", "kill -KILL $$"])
def test_new_packages_are_announced_and_their_services_disabled(
    tmp_path: Path, afterward: str
) -> None:
    enabled = tmp_path / "units/multi-user.target.wants"
    enabled.mkdir(parents=True)
    (enabled / "own.service").symlink_to("/lib/systemd/system/own.service")
    script = f'{FAKE_APT}\nAFTERWARD="{afterward}" install_packages </dev/null'
    announcement, installed, _ = _functions(script, tmp_path).stderr.partition("INSTALLING")
    assert installed
    assert ": database dependency\n" in announcement
    assert "upgraded: own\n" in announcement
    if afterward.startswith("kill"):
        _functions(f"{FAKE_APT}\nrestore_services", tmp_path)
    assert [link.name for link in enabled.iterdir()] == ["own.service"]


def test_docker_engines_containerd_is_accepted(tmp_path: Path) -> None:
    script = 'PACKAGES=(containerd runc socat); dpkg-query() { [ "$1" = -S ]; }; absent_packages'
    assert _functions(script, tmp_path).stdout == "socat\n"


@pytest.mark.parametrize(
    ("version", "code"), [("1.9", 1), ("1.24.4", 1), ("1.27.0", 0), ("1.100.1", 0), ("", 1)]
)
def test_old_go_is_detected(tmp_path: Path, version: str, code: int) -> None:
    script = f"go() {{ echo go version go{version} linux/amd64; }}; go_is_suitable"
    assert _functions(script, tmp_path).returncode == code


STOCK_HOST = """
cd "$(dirname "$0")"
cgroup=sys/fs/cgroup modules=lib/modules/$(uname -r) fs=ext4 kib=99000000 var=/ missing=()
mkdir -p $cgroup $modules
echo cpuset cpu io memory pids >$cgroup/cgroup.controllers
echo 1 >$cgroup/cgroup.procs
printf 'kernel/%s.ko.xz:\\n' overlay br_netfilter >$modules/modules.dep
df() { echo $fs $kib; }
stat() { case $3 in /var/*) echo $var ;; *) echo / ;; esac; }
"""


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("", ""),
        ("rm $cgroup/*; mkdir $cgroup/{cpu,cpuset,memory,pids}", ""),
        ("sed -i /br_/d $modules/modules.dep", "module br_netfilter"),
        ("rm -r $modules", "module overlay"),
        ("sed -i s/memory// $cgroup/cgroup.controllers", "controller memory"),
        ("touch $cgroup/cgroup.type", "cgroup delegation"),
        ("var=/var", "without a separate /var"),
        ("fs=overlay", "Set PAWL_LAB_ROOT"),
        ("kib=4000000", "GiB needed"),
    ],
)
def test_only_unsupported_hosts_are_refused(tmp_path: Path, change: str, reason: str) -> None:
    script = f"{STOCK_HOST}{change}\ncheck_kernel .; check_file_systems; report_missing"
    result = _functions(script, tmp_path)
    assert result.returncode == (4 if reason else 0), result.stderr
    assert reason in result.stderr

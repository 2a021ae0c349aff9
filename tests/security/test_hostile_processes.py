"""Run pawl's host scripts next to real processes that impersonate Kubernetes components."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import pawl
from pawl.core.adapters.hosts import unit_reader
from pawl.core.adapters.hosts.snapshot import decode

SOURCE = Path(pawl.__file__).parent
MARKER = "chosen-by-tenant"
COMPONENTS = ("kubelet", "etcd", "kube-apiserver", "haproxy", "keepalived")
UNIT = ("kubelet", "kubelet.service")
ARGUMENTS = {
    "facts.sh": ("{tmp}", "{tmp}/epoch", "", "yes", "{tmp}", "", "", *UNIT, "", ""),
    "snapshot.sh": ("survey", "/proc", "system", "/", "process", "kubelet:0:/"),
    "processes.sh": ("/proc", "400", "0f9c0000-0000-0000-0000-000000000000"),
    "guard.sh": ("{tmp}/epoch", "1", "5", "", "claim"),
}
"""The scripts that look for components, with the arguments that make them do so."""
SCRIPTS = sorted(SOURCE.rglob("*.sh"))
SYSTEMCTL = """\
#!/bin/sh
for unit; do :; done
printf 'Id=%s\\nLoadState=loaded\\nActiveState=inactive\\nMainPID=0\\n' "$unit"
"""


@pytest.fixture(scope="module", autouse=True)
def impostors(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Start processes with a component's name, and a binary path that looks like two records."""
    started = []
    for component in COMPONENTS:
        volume = tmp_path_factory.mktemp(MARKER)
        (volume / "cgroup").write_text(f"0::/system.slice/{MARKER}.service\n")
        (volume / "cmdline").write_text(f"{component}\0--config={volume}\0")
        binary = Path(f"{volume}/a\n{volume}\t/{component}")
        binary.parent.mkdir(parents=True)
        shutil.copy("/bin/sh", binary)
        command = [component, "-c", "read line", f"--config={volume}"]
        started.append(
            subprocess.Popen(
                command, executable=binary, stdin=subprocess.PIPE, env={"KUBE_NAME": MARKER}
            )
        )
    yield
    for process in started:
        process.communicate(b"\n")


@pytest.mark.parametrize("name", ARGUMENTS)
def test_script_ignores_processes_named_like_components(name: str, tmp_path: Path) -> None:
    (script,) = (path for path in SCRIPTS if path.name == name)
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    result = subprocess.run(
        [
            "sh",
            "-c",
            unit_reader.FUNCTIONS + script.read_text(),
            "sh",
            *(argument.format(tmp=tmp_path) for argument in ARGUMENTS[name]),
        ],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=True,
    )
    output = result.stdout
    if name == "snapshot.sh":
        output = "".join(decode(line.split("\t")[3]) for line in output.splitlines()[:-1])
        assert "hostname" in output
    assert MARKER not in output
    records = {line.partition("\t")[0] for line in output.splitlines()}
    assert not records & {"binary", "process", "arguments", "variable", "haproxy", "vip-service"}


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.name)
def test_script_does_not_search_processes_by_name(script: Path) -> None:
    text = script.read_text()
    assert not [word for word in ("pgrep", "pidof", "pkill", "killall", "]*/exe") if word in text]

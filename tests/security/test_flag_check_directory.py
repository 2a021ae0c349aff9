"""No host configuration can make a flag check write outside its temporary directory."""

import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.core.adapters.hosts.flag_validator import probe_input_for, stage_probe_input
from pawl.core.formats.host_config.documents import FILES
from pawl.core.model.facts.host_config import FlagUse, HostUse
from pawl.core.ports.inuse import HostConfigSnapshot
from support.hostile_input import TEXTS, ForbiddenWrite, restrict_writes_to, texts

COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet")
NAMES = (*FILES, "config-dir", "cert-dir", "service-account-signing-key-file", "v", "")


def snapshot(
    component: str, named: list[tuple[str, str]], files: dict[str, bytes]
) -> HostConfigSnapshot:
    flags = tuple(
        FlagUse(component=component, flag=f"--{name}={value}", path="/x", line=1)
        for name, value in named
    )
    return HostConfigSnapshot(use=HostUse(host="worker-1", flags=flags), contents=files)


@given(
    st.sampled_from(COMPONENTS),
    st.lists(st.tuples(st.sampled_from(NAMES), texts()), max_size=6),
    st.binary(max_size=20),
)
def test_staging_writes_only_inside_its_directory(
    component: str, named: list[tuple[str, str]], data: bytes
) -> None:
    files = {path: data for _, value in named for path in (value, f"{value}/a", f"{value}/../b")}
    with tempfile.TemporaryDirectory() as created:
        place = Path(created, "place")
        place.mkdir()
        with restrict_writes_to(place):
            stage_probe_input(probe_input_for(snapshot(component, named, files), component), place)


def test_file_with_a_traversal_path_is_copied_inside_the_directory(tmp_path: Path) -> None:
    path = TEXTS["path up"]
    given = snapshot("kube-proxy", [("config", path)], {path: b"mode: ipvs\n"})
    with restrict_writes_to(tmp_path):
        staged = stage_probe_input(probe_input_for(given, "kube-proxy"), tmp_path)
    (flag,) = staged.flags
    copy = Path(flag.partition("=")[2])
    assert copy.parent == tmp_path
    assert copy.read_bytes() == b"mode: ipvs\n"
    assert staged.restore_host_paths(f"open {copy}: bad") == f"open {path}: bad"


def test_write_monitor_detects_a_change_outside_the_directory(tmp_path: Path) -> None:
    (tmp_path / "place").mkdir()
    with restrict_writes_to(tmp_path / "place"):
        (tmp_path / "place/x").write_text("")
        with pytest.raises(ForbiddenWrite):
            (tmp_path / "place/../y").write_text("")
        with pytest.raises(ForbiddenWrite):
            (tmp_path / "z").mkdir()
    assert not (tmp_path / "y").exists()

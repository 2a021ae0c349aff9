"""`tools/lab` without a running lab: errors for unknown names and warnings for ignored settings."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from lab.cli import ignored_setting_warnings, main
from lab.spec import LabSpec

SMALL = LabSpec(
    name="small",
    index=0,
    versions={"kubernetes": "1.36.0", "etcd": "3.5.33"},
    control_planes=1,
    workers=1,
)


@pytest.fixture(autouse=True)
def empty_lab_root(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PAWL_LAB_ROOT", str(tmp_path))


def run_lab(capsys: pytest.CaptureFixture[str], *argv: str) -> tuple[object, str, str]:
    with pytest.raises(SystemExit) as exited:
        main(argv)
    captured = capsys.readouterr()
    return exited.value.code, captured.out, captured.err


@pytest.mark.parametrize(
    "argv", [["ssh", "etcd-1"], ["machine", "reboot", "etcd-1"], ["machine", "power-off", "etcd-1"]]
)
def test_machine_command_reports_an_unknown_lab(
    argv: list[str], capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    code, _, err = run_lab(capsys, *argv, "--name", "typo")
    assert (code, "there is no lab 'typo'" in err) == (2, True)
    assert list(tmp_path.iterdir()) == []


def test_empty_lab_list_prints_a_hint(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_lab(capsys, "list") == (0, "", "no labs; `tools/lab up` creates one\n")
    assert run_lab(capsys, "list", "-o", "json")[1].strip() == "[]"


def test_existing_lab_warns_about_ignored_settings() -> None:
    requested = replace(SMALL, workers=2, control_planes=3)
    (line,) = ignored_setting_warnings(
        SMALL, requested
    )  # three control plane nodes are the default, so they were not requested
    assert line.endswith("workers 1; ignoring 2")
    newer = replace(SMALL, versions={"kubernetes": "1.37.0", "etcd": "3.5.33"})
    assert "kubernetes 1.36.0; ignoring 1.37.0" in ignored_setting_warnings(SMALL, newer)[0]
    assert ignored_setting_warnings(SMALL, SMALL) == []


def test_load_rejects_excessive_rate(capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = run_lab(capsys, "load", "--rate", "900")
    assert code == 4
    assert "from 1 to 200 requests per second" in " ".join(err.split())


@pytest.mark.parametrize("command", ["up", "demo", "ssh"])
def test_unknown_or_incomplete_option_is_a_usage_error(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    code, _, err = run_lab(capsys, command, "--name")
    assert (code, "--help" in err) == (4, True)

"""The script that keeps node-local proxies away from a starting API server."""

import subprocess
from pathlib import Path

from pawl.core.adapters.hosts.operations import REJECT_UNTIL_AUTHORIZING


def run_script(directory: Path, iptables_status: int) -> list[str]:
    """Return the arguments of each iptables call and the status of each request, in order."""
    script = f"""
        iptables() {{ echo "$*" >&3; return {iptables_status}; }}
        curl() {{ read -r status <&4; echo "$status" >&3; echo "$status"; }}
        exec 3>&1 4<statuses
        {REJECT_UNTIL_AUTHORIZING}"""
    (directory / "statuses").write_text("000\n403\n500\n200\n")
    argv = ["sh", "-c", script, "sh", "6443"]
    return subprocess.check_output(argv, cwd=directory, text=True).splitlines()


def test_rule_is_deleted_once_the_server_authorizes_requests(tmp_path: Path) -> None:
    added, *statuses, deleted = run_script(tmp_path, 0)
    assert statuses == ["000", "403", "500"]
    assert "--dport 6443 --syn -m time --datestop" in added
    assert added.partition(" -I ")[2] == deleted.partition(" -D ")[2]


def test_iptables_error_does_not_prevent_the_start(tmp_path: Path) -> None:
    assert run_script(tmp_path, 1)[1:] == ["iptables failed: "]


def test_missing_curl_is_reported() -> None:
    script = f"command() {{ false; }}; iptables() {{ false; }}\n{REJECT_UNTIL_AUTHORIZING}"
    output = subprocess.check_output(["sh", "-c", script, "sh", "6443"], text=True)
    assert output == "curl is not installed\n"

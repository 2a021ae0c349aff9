"""The code that differs on macOS. These tests hide the Linux features, so they run on both."""

import os
import platform
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from pawl.app.session.hosts import raise_open_file_limit
from pawl.core.adapters.confine import sandbox_blocker
from pawl.core.kubeconfig.tls import client_context, load_key_pair
from pawl.core.model.probe_records import Note
from pawl.core.verify.prober.process import start_time
from pawl.core.verify.prober.sink import Sink
from support.pki import Credential


def test_processes_agree_on_an_identity_without_proc(tmp_path: Path) -> None:
    missing = tmp_path / "proc"
    code = (
        f"from {start_time.__module__} import Path, start_time\n"
        f"print(start_time({os.getpid()}, Path('{missing}')))"
    )
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as child:
        assert int(child.communicate()[0]) == start_time(os.getpid(), missing) != 0
    assert start_time(child.pid, missing) is None


def test_prober_needs_no_linux_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("fdatasync", "memfd_create"):
        monkeypatch.delattr(os, name, raising=False)
    load_key_pair(client_context(), Credential("me").both)
    sink = Sink(tmp_path / "records")
    sink.write(Note(at=0.0, probe="api", text="saved"))
    sink.close()
    assert "saved" in (tmp_path / "records").read_text()


def test_sandbox_is_not_attempted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    assert "Darwin" in (sandbox_blocker() or "")


def test_unlimited_open_files_are_not_requested(monkeypatch: pytest.MonkeyPatch) -> None:
    limits = [(256, resource.RLIM_INFINITY)]
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, limit: limits.append(limit))
    raise_open_file_limit()
    assert limits[-1] == (10240, resource.RLIM_INFINITY)

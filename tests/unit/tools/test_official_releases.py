"""The parts of the check of the official releases that need no internet access."""

from pathlib import Path

import pytest
from official_releases import checks, run


def test_checks_cover_binaries_packages_signatures_and_intermediate_images() -> None:
    names = checks("amd64")
    assert {"Kubernetes", "deb", "rpm", "signature"} <= {name.split()[0] for name in names}
    assert {"etcd 3.6.11", "registry.k8s.io/etcd:3.6.11-0"} <= names.keys()


def test_failed_check_fails_the_job_after_the_others(capsys: pytest.CaptureFixture[str]) -> None:
    assert run({"first": Path.mkdir, "second": Path.stat}) == 1
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["FAILED", "ok"]

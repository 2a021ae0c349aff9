"""The tests of the host scripts, repeated with the newest system tools and their replacements."""

import sys
from pathlib import Path

import pytest

from support.debian_testing import run_in_root
from support.paths import ROOT

pytestmark = pytest.mark.full

HOST_SCRIPT_TESTS = (
    "tests/unit/core/adapters/test_guard_*.py",
    "tests/unit/core/adapters/test_hooks.py",
    "tests/unit/core/adapters/test_startup_filter.py",
    "tests/conformance/core/adapters/hosts/test_*.py",
    "tests/conformance/app/test_etcd_restore_commands.py",
    "tests/security/test_hostile_processes.py",
    "tests/security/test_local_users.py",
)
APPLICABLE = "not rpm and not test_containerd_runtime and not test_selinux_labels"
"""test_containerd_runtime upgrades the host's containerd 1.x. test_selinux_labels stores labels
without SELinux, and Rust's `stat` does not read those."""
RPM_TESTS = (
    "tests/conformance/core/adapters/artifacts/test_rpm_packages.py",
    "tests/conformance/core/adapters/hosts/test_package_upgrades.py",
)


def assert_tests_pass(scratch: Path, keywords: str, *modules: str) -> None:
    assert modules
    options = ("-q", "--tb=short", "-p", "no:cacheprovider", "-k", keywords)
    done = run_in_root(scratch, sys.executable, "-m", "pytest", *options, *modules)
    print(done.stdout, done.stderr)
    assert done.returncode == 0


def test_root_has_the_replacements_of_the_usual_tools(tmp_path: Path) -> None:
    done = run_in_root(tmp_path, "sh", "-c", "ln --version; sudo --version; sh --version")
    for name in ("uutils", "sudo-rs", "GNU bash"):
        assert name in done.stdout + done.stderr, done


@pytest.mark.parametrize("pattern", HOST_SCRIPT_TESTS)
def test_host_scripts_work_on_debian_testing(pattern: str, tmp_path: Path) -> None:
    assert_tests_pass(tmp_path, APPLICABLE, *sorted(map(str, ROOT.glob(pattern))))


@pytest.mark.xfail(
    reason="With Debian's rpm 6.1.0-1, `rpm -U a.rpm b.rpm` fails on corrupted file names",
    strict=True,
)
def test_rpm_packages_are_installed_on_debian_testing(tmp_path: Path) -> None:
    assert_tests_pass(tmp_path, "rpm", *RPM_TESTS)

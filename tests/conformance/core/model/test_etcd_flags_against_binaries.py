"""Checks the flag rules in `pawl.core.model.facts.etcd_flags` against real etcd binaries."""

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pawl.core.adapters.hosts import flagcheck
from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.cluster import EtcdMember
from pawl.core.model.version import Version
from pawl.core.rules import etcd
from support.binaries import binaries
from support.ports import free_ports

BEFORE, BOTH, AFTER = "3.5.33", "3.6.14", "3.7.0"
_DROPPED = re.compile(r"^  (--experimental-\S+).*\n.* Use '(--\S+)' instead", re.MULTILINE)
ONLY_NEW = "--experimental-warning-unary-request-duration"
"""etcd 3.5 has no equivalent of this flag."""


def value_for(flag: str) -> str:
    """Return a valid value for the flag's type."""
    bare = flag.removeprefix(etcd_flags.EXPERIMENTAL_PREFIX)
    if bare in etcd_flags.GATED or bare.startswith(("enable", "memory", "peer")):
        return "true"
    if bare.endswith(("duration", "interval", "time")):
        return "5s"
    return "1" if bare.endswith(("megabytes", "limit", "rate", "entries")) else "a"


@pytest.fixture(scope="module")
def etcd_binaries(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    directory = tmp_path_factory.mktemp("etcd")
    return {v: binaries("etcd", v, directory / v) / "etcd" for v in (BEFORE, BOTH)}


@pytest.fixture(scope="module")
def dropped(etcd_binaries: dict[str, Path]) -> dict[str, str]:
    """Map each flag that 3.7 removes to its replacement, according to the help text of 3.6."""
    result = subprocess.run(
        [etcd_binaries[BOTH], "--help"], capture_output=True, text=True, check=True
    )
    found = dict(_DROPPED.findall(result.stdout + result.stderr))
    assert len(found) > 20
    return found


def flag_errors(binary: Path, flags: tuple[str, ...]) -> tuple[str, ...]:
    stop_flags = flagcheck.probe_of("etcd", flags).stop_flags
    result = subprocess.run(
        [binary, *flags, *stop_flags], capture_output=True, text=True, check=False
    )
    return flagcheck.validation_errors(
        "etcd", flags, result.returncode, f"{result.stdout}\n{result.stderr}"
    )


@pytest.mark.conda
def test_flags_of_3_4_that_3_5_rejects_have_rules(
    etcd_binaries: dict[str, Path], tmp_path: Path
) -> None:
    def listed(binary: Path) -> set[str]:
        result = subprocess.run([binary, "--help"], capture_output=True, text=True, check=True)
        return set(re.findall(r"^  (--[\w-]+)", result.stdout + result.stderr, re.MULTILINE))

    old, new = binaries("etcd", "3.4.16", tmp_path) / "etcd", etcd_binaries[BEFORE]
    removed = (*(listed(old) - listed(new)), "--logger=capnslog")
    assert len(etcd.dropped_flags(removed, Version.parse(BEFORE))) == len(removed) > 1
    assert flag_errors(old, ("--logger=capnslog",)) == ()
    assert flag_errors(new, ("--logger=capnslog",))


def test_removed_flags_map_to_the_replacements_that_etcd_documents(dropped: dict[str, str]) -> None:
    known = {*etcd_flags.GATED, *etcd_flags.RENAMED}
    assert {flag.removeprefix(etcd_flags.EXPERIMENTAL_PREFIX) for flag in dropped} == known
    for flag, successor in dropped.items():
        assert etcd_flags.for_version(AFTER, (f"{flag}=true",)) == (
            successor if "=" in successor else f"{successor}=true",
        )


@pytest.mark.full
def test_each_release_accepts_its_translated_flags(
    etcd_binaries: dict[str, Path], dropped: dict[str, str], tmp_path: Path
) -> None:
    etcd_binaries = etcd_binaries | {AFTER: binaries("etcd", AFTER, tmp_path) / "etcd"}
    old = tuple(f"{flag}={value_for(flag)}" for flag in dropped)
    assert flag_errors(etcd_binaries[AFTER], old)
    new = etcd_flags.for_version(AFTER, old)
    assert not flag_errors(etcd_binaries[AFTER], new)
    assert not flag_errors(etcd_binaries[BOTH], new)
    assert not flag_errors(etcd_binaries[BOTH], old)
    again = etcd_flags.for_version(BEFORE, new)
    assert sorted(again) == sorted(old)
    assert not flag_errors(etcd_binaries[BEFORE], tuple(f for f in again if ONLY_NEW not in f))


class Member:
    """One of three etcd members on loopback. The `flags` of `runs` describe the cluster."""

    def __init__(self, binary: Path, at: Path, name: str, ports: tuple[int, int]) -> None:
        client, peer = (f"http://127.0.0.1:{port}" for port in ports)
        self.binary, self.client = binary, client
        self.data, self.fact = (
            at / name,
            EtcdMember(name=name, host=name, member_id="", client_url=client, peer_urls=(peer,)),
        )
        self.alone = (f"--initial-cluster={name}={peer}",)
        self.own = (
            f"--name={name}",
            f"--data-dir={self.data}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            "--unsafe-no-fsync",
        )

    @contextmanager
    def runs(self, flags: tuple[str, ...]) -> Iterator[subprocess.Popen[bytes]]:
        argv = [self.binary, *self.own, *flags]
        with subprocess.Popen(
            argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def keys(self) -> str:
        """Return this member's keys. Raise `CalledProcessError` if it has no quorum."""
        return self._etcdctl("get", "--prefix", "--keys-only", "").strip()

    def put(self, key: str) -> None:
        self._etcdctl("put", key, "")

    def _etcdctl(self, *words: str) -> str:
        argv = [self.binary.with_name("etcdctl"), "--endpoints", self.client]
        argv += ["--command-timeout=2s", *words]
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def wait_for_keys(member: Member, process: subprocess.Popen[bytes]) -> str | None:
    """Return the member's keys as soon as it responds, or None if its process has exited."""
    end = time.monotonic() + 30
    while process.poll() is None:
        try:
            return member.keys()
        except subprocess.CalledProcessError:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)
    return None


def test_member_without_data_does_not_bootstrap_a_new_cluster(
    etcd_binaries: dict[str, Path], tmp_path: Path
) -> None:
    """The member exits on the leader's first message, or it replicates the data if there has been a
    new election."""
    ports = free_ports(6)
    first, second, third = members = [
        Member(etcd_binaries[BOTH], tmp_path, f"m{n}", (ports[2 * n], ports[2 * n + 1]))
        for n in range(3)
    ]
    all_members = etcd_flags.with_all_members([m.fact for m in members], third.alone)
    bootstrap = all_members[:1]
    with first.runs(bootstrap), second.runs(bootstrap):
        with third.runs(bootstrap) as process:
            assert wait_for_keys(third, process) == ""
            first.put("k")
        with third.runs(all_members) as process:
            assert wait_for_keys(third, process) == "k"
        third.data.rename(tmp_path / "lost")
        with third.runs(third.alone) as process:
            assert wait_for_keys(third, process) == "", "the failure that pawl prevents"
        third.data.rename(tmp_path / "founded")
        with third.runs(all_members) as process:
            assert wait_for_keys(third, process) in (None, "k")

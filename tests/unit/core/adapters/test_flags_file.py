"""Flags files are parsed and written with the same rules that systemd uses."""

from __future__ import annotations

import pytest

from pawl.core.adapters.hosts.runtimes.flagsfile import parse, rewrite
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.flags import emulated_minor, with_emulation


@pytest.mark.parametrize(
    ("text", "flags"),
    [
        ("# by hand\nFLAGS=--a=b --c=d\n", ("--a=b", "--c=d")),
        ("FLAGS=--a b -v=2 --bare\n", ("--a=b", "--v=2", "--bare")),
        ("FLAGS='--a=b --c=d'\n", ("--a=b", "--c=d")),
        ("FLAGS=--a=b \\\n  --c=d\n", ("--a=b", "--c=d")),
        ("FLAGS=--old\nFLAGS=--new\n", ("--new",)),  # systemd.exec(5): later settings override
        ("FLAGS=--a='it\n", ("--a='it",)),
        ("#FLAGS=--a\nOTHER=--b\n", ()),
    ],
)
def test_file_is_read_as_systemd_reads_it(text: str, flags: tuple[str, ...]) -> None:
    assert parse(text, "FLAGS") == flags


def test_separate_value_argument_stays_with_its_flag() -> None:
    """Otherwise the old minor version would remain as a stray positional argument."""
    flags = parse("FLAGS=--a=b --emulated-version 1.36 --c=d\n", "FLAGS")
    assert emulated_minor(flags) == "1.36"
    assert rewrite("", "FLAGS", with_emulation(flags, "")) == "FLAGS=--a=b --c=d\n"


def test_rewrite_keeps_other_lines_and_sets_the_variable_once() -> None:
    text = "# by hand\nFLAGS=--old\nOTHER=1\nFLAGS=--older\n"
    assert rewrite(text, "FLAGS", ["--a=b"]) == "# by hand\nFLAGS=--a=b\nOTHER=1\n"
    assert rewrite("OTHER=1\n", "FLAGS", ["--a=b"]) == "OTHER=1\nFLAGS=--a=b\n"


@pytest.mark.parametrize("bad", ["--a=b c", "--a='x'", "--a=$HOME", "", "--a=b\n--c"])
def test_flag_that_cannot_round_trip_is_rejected(bad: str) -> None:
    with pytest.raises(StepFailed, match="flag"):
        rewrite("", "FLAGS", [bad])


ETCD = """\
# Environment file for etcd 3.6.10
ETCD_NAME=etcd1
ETCD_INITIAL_CLUSTER="etcd1=https://10.0.0.1:2380"
ETCD_CIPHER_SUITES=
ETCDCTL_CACERT=/etc/ssl/etcd/ssl/ca.pem
"""


def test_each_flag_can_have_its_own_variable() -> None:
    flags = parse(ETCD, "ETCD_")
    assert flags == ("--name=etcd1", "--initial-cluster=etcd1=https://10.0.0.1:2380")
    assert rewrite(ETCD, "ETCD_", ["--name=a", "--pre-vote"]) == (
        "# Environment file for etcd 3.6.10\nETCD_NAME=a\n"
        "ETCDCTL_CACERT=/etc/ssl/etcd/ssl/ca.pem\nETCD_PRE_VOTE=true\n"
    )
    assert parse(rewrite("", "ETCD_", flags), "ETCD_") == flags

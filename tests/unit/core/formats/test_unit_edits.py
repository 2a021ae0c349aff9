"""The flags of a unit are parsed and written with the same rules that systemd uses."""

import pytest

from pawl.core.formats.host_config.unit_edits import with_flags
from pawl.core.formats.host_config.units import Unit
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.flags import emulated_minor, with_emulation


def unit(environment: str, service: str = "ExecStart=/bin/etcd $FLAGS") -> Unit:
    created = Unit("etcd", {"H": "host", "%": "%"})
    created.fragment(f"[Service]\n{service}\nRestart=always\n", "/unit")
    created.environment(environment, "/env")
    return created


def edited(before: Unit, *flags: str) -> Unit:
    for path, text in with_flags(before, flags).items():
        before = before.with_file(path, text)
    return before


@pytest.mark.parametrize(
    ("text", "flags"),
    [
        ("# by hand\nFLAGS=--a=b --c=d\n", ("--a=b", "--c=d")),
        ("FLAGS=--a b -v=2 --bare\n", ("--a=b", "--v=2", "--bare")),
        ("FLAGS='--a=b --c=d'\n", ("--a=b", "--c=d")),
        ("FLAGS=--a=b \\\n  --c=d\n", ("--a=b", "--c=d")),
        ("FLAGS=--old\nFLAGS=--new\n", ("--new",)),  # systemd.exec(5): later settings override
        ("FLAGS=--a='it\n", ("--a=it",)),
        ("#FLAGS=--a\nOTHER=--b\n", ()),
    ],
)
def test_file_is_read_as_systemd_reads_it(text: str, flags: tuple[str, ...]) -> None:
    assert unit(text).managed_flags() == flags


def test_separate_value_argument_stays_with_its_flag() -> None:
    """Otherwise the old minor version would remain as a stray positional argument."""
    before = unit("FLAGS=--a=b --emulated-version 1.36 --c=d\n")
    flags = before.managed_flags()
    assert emulated_minor(flags) == "1.36"
    assert with_flags(before, with_emulation(flags, "")) == {"/env": "FLAGS=--a=b --c=d\n"}


def test_only_the_effective_assignment_is_edited() -> None:
    text = "# by hand\nFLAGS=--old\nOTHER=1\nFLAGS=--new\n"
    assert with_flags(unit(text), ["--a=b"]) == {"/env": text.replace("--new", "--a=b")}


@pytest.mark.parametrize("bad", ["--a=b c", "--a='x'", "--a=$HOME", "--a=%H", "", "--a=b\n--c"])
def test_flag_that_cannot_round_trip_is_rejected(bad: str) -> None:
    with pytest.raises(StepFailed, match="flag"):
        with_flags(unit(""), [bad])


ETCD = """\
# Environment file for etcd 3.6.10
ETCD_NAME=etcd1
ETCD_INITIAL_CLUSTER="etcd1=https://10.0.0.1:2380"
ETCD_CIPHER_SUITES=
ETCDCTL_CACERT=/etc/ssl/etcd/ssl/ca.pem
"""


def test_each_flag_can_have_its_own_variable() -> None:
    flags = unit(ETCD).managed_flags()
    assert flags == ("--name=etcd1", "--initial-cluster=etcd1=https://10.0.0.1:2380")
    assert with_flags(unit(ETCD), ["--name=a"])["/env"] == (
        "# Environment file for etcd 3.6.10\nETCD_NAME=a\nETCD_CIPHER_SUITES=\n"
        "ETCDCTL_CACERT=/etc/ssl/etcd/ssl/ca.pem\n"
    )
    assert "\nETCD_PRE_VOTE=true\n" in with_flags(unit(ETCD), [*flags, "--pre-vote"])["/env"]


STYLES = {
    "continuation lines": ("", "ExecStart=/bin/etcd \\\n  --a 1 \\\n  --b='x y' \\\n  -c=host"),
    "comments": ("", 'ExecStart=/bin/etcd --a=1 \\\n# --x \\\n "--b=x y" \\\n; no\n --c=%H'),
    "trailing backslash": ("", "ExecStart=-/bin/etcd --a=1 --b=x\\sy --c=host \\\n"),
    "CRLF": ("", "ExecStart=/bin/etcd --a=1 \\\r\n --b='x y' --c=host\r"),
    "prefix command": ("", "ExecStart=/bin/ionice -c 2 /bin/etcd --a=1 --b 'x y' --c=host"),
    "values": ('B="x y"\n', "Environment=A=1\nExecStart=/bin/etcd --a $A --b=${B} --c=%H"),
    "nested quotes": (
        'F="--a=1 \\\n --b=\\"x y\\" \\\n--c=host \\\n "\n',
        "ExecStart=/bin/etcd $F",
    ),
    "inline": ("", "Environment=\"F=--a=1 \\\n --b='x y' --c=%H\" G=1\nExecStart=/bin/etcd $F"),
    "two variables": ("F=--a=1\nG=--b='x y' --c=host", "ExecStart=/bin/etcd $F $G $UNSET"),
    "overridden variable": (
        "ETCD_C=host\n",
        "Environment=ETCD_A=1 'ETCD_B=x y'\nEnvironment=ETCD_C=old\nExecStart=/bin/etcd",
    ),
}


@pytest.mark.parametrize("style", STYLES)
def test_adding_and_removing_a_flag_restores_every_file(style: str) -> None:
    before, flags = unit(*STYLES[style]), ("--a=1", "--b=x y", "--c=host")
    assert before.managed_flags() == flags
    added = edited(before, *flags, "--new=1")
    assert added.managed_flags() == (*flags, "--new=1")
    assert edited(added, *flags).files == before.files


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("new", [(), ("--renamed=1",)])
def test_any_flag_can_be_replaced_or_deleted(style: str, new: tuple[str, ...]) -> None:
    before = unit(*STYLES[style])
    for old in before.managed_flags():
        wanted = {*before.managed_flags(), *new} - {old}
        after = edited(before, *wanted)
        assert set(after.managed_flags()) == wanted
        assert after.directives["Restart"] == ["always"]


def test_new_flag_is_not_added_to_a_variable_that_other_units_may_share() -> None:
    before = unit("LOG=--v=2\n", "ExecStart=/bin/etcd $LOG $OWN")
    assert list(with_flags(before, ["--v=2", "--a=1"])) == ["/unit"]


@pytest.mark.parametrize("command", ["/bin/run-etcd --a=1", "/bin/sh -c 'exec /bin/etcd --a=1'"])
def test_flags_of_a_script_are_read_but_not_edited(command: str) -> None:
    wrapped = unit("", f"ExecStart={command}")
    assert (wrapped.managed_flags(), wrapped.is_editable) == (("--a=1",), False)
    with pytest.raises(StepFailed, match="directly"):
        with_flags(wrapped, ["--a=2"])

"""Editing and comparing command-line flags."""

import pytest

from pawl.core.model.facts import flags


def test_emulation_flag_is_set_in_place_and_removed() -> None:
    start = ("--a=b", "--emulated-version=1.35", "--c=d")
    assert flags.with_emulation(start, "1.36") == ("--a=b", "--emulated-version=1.36", "--c=d")
    assert flags.with_emulation(start, "") == ("--a=b", "--c=d")
    assert flags.with_emulation(("--a=b",), "1.36") == ("--a=b", "--emulated-version=1.36")


@pytest.mark.parametrize(
    ("value", "minor"),
    [("1.36", "1.36"), ("kube=1.36", "1.36"), ("wardle=1.2,kube=1.36", "1.36"), ("wardle=1.2", "")],
)
def test_emulated_minor_is_read_from_the_kube_component(value: str, minor: str) -> None:
    assert flags.emulated_minor((f"--emulated-version={value}",)) == minor


@pytest.mark.parametrize(
    ("before", "minor", "after"),
    [
        (["wardle=1.2"], "1.36", ["wardle=1.2,kube=1.36"]),
        (["wardle=1.2,kube=1.36"], "", ["wardle=1.2"]),
        (["1.36", "wardle=1.2"], "", ["wardle=1.2"]),
        (["kube=1.36", "wardle=1.2"], "1.36", ["kube=1.36", "wardle=1.2"]),
    ],
)
def test_emulation_keeps_other_components(before: list[str], minor: str, after: list[str]) -> None:
    changed = flags.with_emulation([f"--emulated-version={value}" for value in before], minor)
    assert changed == tuple(f"--emulated-version={value}" for value in after)


def test_repeated_list_flags_add_up_and_other_flags_override() -> None:
    given = ("--etcd-servers=a", "--v=2", "--etcd-servers=b", "--v=4")
    assert (flags.value_of(given, "--etcd-servers"), flags.value_of(given, "--v")) == ("a,b", "4")


def test_equality_ignores_order_and_spelling() -> None:
    assert flags.are_equivalent(("--a", "b", "--c=d"), ("--c=d", "-a=b"))
    assert not flags.are_equivalent(("--a=b",), ("--a=c",))


def test_flag_with_one_dash_does_not_override_a_flag_that_is_set() -> None:
    assert flags.with_defaults(("--v=2",), ("-v=9",)) == ("--v=2",)

"""A shell reads each value of a suggested command as one word."""

import subprocess

import pytest

from pawl.core.model.commands import command, suggestion


def words_of(line):
    printed = subprocess.check_output(["sh", "-c", f"printf '%s\\0' {line}"], text=True)
    return printed.split("\0")[:-1]


@pytest.mark.parametrize("value", ["my keys/id", "it's", "$(id)", "a;b", "*", "é\n", "", 'a"b'])
def test_shell_receives_each_value_unchanged(value):
    assert words_of(command(t"chmod 600 {value} {[value, 1]}")) == [
        *("chmod", "600", value, value, "1")
    ]
    _, line, rest = suggestion(t"Run `mv {value} {value}.old` for {value}.").split("`")
    assert words_of(line) == ["mv", value, f"{value}.old"]
    assert rest == f" for {value}."


def test_raw_value_keeps_its_shell_syntax():
    first = command(t"ls {'a b'}")
    assert command(t"{first:raw} && ls {'c d'}") == "ls 'a b' && ls 'c d'"


def test_backtick_in_a_value_does_not_end_the_quoting():
    error, path = "bad `", "a b"
    assert suggestion(t"{error!r}: run `rm {path}`") == "'bad `': run `rm 'a b'`"

"""The demo's choice of Kubernetes releases."""

import pytest

from lab.demo_releases import Choice, choose
from pawl.core.model.errors import Refused
from pawl.core.model.version import Version

CONDA_FORGE = ("1.24.3", "1.25.3", "1.32.3", "1.33.2", "1.33.4", "1.34.1", "1.34.3")


def chosen(source: str = "", target: str = "", *, prebuilt: tuple[str, ...] = ()) -> Choice:
    return choose(source, target, lambda: map(Version.parse, prebuilt))


@pytest.mark.parametrize(
    ("prebuilt", "pair"),
    [
        (CONDA_FORGE, ("1.33.4", "1.34.3")),
        ((*CONDA_FORGE, "1.37.0"), ("1.33.4", "1.34.3")),
        ((*CONDA_FORGE, "1.36.0", "1.36.5", "1.37.0"), ("1.36.0", "1.37.0")),
        (("1.36.5", "1.36.2", "1.37.1", "1.99.0", "1.100.0"), ("1.36.5", "1.37.1")),
    ],
)
def test_default_is_the_newest_adjacent_prebuilt_pair(
    prebuilt: tuple[str, ...], pair: tuple[str, str]
) -> None:
    choice = chosen(prebuilt=prebuilt)
    assert choice[:2] == pair
    assert "needs no Kubernetes build" in choice.reason


def test_without_a_prebuilt_pair_the_demo_announces_a_build() -> None:
    choice = chosen(prebuilt=("1.34.3",))
    assert choice[:2] == ("1.37.0", "1.38.0")
    assert "builds Kubernetes from source" in choice.reason


@pytest.mark.parametrize(("source", "target"), [("1.36", "1.37"), ("1.36", ""), ("", "1.37.0")])
def test_requested_versions_take_precedence(source: str, target: str) -> None:
    assert chosen(source, target, prebuilt=CONDA_FORGE)[:2] == ("1.36.0", "1.37.0")


def test_target_must_be_newer_than_source() -> None:
    with pytest.raises(Refused, match="must be newer"):
        chosen("1.37", "1.36")

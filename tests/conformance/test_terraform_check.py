"""`pawl terraform check` with the real core: what is unsafe, and the lines that fix it."""

from __future__ import annotations

import anyio
import pytest

from pawl.app.terraform_check import check
from pawl.infra.terraform.advice import Advice
from support.terraform_module import Rig

IGNORED = "  lifecycle { ignore_changes = [input] }\n"


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Rig:
    rig = Rig(tmp_path_factory.mktemp("module"))
    rig.create_members("3.5.33")
    return rig


def asked(rig: Rig) -> tuple[Advice, ...]:
    return anyio.run(check, rig.terraform())


def test_a_safe_module_needs_nothing_and_stays_as_it_is(rig: Rig) -> None:
    assert asked(rig) == ()
    assert rig.done() == []
    assert not list(rig.place.glob("kept/pawl-plan-*"))


@pytest.mark.parametrize(
    ("old", "new", "what", "line", "refuses"),
    [
        (IGNORED, "", "modify every instance", "  ignore_changes = [input]", True),
        ("lifecycle { prevent_destroy = true }", "", "is not protected", "prevent_destroy", False),
        ('try(var.image[each.key].epoch, "0")', '"0"', "not pass pawl's epoch", "epoch", False),
        ('variable "image"', 'variable "other"', "has no variable `image`", "variable", True),
    ],
)
def test_what_is_unsafe_is_told_with_the_lines_that_mend_it(
    rig: Rig, old: str, new: str, what: str, line: str, refuses: bool
) -> None:
    main = rig.module / "main.tf"
    whole = main.read_text()
    assert old in whole
    text = whole.replace(old, new)
    if "variable" in old:
        text = text.replace("var.image", "var.other")
    main.write_text(text)
    try:
        found = asked(rig)
    finally:
        main.write_text(whole)
    told = [a for a in found if what in a.what]
    assert told, found
    assert any(line in text for text in told[0].lines)
    assert told[0].refuses is refuses
    assert rig.done() == []

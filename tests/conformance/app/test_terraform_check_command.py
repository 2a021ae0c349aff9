"""`pawl terraform check` with the real core reports unsafe modules and suggests fixes."""

from __future__ import annotations

import anyio
import pytest

from pawl.app.terraform_check import check
from pawl.infra.terraform.advice import Advice
from support.terraform_module import TerraformEnvironment

IGNORED = "  lifecycle { ignore_changes = [input] }\n"


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> TerraformEnvironment:
    rig = TerraformEnvironment(tmp_path_factory.mktemp("module"))
    rig.create_members("3.5.33")
    return rig


def run_check(rig: TerraformEnvironment) -> tuple[Advice, ...]:
    return anyio.run(check, rig.terraform())


def test_safe_module_has_no_findings_and_is_not_changed(rig: TerraformEnvironment) -> None:
    assert run_check(rig) == ()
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
def test_unsafe_module_is_reported_with_a_suggested_fix(
    rig: TerraformEnvironment, old: str, new: str, what: str, line: str, refuses: bool
) -> None:
    main = rig.module / "main.tf"
    original = main.read_text()
    assert old in original
    text = original.replace(old, new)
    if "variable" in old:
        text = text.replace("var.image", "var.other")
    main.write_text(text)
    try:
        found = run_check(rig)
    finally:
        main.write_text(original)
    matching = [a for a in found if what in a.description]
    assert matching, found
    assert any(line in text for text in matching[0].snippet)
    assert matching[0].is_blocking is refuses
    assert rig.done() == []

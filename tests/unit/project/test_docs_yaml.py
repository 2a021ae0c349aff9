"""The YAML examples in the documentation use only settings that exist, with valid values."""

import re
import textwrap
from pathlib import Path

import msgspec
import pytest

from pawl.check import ownership
from pawl.check.inventory import compat
from pawl.check.scan.rules import RULES
from pawl.core.adapters.config import structure
from pawl.core.adapters.yaml_file import read
from pawl.core.model.findings import Code
from pawl.core.model.settings.config import Config
from pawl.core.model.waivers import decode as decode_waivers
from pawl.core.release_data.add_on_matrix import Addon
from pawl.core.verify.analysis.pack import Pack
from support.paths import ROOT

EXAMPLES = {
    f"{page.relative_to(ROOT)}:{number}": textwrap.dedent(block)
    for page in sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])
    for number, block in enumerate(re.findall(r"(?s)```yaml\n(.*?)```", page.read_text()), 1)
}
OTHER_FORMATS = {"apiVersion", "scrape_configs", "jobs", "apis", "releases"}
"""Top-level keys of Kubernetes objects, Prometheus, CI workflows and release data corrections."""


def example_problems(text: str, directory: Path) -> list[str]:
    """Validate an example, which may be an excerpt. The default format is pawl.yaml."""
    path = directory / "example.yaml"
    path.write_text(text)
    data = read(path)
    if isinstance(data, list):
        compat.merged(read(path, tuple[Addon, ...]), "example")
    elif "waivers" in data:
        decode_waivers(data, "example", set(Code), RULES)
    elif data.keys() & OTHER_FORMATS:
        pass
    elif "rules" in data:
        ownership.decode(data, "example")
    else:
        struct: type[msgspec.Struct] = Config
        if "pack" in data:
            struct = Pack
        return [
            p for p in structure.problems_of(read(path, struct), struct) if ": is missing;" not in p
        ]
    return []


def test_examples_are_found() -> None:
    assert len(EXAMPLES) > 20


@pytest.mark.parametrize("name", EXAMPLES)
def test_yaml_example_is_valid(name: str, tmp_path: Path) -> None:
    assert example_problems(EXAMPLES[name], tmp_path) == []


@pytest.mark.parametrize(
    "text",
    ["polcy: {}", "policy: {gates: {}}", "policy: {soak: {node: soon}}"],
)
def test_unknown_setting_or_invalid_value_is_reported(text: str, tmp_path: Path) -> None:
    assert len(example_problems(text, tmp_path)) == 1

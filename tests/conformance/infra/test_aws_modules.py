"""Validates the modules in deploy/aws with the real Terraform core and the AWS provider schema.

fixtures/aws_schema.json contains the schema and names its source. Attributes are marked r(equired),
o(ptional) or c(omputed), with a type unless they are strings. Blocks have a nesting mode.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from support.fake_aws_provider import METHODS, message, serve
from support.paths import ROOT
from support.terraform_plans import TerraformCore

TYPES = msgspec.json.decode((ROOT / "tests/fixtures/aws_schema.json").read_bytes())["types"]
NESTING = {"single": 1, "list": 2, "set": 3, "map": 4}
MODULES = ("control-plane", "etcd", "workers")


def block(parts: dict[str, Any]) -> bytes:
    """Return a Schema.Block of Terraform's plugin protocol 5."""
    result = b""
    for name, part in parts.items():
        if isinstance(part, dict):
            inner = (1, name), (2, block(part["block"])), (3, NESTING[part["nesting"]])
            result += message((3, message(*inner)))
        else:
            flags, kind = part if isinstance(part, list) else (part, "string")
            flag_fields = [(n, True) for n, flag in ((4, "r"), (5, "o"), (6, "c")) if flag in flags]
            result += message((2, message((1, name), (2, msgspec.json.encode(kind)), *flag_fields)))
    return result


def schema(_: dict[int, Any]) -> bytes:
    def of(parts: dict[str, Any]) -> bytes:
        return message((2, block(parts)))

    kinds = ((2, message((1, name), (2, of(parts)))) for name, parts in TYPES.items())
    return message((1, of({"region": "o"})), *kinds)


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    running, address = serve({**METHODS, "GetSchema": schema})
    yield address
    running.stop(None)


def core(module: str, directory: Path, provider: str) -> TerraformCore:
    shutil.copytree(ROOT / "deploy/aws", directory / "aws")
    result = TerraformCore(directory / "aws" / module, provider)
    result.run("init", "-input=false")
    return result


@pytest.mark.parametrize("module", MODULES)
def test_module_is_valid(module: str, tmp_path: Path, provider: str) -> None:
    assert "Success" in core(module, tmp_path, provider).run("validate")


def test_unknown_aws_attribute_fails_validation(tmp_path: Path, provider: str) -> None:
    terraform = core("workers", tmp_path, provider)
    main = terraform.directory / "main.tf"
    main.write_text(main.read_text().replace("health_check_type ", "health_check_kind "))
    assert "health_check_kind" in terraform.run("validate", may_fail=True)


def test_every_module_is_validated() -> None:
    assert {p.parent.name for p in (ROOT / "deploy/aws").glob("*/*.tf")} == set(MODULES)

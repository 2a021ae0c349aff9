"""Parse the output of `terraform state pull`, which is much faster than a plan."""

import json
from typing import Any

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan


class _Instance(msgspec.Struct):
    attributes: dict[str, Any] = {}
    index_key: str | int | None = None
    deposed: str = ""


class _Resource(msgspec.Struct):
    mode: str
    type: str
    name: str
    instances: tuple[_Instance, ...] = ()
    module: str = ""

    def address(self, key: str | int | None) -> str:
        index = "" if key is None else f"[{json.dumps(key, ensure_ascii=False)}]"
        return f"{self.module}.{self.type}.{self.name}{index}".lstrip(".")


class _State(msgspec.Struct):
    resources: tuple[_Resource, ...] = ()


def parse_state(text: str) -> TerraformPlan:
    """Return a state of format 4 as a plan without changes. Any other text has no resources."""
    try:
        state = decode_json(text, _State)
    except msgspec.DecodeError:
        state = _State()
    resources = (
        Resource(
            address=r.address(i.index_key),
            type=r.type,
            name=r.name,
            deposed=i.deposed,
            change=Change(actions=("no-op",), before=i.attributes, after=i.attributes),
        )
        for r in state.resources
        if r.mode == "managed"
        for i in r.instances
    )
    return TerraformPlan(format_version="1.0", resource_changes=tuple(resources))

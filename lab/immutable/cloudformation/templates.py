"""Parses a CloudFormation template, and evaluates its intrinsic functions."""

import re
from base64 import b64encode
from collections.abc import Callable
from typing import Any

import yaml

Lookup = Callable[[str], Any]
"""Returns the value of "Parameter", "Resource" or "Resource.Attribute"."""


class _Loader(yaml.SafeLoader):
    """Also reads the short forms of functions, such as `!Ref X`."""


def _short_form(loader: _Loader, name: str, node: Any) -> dict[str, Any]:
    is_list = isinstance(node, yaml.SequenceNode)
    argument = loader.construct_sequence(node, True) if is_list else loader.construct_scalar(node)
    return {name if name == "Ref" else f"Fn::{name}": argument}


_Loader.add_multi_constructor("!", _short_form)


def parse(body: str) -> dict[str, Any]:
    return dict(yaml.load(body, _Loader))


def evaluate(value: Any, template: dict[str, Any], lookup: Lookup) -> Any:
    """Return a part of a template with its functions replaced by their results."""
    if isinstance(value, list):
        return [evaluate(item, template, lookup) for item in value]
    if not isinstance(value, dict):
        return value
    evaluated = {key: evaluate(item, template, lookup) for key, item in value.items()}
    match list(evaluated.items()):
        case [("Ref" | "Fn::GetAtt", name)]:
            return lookup(name if isinstance(name, str) else ".".join(name))
        case [("Fn::Sub", str(text))]:
            return re.sub(r"\$\{([\w:.]+)\}", lambda found: str(lookup(found[1])), text)
        case [("Fn::Join", [separator, parts])]:
            return separator.join(parts)
        case [("Fn::Base64", text)]:
            return b64encode(text.encode()).decode()
        case [("Fn::FindInMap", [name, outer, inner])]:
            return template["Mappings"][name][outer][inner]
        case [(function, _)] if function.startswith("Fn::"):
            raise NotImplementedError(f"The lab's CloudFormation lacks {function}.")
    return {key: item for key, item in evaluated.items() if item is not None}


def references(value: Any, template: dict[str, Any]) -> set[str]:
    """Return every name that the evaluation of a part of a template looks up."""
    names: set[str] = set()

    def record(name: str) -> str:
        names.add(name)
        return ""

    evaluate(value, template, record)
    return names


def creation_order(template: dict[str, Any]) -> list[str]:
    """Return the logical IDs, each after those that it depends on."""
    resources, order = template["Resources"], list[str]()

    def add(name: str) -> None:
        if name in resources and name not in order:
            explicit = resources[name].get("DependsOn", [])
            needed = references(resources[name].get("Properties", {}), template)
            for other in sorted(
                needed.union([explicit] if isinstance(explicit, str) else explicit)
            ):
                add(other.partition(".")[0])
            order.append(name)

    for name in resources:
        add(name)
    return order


def transform(template: dict[str, Any], parameters: dict[str, str]) -> dict[str, Any]:
    """Return the processed template.

    After `AWS::LanguageExtensions`, the previous template ignores new parameter values (User Guide,
    "AWS::LanguageExtensions transform", Remarks). This reproduces that by inserting the values.
    """

    def insert(value: Any) -> Any:
        if isinstance(value, list):
            return [insert(item) for item in value]
        if not isinstance(value, dict):
            return value
        if value.keys() == {"Ref"} and value["Ref"] in parameters:
            return parameters[value["Ref"]]
        return {key: insert(item) for key, item in value.items() if key != "Transform"}

    return dict(insert(template)) if "Transform" in template else template

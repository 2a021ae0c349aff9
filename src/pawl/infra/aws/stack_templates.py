"""Read a CloudFormation template, and predict the sizes that a stack update gives a group.

When CloudFormation updates an Auto Scaling group, it applies the template's sizes, whatever the
live ones are. Without `DesiredCapacity`, it keeps the live size (aws/aws-cdk#5507).
`IgnoreUnmodifiedGroupSizeProperties` is documented only for groups with a scheduled action, so
pawl does not rely on it.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import yaml

SIZE_PROPERTIES = ("MinSize", "MaxSize", "DesiredCapacity")
_NO_VALUE = {"Ref": "AWS::NoValue"}


class Sizes(NamedTuple):
    """A group's sizes, in the order of `SIZE_PROPERTIES`."""

    minimum: int
    maximum: int
    desired: int


class _Loader(yaml.BaseLoader):
    """Reads every scalar as a string, and `!Ref X` as `{"Ref": "X"}`."""


def _function(loader: _Loader, name: str, node: Any) -> dict[str, Any]:
    argument: object
    if isinstance(node, yaml.SequenceNode):
        argument = loader.construct_sequence(node, deep=True)
    elif isinstance(node, yaml.MappingNode):
        argument = loader.construct_mapping(node, deep=True)
    else:
        argument = loader.construct_scalar(node)
    return {name if name == "Ref" else f"Fn::{name}": argument}


_Loader.add_multi_constructor("!", _function)


def parse(body: object) -> Mapping[str, Any] | None:
    """Return the `TemplateBody` of a response as data, or None if it cannot be parsed."""
    if isinstance(body, str):  # boto3 has already decoded a JSON template.
        try:
            body = yaml.load(body, _Loader)
        except yaml.YAMLError:
            return None
    return body if isinstance(body, Mapping) else None


def resource(template: Mapping[str, Any], logical_id: str) -> Mapping[str, Any]:
    """Return a resource's definition, which is empty if the template has none."""
    return _section(_section(template, "Resources"), logical_id)


def properties(template: Mapping[str, Any], logical_id: str) -> Mapping[str, Any]:
    return _section(resource(template, logical_id), "Properties")


def size_parameters(declared: Mapping[str, Any]) -> dict[str, str]:
    """Return the name of the parameter that each size property of a group refers to."""
    found = {}
    for name in SIZE_PROPERTIES:
        value = declared.get(name)
        if isinstance(value, Mapping) and value != _NO_VALUE and isinstance(value.get("Ref"), str):
            found[name] = value["Ref"]
    return found


def size_after_update(
    declared: Mapping[str, Any], parameters: Mapping[str, str], desired: int
) -> int | None:
    """Return the desired size that a group with these properties has after an update, or None if
    only CloudFormation can evaluate it. `desired` is the live size."""
    references, numbers = size_parameters(declared), {}
    for name in SIZE_PROPERTIES:
        value = parameters.get(references[name]) if name in references else declared.get(name)
        if str(value).isdecimal():
            numbers[name] = int(str(value))
        elif name == "DesiredCapacity" and declared.get(name, _NO_VALUE) != _NO_VALUE:
            return None
    if "DesiredCapacity" in numbers:
        return numbers["DesiredCapacity"]
    if len(numbers) < 2:
        return None
    # New limits move the size into their range (UpdateAutoScalingGroup, API Reference).
    return min(max(desired, numbers["MinSize"]), numbers["MaxSize"])


def parameters_that_keep_size(
    declared: Mapping[str, Any], parameters: Mapping[str, str], live: Sizes
) -> dict[str, str]:
    """Return new values for the size parameters that would otherwise resize the group."""
    references, values = size_parameters(declared), {}
    for name, parameter in references.items():
        if not parameters.get(parameter, "").isdecimal():
            continue
        current = int(parameters[parameter])
        resizes = {
            "MinSize": current > live.desired,
            "MaxSize": current < live.desired,
            "DesiredCapacity": current != live.desired,
        }
        if resizes[name]:
            # Only the desired size is a valid value for several properties at once.
            is_shared = list(references.values()).count(parameter) > 1
            size = live.desired if is_shared else live[SIZE_PROPERTIES.index(name)]
            values[parameter] = str(size)
    return values


def referenced_names(value: object) -> set[str]:
    """Return the parameters and resources that a part of a template refers to."""
    names: set[str] = set()
    if isinstance(value, list):
        for item in value:
            names |= referenced_names(item)
    elif isinstance(value, Mapping):
        for key, argument in value.items():
            first = argument[0] if isinstance(argument, list) and argument else argument
            if key in ("Ref", "Fn::GetAtt") and isinstance(first, str):
                names.add(first.partition(".")[0])
            elif key == "Fn::Sub" and isinstance(first, str):
                for variable in first.split("${")[1:]:
                    names.add(variable.partition("}")[0].partition(".")[0])
            names |= referenced_names(argument)
    return names


def _section(parent: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = parent.get(key)
    return value if isinstance(value, Mapping) else {}

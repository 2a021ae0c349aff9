"""A stack: what an update would change, and the update itself.

The form of a change follows the User Guide, "Example change sets", and `ResourceChangeDetail` in
the API Reference.
"""

import json
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from lab.immutable.cloudformation import templates
from lab.immutable.cloudformation.resources import (
    GROUP,
    LAUNCH_CONFIGURATION,
    LAUNCH_TEMPLATE,
    Properties,
    Resource,
    Resources,
)

UNKNOWN = "{{changeSet:KNOWN_AFTER_APPLY}}"
_RECREATION = {
    GROUP: {
        "AutoScalingGroupName": "Always",
        "LaunchConfigurationName": "Conditionally",
        "LaunchTemplate": "Conditionally",
        "MixedInstancesPolicy": "Conditionally",
    },
    LAUNCH_TEMPLATE: {"LaunchTemplateName": "Always"},
    LAUNCH_CONFIGURATION: {"ImageId": "Always", "UserData": "Always"},
    "AWS::EC2::Instance": {"ImageId": "Always", "UserData": "Conditionally"},
    "AWS::AutoScaling::ScalingPolicy": {"AutoScalingGroupName": "Always"},
}
"""`createOnlyProperties` and `conditionalCreateOnlyProperties` of the resource provider schemas."""


@dataclass
class Inputs:
    """The template and the parameters of a stack or a change set.

    Attributes:
        body: The text of the original template.
        template: The processed template.
        resolved: The values of the Systems Manager parameters.
    """

    body: str
    template: dict[str, Any]
    parameters: dict[str, str]
    resolved: dict[str, str]

    @property
    def values(self) -> dict[str, str]:
        return self.parameters | self.resolved


@dataclass
class Stack:
    name: str
    id: str
    inputs: Inputs
    status: str = "CREATE_IN_PROGRESS"
    reason: str = ""
    parent: str | None = None
    updated: float | None = None
    resources: dict[str, Resource] = field(default_factory=dict)

    def lookup(self, inputs: Inputs, name: str) -> Any:
        values = {"AWS::StackName": self.name, "AWS::NoValue": None, **inputs.values}
        if name in values:
            return values[name]
        logical_id, _, attribute = name.partition(".")
        resource = self.resources[logical_id]
        return resource.attributes[attribute] if attribute else resource.id

    def evaluate(self, inputs: Inputs, value: Any) -> Any:
        return templates.evaluate(value, inputs.template, partial(self.lookup, inputs))

    def changes(self, new: Inputs) -> list[dict[str, Any]]:
        """Return the `ResourceChange` of each resource that an update may change."""
        found: dict[str, dict[str, Any]] = {}
        for name in templates.creation_order(new.template):
            definition, resource = new.template["Resources"][name], self.resources[name]
            details = self._details(new, name, found)
            if details:
                found[name] = {
                    "Action": "Modify",
                    "LogicalResourceId": name,
                    "PhysicalResourceId": resource.id,
                    "ResourceType": resource.kind,
                    "Replacement": _replacement(details),
                    "Details": details,
                    "AfterContext": self._context(new, definition.get("Properties", {}), found),
                }
        return list(found.values())

    def apply(self, new: Inputs, account: Resources) -> None:
        """Create or update each resource whose evaluated properties have changed."""
        replaced = []
        for name in templates.creation_order(new.template):
            definition, old = new.template["Resources"][name], self.resources.get(name)
            given = self.evaluate(new, definition.get("Properties", {}))
            if old is None or _needs_replacement(old, given):
                self.resources[name] = account.create(self.name, name, definition["Type"], given)
                replaced += [old] if old else []
            elif given != old.properties:
                account.update(old, given)
        for resource in reversed(replaced):
            account.delete(resource)
        self.inputs = new

    def _details(self, new: Inputs, name: str, earlier: dict[str, Any]) -> list[dict[str, Any]]:
        kind, details = self.resources[name].kind, []
        before, after = _parts(self.inputs, name), _parts(new, name)
        for (attribute, key), value in after.items():
            causes: list[tuple[str, str, str | None]] = []
            if value != before.get((attribute, key)):
                causes.append(("Static", "DirectModification", None))
            for entity in sorted(templates.references(value, new.template)):
                other = earlier.get(entity.partition(".")[0])
                if new.values.get(entity) != self.inputs.values.get(entity):
                    # A changed parameter always results in these two details.
                    causes.append(("Dynamic", "DirectModification", None))
                    causes.append(("Static", "ParameterReference", entity))
                elif other and "." in entity:
                    causes.append(("Dynamic", "ResourceAttribute", entity))
                elif other and other["Replacement"] != "False":
                    evaluation = "Static" if other["Replacement"] == "True" else "Dynamic"
                    causes.append((evaluation, "ResourceReference", entity))
            recreation = _RECREATION.get(kind, {}).get(key or "", "Never")
            target = {"Attribute": attribute, "Name": key, "RequiresRecreation": recreation}
            for cause in causes:
                fields = zip(("Evaluation", "ChangeSource", "CausingEntity"), cause, strict=True)
                details.append({"Target": target, **dict(fields)})
        if kind == "AWS::CloudFormation::Stack" and not details:  # Its template may have changed.
            target = {"Attribute": "Properties", "RequiresRecreation": "Never"}
            details.append({"Target": target, "Evaluation": "Dynamic", "ChangeSource": "Automatic"})
        return details

    def _context(self, new: Inputs, given: Properties, earlier: dict[str, Any]) -> str:
        def lookup(name: str) -> Any:
            return UNKNOWN if name.partition(".")[0] in earlier else self.lookup(new, name)

        return json.dumps({"Properties": templates.evaluate(given, new.template, lookup)})


def _parts(inputs: Inputs, name: str) -> dict[tuple[str, str | None], Any]:
    """Return a resource's properties and metadata, by the `Attribute` and `Name` of a target."""
    definition = inputs.template["Resources"][name]
    properties = definition.get("Properties", {})
    parts = {("Properties", key): value for key, value in properties.items()}
    return {**parts, ("Metadata", None): definition.get("Metadata")}


def _replacement(details: list[dict[str, Any]]) -> str:
    needs = {(d["Target"]["RequiresRecreation"], d["Evaluation"]) for d in details}
    if ("Always", "Static") in needs:
        return "True"
    return "False" if {recreation for recreation, _ in needs} == {"Never"} else "Conditional"


def _needs_replacement(resource: Resource, given: Properties) -> bool:
    fixed = (key for key, need in _RECREATION.get(resource.kind, {}).items() if need == "Always")
    return any(given.get(key) != resource.properties.get(key) for key in fixed)

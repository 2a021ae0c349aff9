"""The reading of CloudFormation templates, and the sizes that an update gives a group."""

from itertools import product

import pytest

from pawl.infra.aws import stack_templates
from pawl.infra.aws.stack_templates import Sizes

TEMPLATE = """
Resources:
  Web:
    Properties:
      MinSize: 1
      MaxSize: !Ref Limit
      DesiredCapacity: !If [IsNew, 2, !Ref "AWS::NoValue"]
      LaunchTemplate: {Version: !GetAtt Template.LatestVersionNumber}
      Tags: [{Value: !Sub ["${Name}-${suffix}", {suffix: !Ref Stage}]}]
"""


def test_short_forms_of_functions_are_read() -> None:
    declared = stack_templates.properties(stack_templates.parse(TEMPLATE) or {}, "Web")
    assert stack_templates.size_parameters(declared) == {"MaxSize": "Limit"}
    assert stack_templates.size_after_update(declared, {"Limit": "9"}, 3) is None
    assert stack_templates.referenced_names(declared) >= {"Limit", "Template", "Name", "Stage"}


@pytest.mark.parametrize("body", ["a: [", "text", "", "Resources: []", "Resources: {Web: 1}"])
def test_malformed_template_has_no_known_size(body: str) -> None:
    declared = stack_templates.properties(stack_templates.parse(body) or {}, "Web")
    assert stack_templates.size_after_update(declared, {}, 3) is None


def test_size_parameters_keep_every_live_size() -> None:
    """Try each way in which two parameters can be shared among the three sizes."""
    for names, a, b, desired in product(product("AB", "AB", ("A", "B", "")), *[range(4)] * 3):
        pairs = zip(stack_templates.SIZE_PROPERTIES, names, strict=True)
        declared = {size: {"Ref": name} for size, name in pairs if name}
        parameters = {"A": str(a), "B": str(b)}
        live = Sizes(0, 5, desired)
        parameters |= stack_templates.parameters_that_keep_size(declared, parameters, live)
        assert stack_templates.size_after_update(declared, parameters, desired) == desired
        assert int(parameters[names[0]]) <= desired <= int(parameters[names[1]])

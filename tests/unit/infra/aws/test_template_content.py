"""Which versions of a launch template launch identical instances."""

from itertools import permutations
from typing import Any

import pytest

from pawl.infra.aws.groups import Template, content_of


async def content(*pairs: tuple[str, str], kind: str = "instance") -> str:
    tags = [{"Key": key, "Value": value} for key, value in pairs]
    data = {"ImageId": "ami-1", "TagSpecifications": [{"ResourceType": kind, "Tags": tags}]}

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        return {"LaunchTemplateVersions": [{"LaunchTemplateData": data}]}

    return await content_of(aws, Template("lt-1", "1"))


@pytest.mark.anyio
async def test_tags_are_compared_without_their_order() -> None:
    a, b, c = ("a", "1"), ("b", "2"), ("c", "")
    (same,) = {await content(*tags) for tags in permutations((a, b, c))}
    assert same != await content(a, b)
    assert same != await content(a, b, ("c", "3"))
    assert same != await content(a, b, c, kind="volume")

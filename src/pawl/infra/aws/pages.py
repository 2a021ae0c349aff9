"""Read all pages of an AWS response. A page can be short, or even empty, although more follow."""

from typing import Any

lazy from botocore.paginate import Paginator


def call_with_all_pages(client: Any, operation: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Call an operation by its boto3 name, and return its pages as one response. To read only the
    first items, pass `PaginationConfig`."""
    paginator = _paginator(client, operation)
    if paginator is None:
        return dict(getattr(client, operation)(**arguments))
    return dict(paginator.paginate(**arguments).build_full_result())


def _paginator(client: Any, operation: str) -> Any:
    if client.can_paginate(operation):
        return client.get_paginator(operation)
    # botocore defines no paginator for some operations, such as DescribeInstanceRefreshes.
    model = client.meta.service_model.operation_model(client.meta.method_to_api_mapping[operation])
    fields = model.output_shape.members if model.output_shape else {}
    if "NextToken" not in fields:
        return None
    lists = [name for name, shape in fields.items() if shape.type_name == "list"]
    settings = {"input_token": "NextToken", "output_token": "NextToken", "result_key": lists}
    return Paginator(getattr(client, operation), settings, model)

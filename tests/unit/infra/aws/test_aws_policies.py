"""Offline AWS tests: IAM policies and error classification."""

import ast
import json
import re
from collections.abc import Iterator
from functools import cache
from types import SimpleNamespace
from typing import Any

import pytest
from botocore import xform_name
from botocore.config import Config
from botocore.session import get_session

from pawl.core.model.errors import CredentialsFailed, StepFailed, Temporary
from pawl.infra.aws.api import AwsError, classify_error
from pawl.infra.aws.pages import call_with_all_pages
from support.paths import ROOT

SERVICES = {"ec2": "ec2", "autoscaling": "autoscaling", "cloudformation": "cloudformation"}
ELB_SERVICE = "elasticloadbalancing"
"""The IAM service name for both kinds of load balancer."""


def calls() -> Iterator[tuple[str, str]]:
    """Yield each (service, operation) that the adapters name."""
    for file in (ROOT / "src/pawl/infra/aws").glob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in ("aws", "self._aws"):
                service, operation = node.args[:2]
                assert isinstance(service, ast.Constant)
                assert isinstance(operation, ast.Constant)
                yield str(service.value), str(operation.value)


@cache
def service_model(service: str) -> Any:
    return get_session().get_service_model(service)


def action(service: str, operation: str) -> str:
    """Return the IAM action name of an operation, using botocore's service model."""
    names = service_model(service).operation_names
    (name,) = [n for n in names if xform_name(n) == operation]
    return f"{SERVICES.get(service, ELB_SERVICE)}:{name}"


def allowed(policy: str) -> set[str]:
    document: dict[str, Any] = json.loads((ROOT / f"deploy/aws/iam/{policy}.json").read_text())
    actions = [s["Action"] for s in document["Statement"]]
    return {a for each in actions for a in ([each] if isinstance(each, str) else each)}


def test_policies_allow_exactly_the_calls_that_pawl_makes() -> None:
    used = {action(*call) for call in calls()}
    assert len(used) > 15
    change_sets = {a for a in used if a.endswith("ChangeSet")}
    assert allowed("cloudformation") == change_sets
    used -= change_sets
    reads = {a for a in used if a.partition(":")[2].startswith(("Describe", "GetTemplate"))}
    assert allowed("read") == reads
    assert allowed("run") == used - reads


def test_every_call_reads_all_pages() -> None:
    """botocore's service models show which responses have pages. The first one here is empty."""
    session, paged = get_session(), set()
    settings = Config(region_name="eu-central-1", parameter_validation=False)
    for service in {service for service, _ in calls()}:
        client = session.create_client(
            service, aws_access_key_id="a", aws_secret_access_key="b", config=settings
        )
        pages: list[dict[str, Any]] = []
        client.meta.events.register(
            "before-call", lambda pages=pages, **_: (SimpleNamespace(status_code=200), pages.pop(0))
        )
        for operation in {name for owner, name in calls() if owner == service}:
            name = client.meta.method_to_api_mapping[operation]
            shape = client.meta.service_model.operation_model(name).output_shape
            fields = shape.members if shape else {}
            for token in (f for f in fields if f.lower().endswith(("token", "marker"))):
                lists = [f for f, each in fields.items() if each.type_name == "list"]
                pages += [{token: "2"}, {field: [{}] for field in lists}]
                response = call_with_all_pages(client, operation, {})
                assert (pages, any(map(response.get, lists))) == ([], True), operation
                paged.add(operation)
    assert {"describe_instance_refreshes", "describe_load_balancers"} <= paged


def test_no_module_bypasses_the_client_or_its_pagination() -> None:
    for file in (ROOT / "src/pawl").rglob("*.py"):
        code = file.read_text(encoding="utf-8")
        if re.search(r"(import|from) boto", code):
            assert file.name in ("api.py", "pages.py", "session.py"), file
        if file.parent.name == "aws":
            assert not re.search(r"\b(NextToken|Marker|MaxRecords|MaxResults)=", code), file


def test_write_access_is_scoped_to_one_cluster() -> None:
    """A name prefix is not enough: `shop-*` also matches the groups of the cluster `shop-prod`."""
    for statement in json.loads((ROOT / "deploy/aws/iam/run.json").read_text())["Statement"]:
        if isinstance(statement["Resource"], list):
            assert all(r.endswith(("/BALANCER", "/BALANCER/*")) for r in statement["Resource"])
        else:
            scope = statement["Condition"]["StringEquals"]
            assert scope == {"aws:ResourceTag/kubernetes.io/cluster/CLUSTER": "owned"}


def test_transient_errors_are_classified_as_temporary() -> None:
    """Auto Scaling rejects a change while the previous change is in progress."""
    transient = set[str]()
    for service, operation in calls():
        model = service_model(service)
        (name,) = [n for n in model.operation_names if xform_name(n) == operation]
        for error in model.operation_model(name).error_shapes:
            status = error.metadata["error"]["httpStatusCode"]
            if status >= 500 or error.error_code.endswith(("InUse", "InProgress")):
                transient.add(error.error_code)
                reported = classify_error(service, operation, error.error_code, "", status)
                assert isinstance(reported, Temporary), (operation, error.error_code)
    assert {"ResourceContention", "ResourceInUse", "ScalingActivityInProgress"} <= transient


@pytest.mark.parametrize(
    ("code", "kind", "message"),
    [
        ("Throttling", Temporary, "temporarily unable to process ec2 describe_instances"),
        ("ExpiredToken", CredentialsFailed, "Renew them"),
        ("UnauthorizedOperation", AwsError, "deploy/aws/iam/"),
        ("ValidationError", AwsError, "AWS rejected ec2 describe_instances: invalid filter."),
    ],
)
def test_aws_errors_are_classified(code: str, kind: type[StepFailed], message: str) -> None:
    error = classify_error("ec2", "describe_instances", code, "invalid filter.")
    assert type(error) is kind
    assert message in str(error)

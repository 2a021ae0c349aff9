"""Offline AWS tests: IAM policies and error classification."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from typing import Any

import pytest
from botocore import xform_name
from botocore.session import get_session

from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.infra.aws.api import AwsError, classify_error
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


def action(service: str, operation: str) -> str:
    """Return the IAM action name of an operation, using botocore's service model."""
    names = get_session().get_service_model(service).operation_names
    (name,) = [n for n in names if xform_name(n) == operation]
    return f"{SERVICES.get(service, ELB_SERVICE)}:{name}"


def allowed(policy: str) -> set[str]:
    document: dict[str, Any] = json.loads((ROOT / f"deploy/aws/iam/{policy}.json").read_text())
    actions = [s["Action"] for s in document["Statement"]]
    return {a for each in actions for a in ([each] if isinstance(each, str) else each)}


def test_policies_allow_exactly_the_calls_that_pawl_makes() -> None:
    used = {action(*call) for call in calls()}
    assert len(used) > 15
    reads = {a for a in used if a.partition(":")[2].startswith(("Describe", "GetTemplate"))}
    assert allowed("read") == reads
    assert allowed("run") == used - reads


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
        model = get_session().get_service_model(service)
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
        ("ExpiredToken", Unreachable, "renew them"),
        ("UnauthorizedOperation", AwsError, "deploy/aws/iam/"),
        ("ValidationError", AwsError, "AWS rejected ec2 describe_instances: invalid filter."),
    ],
)
def test_aws_errors_are_classified(code: str, kind: type[StepFailed], message: str) -> None:
    error = classify_error("ec2", "describe_instances", code, "invalid filter.")
    assert type(error) is kind
    assert message in str(error)

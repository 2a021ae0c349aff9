"""Offline AWS tests: IAM policies, error classification and trusted host keys."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from multiprocessing import Process
from pathlib import Path
from typing import Any

import pytest
from botocore import xform_name
from botocore.session import get_session

from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.infra.aws.api import AwsError, classify_error
from pawl.infra.aws.host_keys import KnownHosts, parse_host_keys
from support.paths import ROOT

SERVICES = {"ec2": "ec2", "autoscaling": "autoscaling"}
ELB_SERVICE = "elasticloadbalancing"
"""The IAM service name for both kinds of load balancer."""
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJqkJ4cQ1b1m0D8vB2m2m0m4m3f9l6eY2qk9y4b0aZxq"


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
    reads = {a for a in used if a.partition(":")[2].startswith("Describe")}
    assert allowed("read") == reads
    assert allowed("run") == used - reads


def test_write_access_is_scoped_to_one_cluster() -> None:
    """A name prefix is not enough: `shop-*` also matches the groups of the cluster `shop-prod`."""
    for statement in json.loads((ROOT / "deploy/aws/iam/run.json").read_text())["Statement"]:
        if isinstance(statement["Resource"], list):
            assert all(
                r.endswith(("/CLUSTER-api", "/CLUSTER-api/*")) for r in statement["Resource"]
            )
        else:
            scope = statement["Condition"]["StringEquals"]
            assert scope == {"aws:ResourceTag/pawl-cluster": "CLUSTER"}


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


def test_host_keys_come_from_the_last_boot() -> None:
    begin, end = "-----BEGIN SSH HOST KEY KEYS-----", "-----END SSH HOST KEY KEYS-----"
    old = KEY.replace("JqkJ", "JqkX")
    console = (
        f"{begin}\n{old} root@a\n{end}\nlogin:\n{begin}\r\n{KEY} root@b\r\nssh-dss AAAA\n{end}"
    )
    assert parse_host_keys(console) == (KEY,)
    assert parse_host_keys(f"{KEY}\n{begin}") == ()


def test_reused_address_gets_the_key_of_the_new_instance(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text("10.0.0.1 ssh-ed25519 OLD\n10.0.0.12 ssh-ed25519 OTHER\n@cert-authority * K\n")
    file.chmod(0o600)
    known = KnownHosts(file, 22)
    known.put("10.0.0.1", (KEY,), "i-1")
    assert known.has_key("10.0.0.1", "i-1")
    assert not known.has_key("10.0.0.2", "i-1")
    assert not known.has_key("10.0.0.1", "i-2"), (
        "the key of the new instance would never be fetched"
    )
    known.put("10.0.0.1", (KEY,), "i-2")
    assert file.read_text().splitlines() == [
        "10.0.0.12 ssh-ed25519 OTHER",
        "@cert-authority * K",
        f"10.0.0.1 {KEY} i-2",
    ]
    assert file.stat().st_mode & 0o777 == 0o600
    assert [f.name for f in tmp_path.iterdir()] == ["known_hosts"]


def test_known_hosts_symlink_is_preserved(tmp_path: Path) -> None:
    (tmp_path / "known_hosts").symlink_to(tmp_path / "settings")
    (tmp_path / "settings").write_text("10.0.0.12 ssh-ed25519 OTHER\n")
    KnownHosts(tmp_path / "known_hosts", 22).put("10.0.0.1", (KEY,), "i-1")
    assert (tmp_path / "known_hosts").is_symlink()
    assert len((tmp_path / "settings").read_text().splitlines()) == 2


def _add_host_keys(file: Path, network: int) -> None:
    for host in range(40):
        KnownHosts(file, 22).put(f"10.0.{network}.{host}", (KEY,), "i-1")


def test_concurrent_runs_add_keys_to_the_same_file(tmp_path: Path) -> None:
    """Regression test: each process overwrote the keys that the other had just added."""
    file = tmp_path / "known_hosts"
    others = [Process(target=_add_host_keys, args=(file, n)) for n in range(2)]
    for other in others:
        other.start()
    for other in others:
        other.join()
    assert len(file.read_text().splitlines()) == 80


def test_known_hosts_entries_are_per_port(tmp_path: Path) -> None:
    known = KnownHosts(tmp_path / "known_hosts", 2222)
    known.put("10.0.0.1", (KEY,), "i-1")
    assert known.has_key("10.0.0.1", "i-1")
    assert not KnownHosts(tmp_path / "known_hosts", 22).has_key("10.0.0.1", "i-1")

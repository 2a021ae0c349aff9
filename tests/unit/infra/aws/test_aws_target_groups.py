"""API servers as AWS load balancer targets, identified by address and registered port."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import anyio
import pytest

from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.machines import HostConfig
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.targets import TargetGroup, instance_ids


def test_target_is_identified_with_its_registered_port() -> None:
    """Without the port, AWS silently keeps the target and then registers it a second time."""
    requests: list[tuple[str, Any]] = []

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        requests.append((operation, arguments.get("Targets")))
        health = {"Target": {"Id": "i-1", "Port": 6443}, "TargetHealth": {"State": "healthy"}}
        return {"TargetHealthDescriptions": [health]}

    async def test() -> None:
        group = TargetGroup(aws, "arn")
        await group.statuses()
        await group.deregister("i-1")
        await group.register("i-2")

    anyio.run(test)
    assert requests[1:] == [
        ("deregister_targets", [{"Id": "i-1", "Port": 6443}]),
        ("register_targets", [{"Id": "i-2", "Port": 6443}]),
    ]


def test_ip_target_is_not_looked_up_in_auto_scaling_groups() -> None:
    """That lookup requires an instance ID."""

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        assert operation == "describe_target_groups"
        return {"TargetGroups": [{"TargetType": "ip"}]}

    anyio.run(TargetGroup(aws, "arn").check_can_deregister, "2001:db8:0:0:1:2:3:4")


def test_hosts_configured_by_dns_name_are_found() -> None:
    """Regression test: all such hosts appeared to be missing from the load balancer."""

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        (requests,) = arguments["Filters"]
        machine = {"InstanceId": "i-1", "PrivateIpAddress": "127.0.0.1"}
        found = [machine] if requests["Values"] == ["127.0.0.1"] else []
        return {"Reservations": [{"Instances": found}]}

    async def test() -> dict[str, str]:
        host = HostConfig(name="cp-1", address="localhost", roles=("control-plane",))
        return await instance_ids(aws, "", [host])

    assert anyio.run(test) == {"cp-1": "i-1"}


class ExpiringCredentialsHandler(BaseHTTPRequestHandler):
    """A fake Auto Scaling API that treats every credential except RENEWED as expired."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        known = "Credential=RENEWED/" in self.headers["Authorization"]
        error_xml = "<Error><Code>ExpiredToken</Code></Error>"
        body = b"<R/>" if known else f"<ErrorResponse>{error_xml}</ErrorResponse>".encode()
        self.send_response(200 if known else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def test_credentials_renewed_during_a_run_are_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Role credentials expire after an hour, and a run can take longer."""
    file = tmp_path / "credentials"
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    server = HTTPServer(("127.0.0.1", 0), ExpiringCredentialsHandler)
    Thread(target=server.serve_forever, daemon=True).start()
    aws = BotoClient("eu-central-1", f"http://127.0.0.1:{server.server_port}")

    async def query(key: str) -> None:
        file.write_text(f"[default]\naws_access_key_id={key}\naws_secret_access_key=x\n")
        await aws("autoscaling", "suspend_processes", AutoScalingGroupName="web")

    try:
        with pytest.raises(Unreachable, match="Renew them"):
            anyio.run(query, "OLD")
        anyio.run(query, "RENEWED")
    finally:
        server.shutdown()

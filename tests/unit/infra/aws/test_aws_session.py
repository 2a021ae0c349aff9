"""pawl's AWS client with the real botocore: credentials, pages and the variables of children."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl

import pytest
from botocore.credentials import AssumeRoleProvider
from msgspec.structs import replace

from pawl.app.session.local import LocalSession
from pawl.core.model.errors import CredentialsFailed, Temporary
from pawl.core.model.settings.aws import AwsConfig
from pawl.infra.aws import session
from pawl.infra.aws.api import BotoClient
from pawl.infra.aws.discovery import discover
from pawl.simulator.cluster import SimCluster

pytestmark = pytest.mark.anyio
REGION = "eu-central-1"
KEYS = {"AWS_ACCESS_KEY_ID": "nobody", "AWS_SECRET_ACCESS_KEY": "nothing"}
USER = "[profile user]\naws_access_key_id = nobody\naws_secret_access_key = nothing\n"
ROLE = "role_arn = arn:aws:iam::111122223333:role/admin\n"
MFA = f"{USER}[profile admin]\n{ROLE}source_profile = user\nmfa_serial = arn:aws:iam::1:mfa/me\n"


def timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(int(seconds), UTC).isoformat()


class Account(ThreadingHTTPServer):
    """Serves the Query protocol. `results` returns an action's XML, or an error code."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.prompts: list[str] = []
        self.expiry = int(time.time()) + 3600
        self.results: dict[str, Callable[[dict[str, str]], str]] = {"AssumeRole": self._role}
        self._config, self._patch = directory / "config", patch
        for name in [n for n in os.environ if n.startswith("AWS_")]:
            patch.delenv(name)
        # botocore binds the prompt as a default argument when it is imported.
        defaults = AssumeRoleProvider.__init__.__defaults__
        patch.setattr(AssumeRoleProvider.__init__, "__defaults__", (self._prompt, *defaults[1:]))
        self.configure(
            "",
            AWS_CONFIG_FILE=str(self._config),
            AWS_SHARED_CREDENTIALS_FILE=os.devnull,
            AWS_EC2_METADATA_DISABLED="true",
            AWS_ENDPOINT_URL=f"http://127.0.0.1:{self.server_port}",
            AWS_MAX_ATTEMPTS="1",
        )

    def configure(self, config: str, **variables: str) -> None:
        self._config.write_text(config)
        for name, value in variables.items():
            self._patch.setenv(name, value)

    def _prompt(self, prompt: str) -> str:
        self.prompts.append(prompt)
        return "123456"

    def _role(self, _: dict[str, str]) -> str:
        return (
            "<Credentials><AccessKeyId>role</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>"
            f"<SessionToken>token</SessionToken><Expiration>{timestamp(self.expiry)}</Expiration>"
            "</Credentials>"
        )


class Handler(BaseHTTPRequestHandler):
    server: Account

    def do_POST(self) -> None:
        query = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        action = query["Action"]
        result = self.server.results.get(action, lambda _: "<Empty/>")(query)
        body = f"<R><{action}Result>{result}</{action}Result></R>"
        if not result.startswith("<"):
            body = f"<ErrorResponse><Error><Code>{result}</Code></Error></ErrorResponse>"
        self.send_response(200 if result.startswith("<") else 400)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Account]:
    with Account(tmp_path, monkeypatch) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


async def poll(aws: BotoClient) -> None:
    await aws("autoscaling", "describe_auto_scaling_groups")


@pytest.mark.parametrize(
    ("config", "variables"),
    [
        ("", {}),
        ("", {"AWS_ACCESS_KEY_ID": "nobody"}),
        ("", KEYS | {"AWS_CREDENTIAL_EXPIRATION": "2020-01-01T00:00:00Z"}),
        ("", KEYS | {"AWS_CREDENTIAL_EXPIRATION": "soon"}),
        ("", {"AWS_PROFILE": "absent"}),
        ("[default", {}),
        ("[default]\ncredential_process = false\n", {}),
        ("[default]\ncredential_process = echo not-json\n", {}),
        ("[default]\ncredential_process = /nowhere/helper\n", {}),
        (f"[default]\n{ROLE}web_identity_token_file = /nowhere/token\n", {}),
        (f"{USER}[default]\n{ROLE}source_profile = user\n", {}),
    ],
)
async def test_unusable_credentials_are_reported_as_such(
    account: Account, config: str, variables: dict[str, str]
) -> None:
    account.configure(config, **variables)
    account.results["AssumeRole"] = lambda _: "AccessDenied"
    aws = BotoClient(REGION)
    with pytest.raises(CredentialsFailed, match="AWS credentials do not work"):
        await poll(aws)
    assert aws.failure
    assert "nothing" not in aws.failure


async def test_throttled_role_is_no_credential_failure(account: Account) -> None:
    account.configure(f"{USER}[default]\n{ROLE}source_profile = user\n")
    account.results["AssumeRole"] = lambda _: "Throttling"
    aws = BotoClient(REGION)
    with pytest.raises(Temporary):
        await poll(aws)
    assert aws.failure is None


async def test_mfa_profile_prompts_once(account: Account) -> None:
    account.configure(MFA, AWS_PROFILE="admin")
    aws = BotoClient(REGION)
    assert aws.child_variables()["AWS_SESSION_TOKEN"] == "token"
    await poll(aws)
    await aws("elb", "describe_load_balancers")
    account.results["DescribeAutoScalingGroups"] = lambda _: "ExpiredToken"
    for _ in range(2):
        with pytest.raises(CredentialsFailed):
            await poll(aws)
    assert len(account.prompts) == 1
    assert aws.expires_at == account.expiry - session.MFA_MARGIN_SECONDS


async def test_wrong_mfa_code_remains_the_cause(account: Account) -> None:
    account.configure(MFA, AWS_PROFILE="admin")
    account.results["AssumeRole"] = lambda _: "AccessDenied"
    aws = BotoClient(REGION)
    assert aws.child_variables() == {}
    with pytest.raises(CredentialsFailed, match="AccessDenied"):
        await poll(aws)
    assert len(account.prompts) == 1


@pytest.mark.parametrize("name", ["AWS_CREDENTIAL_EXPIRATION", "AWS_SESSION_EXPIRATION"])
async def test_only_credentials_that_cannot_be_renewed_expire(account: Account, name: str) -> None:
    account.configure(
        f"{USER}[default]\n{ROLE}source_profile = user\n", **{name: timestamp(account.expiry)}
    )
    role = BotoClient(REGION)
    await poll(role)
    account.configure("", **KEYS)
    exported = BotoClient(REGION)
    await poll(exported)
    assert (role.expires_at, exported.expires_at) == (None, account.expiry)


@pytest.mark.parametrize(("configured", "expected"), [(REGION, REGION), ("", "us-east-1")])
async def test_child_process_gets_pawls_region_and_profile(
    account: Account, tmp_path: Path, configured: str, expected: str
) -> None:
    variables = {"AWS_REGION": "sa-east-1", "AWS_PROFILE": "other", "AWS_DEFAULT_PROFILE": "user"}
    account.configure(f"{USER}region = us-east-1\n", **variables)
    cluster = SimCluster()
    cluster.add_group("worker")
    config = replace(cluster.config, aws=AwsConfig(region=configured))

    class Session(LocalSession):
        kubeconfig: Any = os.devnull

    local = Session(config, tmp_path / "pawl.yaml", AsyncExitStack())
    child = local.child_environment()
    assert (child["AWS_REGION"], child["AWS_DEFAULT_REGION"]) == (expected, expected)
    assert (child["AWS_PROFILE"], "AWS_ACCESS_KEY_ID" in child) == ("user", False)
    assert local.child_environment(kept=["AWS_REGION"])["AWS_REGION"] == "sa-east-1"


async def test_discovery_follows_short_pages(account: Account) -> None:
    def paged(field: str, member: str) -> Callable[[dict[str, str]], str]:
        def respond(query: dict[str, str]) -> str:
            page = int(query.get("NextToken", 0))
            items = f"<member>{member.format(page)}</member>" if page else ""
            token = f"<NextToken>{page + 1}</NextToken>" if page < 2 else ""
            return f"<{field}>{items}</{field}>{token}"

        return respond

    name = "<AutoScalingGroupName>web-{0}</AutoScalingGroupName>"
    account.results = {
        "DescribeAutoScalingInstances": paged(
            "AutoScalingInstances", f"{name}<InstanceId>i-{{0}}</InstanceId>"
        ),
        "DescribeAutoScalingGroups": paged(
            "AutoScalingGroups", f"{name}<DesiredCapacity>1</DesiredCapacity><MaxSize>1</MaxSize>"
        ),
    }
    account.configure("", **KEYS)
    nodes: Any = {f"aws:///{REGION}a/i-{number}": "worker" for number in (1, 2)}
    found = await discover(BotoClient, nodes, "", 443)
    assert [group["asg"] for group in found.sections["groups"]] == ["web-1", "web-2"]

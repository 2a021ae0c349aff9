"""One call of the AWS API, and what its refusals mean to pawl.

Credentials and region come from where every AWS tool finds them: variables, `~/.aws`, the instance
that pawl runs on. None of them is kept, told or written by pawl.
"""

from __future__ import annotations

import threading
from typing import Any, Protocol

import anyio.to_thread

from pawl.adapters.call_log import CHANGE, POLL, logged
from pawl.model.errors import ConfigError, PawlError, StepFailed, Temporary, Unreachable

CONNECT_SECONDS, READ_SECONDS, ATTEMPTS = 3.0, 10.0, 4
"""Of one call; botocore repeats it after a refusal that will pass."""
BUSY = frozenset(
    {
        "InternalError",
        "InternalFailure",
        "RequestLimitExceeded",
        "RequestThrottled",
        "ResourceContention",
        "ResourceInUse",
        "ScalingActivityInProgress",
        "ServiceUnavailable",
        "Throttling",
        "ThrottlingException",
        "TooManyRequestsException",
        "Unavailable",
    }
)
DENIED = frozenset({"AccessDenied", "AccessDeniedException", "UnauthorizedOperation"})
NOBODY = frozenset(
    {
        "AuthFailure",
        "ExpiredToken",
        "ExpiredTokenException",
        "InvalidClientTokenId",
        "RequestExpired",
        "SignatureDoesNotMatch",
    }
)
"""Codes of the common errors of AWS, and of EC2 and Auto Scaling
(docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html)."""


class AwsRefused(StepFailed):
    """AWS has refused a call for a reason that does not pass by itself. `code` is its own word."""

    def __init__(self, message: str, code: str) -> None:
        self.code = code
        super().__init__(message)


class Aws(Protocol):
    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        """Return the answer to one call, named as boto3 does: ("ec2", "describe_instances").

        Raises what `failure` returns, and `Unreachable` where nobody answers."""
        ...


def failure(service: str, operation: str, code: str, message: str, status: int = 400) -> PawlError:
    """Return what a refusal of AWS means: to wait, to log in, to be allowed, or to stop. `status`
    is that of HTTP: what begins with 5 is AWS's own trouble, whatever it is called."""
    call = f"{service} {operation}"
    if code in BUSY or status >= 500:
        return Temporary(f"AWS does not take {call} now ({code}).", delay=5.0)
    if code in NOBODY:
        return Unreachable(
            f"AWS does not accept the credentials for {call} ({code}); renew them, and try "
            "`aws sts get-caller-identity` as the same user"
        )
    if code in DENIED:
        return AwsRefused(
            f"AWS does not allow {call}: {message} Attach the policies of deploy/aws/iam/ to who "
            "runs pawl.",
            code,
        )
    return AwsRefused(f"AWS refuses {call}: {message} ({code})", code)


class Boto:
    """`Aws` by boto3, in threads. `region`: "" for the one that every AWS tool takes.

    A client keeps the credentials that it began with. So one that AWS does not know any more is
    made anew, by a session of its own, and finds those that were renewed meanwhile."""

    def __init__(self, region: str = "", endpoint: str = "") -> None:
        self._region = region
        self._endpoint = endpoint
        self._clients: dict[str, Any] = {}
        self._making = threading.Lock()

    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        def ask() -> dict[str, Any]:
            from botocore.exceptions import BotoCoreError, ClientError

            try:
                answer = getattr(self._client(service), operation)(**arguments)
            except ClientError as error:
                told = error.response.get("Error", {})
                code, message = str(told.get("Code", "")), str(told.get("Message", error))
                status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400)
                if code in NOBODY:
                    self._clients.pop(service, None)
                raise failure(service, operation, code, message, status) from error
            except BotoCoreError as error:
                self._clients.pop(service, None)
                raise Unreachable(f"AWS cannot be asked for {service} {operation}: {error}") from (
                    error
                )
            return dict(answer)

        is_read = operation.startswith(("describe_", "get_", "list_"))
        with logged("aws", f"{service} {operation}", POLL if is_read else CHANGE):
            return await anyio.to_thread.run_sync(ask, abandon_on_cancel=True)

    def _client(self, service: str) -> Any:
        """Return the client of a service; making one takes half a second, and one thread."""
        with self._making:
            if service not in self._clients:
                try:
                    import boto3
                    from botocore.config import Config
                except ImportError as error:
                    wanted = "boto3 is missing: type pip install '.[aws]' in pawl's checkout"
                    raise ConfigError("AWS", [wanted]) from error
                self._clients[service] = boto3.Session().client(
                    service,
                    region_name=self._region or None,
                    endpoint_url=self._endpoint or None,
                    config=Config(
                        connect_timeout=CONNECT_SECONDS,
                        read_timeout=READ_SECONDS,
                        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
                    ),
                )
            return self._clients[service]

"""AWS API client, and the mapping from AWS error codes to pawl exceptions.

Credentials and the region come from the standard AWS sources: environment variables, `~/.aws`, or
the instance that pawl runs on. pawl never stores or logs them.
"""

from __future__ import annotations

import threading
from typing import Any, Protocol

import anyio.to_thread

from pawl.core.adapters.call_log import CHANGE, POLL, logged
from pawl.core.model.errors import ConfigError, PawlError, StepFailed, Temporary, Unreachable

CONNECT_SECONDS, READ_SECONDS, ATTEMPTS = 3.0, 10.0, 4
"""Timeouts and maximum attempts for one API call. botocore retries transient errors."""
TRANSIENT_CODES = frozenset(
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
ACCESS_DENIED_CODES = frozenset({"AccessDenied", "AccessDeniedException", "UnauthorizedOperation"})
AUTH_FAILURE_CODES = frozenset(
    {
        "AuthFailure",
        "ExpiredToken",
        "ExpiredTokenException",
        "InvalidClientTokenId",
        "RequestExpired",
        "SignatureDoesNotMatch",
    }
)
"""Error codes from the common AWS errors and from EC2 and Auto Scaling
(docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html)."""


class AwsError(StepFailed):
    """AWS rejected a call with a permanent error. `code` is the AWS error code."""

    def __init__(self, message: str, code: str) -> None:
        self.code = code
        super().__init__(message)


class Aws(Protocol):
    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        """Call an AWS API operation by its boto3 name, such as ("ec2", "describe_instances").

        Raises:
            Unreachable: AWS cannot be reached.
            PawlError: AWS returned an error. `classify_error` selects the subclass.
        """
        ...


def classify_error(
    service: str, operation: str, code: str, message: str, status: int = 400
) -> PawlError:
    """Convert an AWS error response to the matching pawl exception.

    Throttling and any HTTP 5xx `status` become `Temporary`, regardless of the error code. Rejected
    credentials become `Unreachable`. All other errors become `AwsError`.
    """
    call = f"{service} {operation}"
    if code in TRANSIENT_CODES or status >= 500:
        return Temporary(f"AWS is temporarily unable to process {call} ({code}).", delay=5.0)
    if code in AUTH_FAILURE_CODES:
        return Unreachable(
            f"AWS rejected the credentials for {call} ({code}); renew them, then test them with "
            "`aws sts get-caller-identity` as the same user"
        )
    if code in ACCESS_DENIED_CODES:
        return AwsError(
            f"AWS denied access to {call}: {message} Attach the policies in deploy/aws/iam/ to "
            "the IAM user or role that runs pawl.",
            code,
        )
    return AwsError(f"AWS rejected {call}: {message} ({code})", code)


class BotoClient:
    """Implements `Aws` by calling boto3 in worker threads. An empty `region` uses the default.

    A boto3 client keeps the credentials it was created with. When AWS rejects them, the client is
    recreated in a new session so that it picks up renewed credentials.
    """

    def __init__(self, region: str = "", endpoint: str = "") -> None:
        self._region = region
        self._endpoint = endpoint
        self._clients: dict[str, Any] = {}
        self._client_lock = threading.Lock()

    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        def call_api() -> dict[str, Any]:
            from botocore.exceptions import BotoCoreError, ClientError

            try:
                answer = getattr(self._client(service), operation)(**arguments)
            except ClientError as error:
                details = error.response.get("Error", {})
                code, message = str(details.get("Code", "")), str(details.get("Message", error))
                status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400)
                if code in AUTH_FAILURE_CODES:
                    self._clients.pop(service, None)
                raise classify_error(service, operation, code, message, status) from error
            except BotoCoreError as error:
                self._clients.pop(service, None)
                raise Unreachable(f"cannot call AWS {service} {operation}: {error}") from error
            return dict(answer)

        is_read = operation.startswith(("describe_", "get_", "list_"))
        with logged("aws", f"{service} {operation}", POLL if is_read else CHANGE):
            return await anyio.to_thread.run_sync(call_api, abandon_on_cancel=True)

    def _client(self, service: str) -> Any:
        """Return the cached client for an AWS service.

        Creating a client takes about half a second and must be done by one thread at a time.
        """
        with self._client_lock:
            if service not in self._clients:
                try:
                    import boto3
                    from botocore.config import Config
                except ImportError as error:
                    problem = "boto3 is missing. Reinstall pawl with the extra: '.[aws]'"
                    raise ConfigError("AWS", [problem]) from error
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

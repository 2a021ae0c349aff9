"""AWS API client, and the mapping from AWS error codes to pawl exceptions."""

from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

import anyio.to_thread

from pawl.core.adapters.call_log import CHANGE, POLL, logged
from pawl.core.model.errors import CredentialsFailed, PawlError, StepFailed, Temporary, Unreachable
from pawl.infra.aws.pages import call_with_all_pages
from pawl.infra.aws.session import AwsSession, credentials_failed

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
        "IncompleteSignature",
        "InvalidClientTokenId",
        "MissingAuthenticationToken",
        "RequestExpired",
        "SignatureDoesNotMatch",
        "UnrecognizedClientException",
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
        """Call an AWS API operation by its boto3 name, such as ("ec2", "describe_instances"). The
        response contains all pages.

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
    credentials become `CredentialsFailed`. All other errors become `AwsError`.
    """
    call = f"{service} {operation}"
    if code in TRANSIENT_CODES or status >= 500:
        return Temporary(f"AWS is temporarily unable to process {call} ({code}).", delay=5.0)
    if code in AUTH_FAILURE_CODES:
        return credentials_failed(f"AWS rejected them for {call} ({code})")
    if code in ACCESS_DENIED_CODES:
        return AwsError(
            f"AWS denied access to {call}: {message} Attach the policies in deploy/aws/iam/ to "
            "the IAM user or role that runs pawl.",
            code,
        )
    return AwsError(f"AWS rejected {call}: {message} ({code})", code)


async def is_denied(call: Awaitable[object]) -> bool:
    """Return whether AWS denies a call. Other errors, such as DryRunOperation, are no denial."""
    try:
        await call
    except AwsError as error:
        return error.code in ACCESS_DENIED_CODES
    return False


class BotoClient:
    """Implements `Aws` by calling boto3 in worker threads. An empty `region` uses the default.

    Attributes:
        failure: See `CloudAccess.failure`.
    """

    def __init__(self, region: str = "", endpoint: str = "") -> None:
        self._session = AwsSession(region, endpoint)
        self.failure: str | None = None

    @property
    def expires_at(self) -> float | None:
        return self._session.expires_at

    def child_variables(self) -> dict[str, str]:
        """Return the variables that select pawl's region and account. There are none if AWS cannot
        be used, which the first call then reports."""
        try:
            with _errors_of("sts", "assume_role"):
                return self._session.child_variables()
        except PawlError:
            return {}

    async def __call__(self, service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        def attempt() -> dict[str, Any]:
            with _errors_of(service, operation):
                return call_with_all_pages(self._session.client(service), operation, arguments)

        def call_api() -> dict[str, Any]:
            try:
                return attempt()
            except CredentialsFailed:  # The call had no effect.
                if not self._session.reload():
                    raise
            return attempt()

        is_read = operation.startswith(("describe_", "get_", "list_"))
        with logged("aws", f"{service} {operation}", POLL if is_read else CHANGE):
            try:
                answer = await anyio.to_thread.run_sync(call_api, abandon_on_cancel=True)
            except CredentialsFailed as error:
                self.failure = str(error)
                raise
        self.failure = None
        return answer


@contextmanager
def _errors_of(service: str, operation: str) -> Iterator[None]:
    """Convert botocore's exceptions to pawl's."""
    try:
        yield
    except PawlError:  # botocore may be missing.
        raise
    except Exception as error:
        from botocore.exceptions import BotoCoreError, ClientError, RefreshWithMFAUnsupportedError

        if isinstance(error, ClientError):
            details = error.response.get("Error", {})
            code, message = str(details.get("Code", "")), str(details.get("Message", error))
            status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400)
            raise classify_error(service, operation, code, message, status) from error
        # The credentials can also expire between two pages or two attempts of a call.
        if type(error) in (RuntimeError, RefreshWithMFAUnsupportedError):
            raise credentials_failed(error) from error
        if isinstance(error, BotoCoreError):
            raise Unreachable(f"cannot call AWS {service} {operation}: {error}") from error
        raise

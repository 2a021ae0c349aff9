"""The one boto3 session of a pawl process, with its clients and its credentials.

Credentials and the region come from the standard AWS sources: environment variables, `~/.aws`, or
the instance that pawl runs on. pawl never stores or logs them.
"""

import os
import threading
from typing import Any

lazy from botocore.config import Config
lazy from botocore.exceptions import ClientError, ConnectionError, HTTPClientError

from pawl.core.model.dates import unix_time
from pawl.core.model.errors import ConfigError, CredentialsFailed

CONNECT_SECONDS, READ_SECONDS, ATTEMPTS = 3.0, 10.0, 4
"""Timeouts and maximum attempts for one API call. botocore retries transient errors."""
MFA_MARGIN_SECONDS = 600.0
"""botocore refuses credentials that it cannot refresh this long before they expire
(`_DEFAULT_MANDATORY_REFRESH_TIMEOUT` in botocore/credentials.py)."""
_EXPIRY_VARIABLES = ("AWS_CREDENTIAL_EXPIRATION", "AWS_SESSION_EXPIRATION")


def credentials_failed(cause: object) -> CredentialsFailed:
    return CredentialsFailed(
        f"The AWS credentials do not work: {str(cause).strip().rstrip('.')}. Renew them, and test "
        "them with `aws sts get-caller-identity` as the same user."
    )


class AwsSession:
    """Its methods block, and may be called from several threads. An empty `region` is the default.

    Attributes:
        expires_at: See `CloudAccess.expires_at`. It is None until the first call.
    """

    def __init__(self, region: str = "", endpoint: str = "") -> None:
        self._region, self._endpoint = region, endpoint
        self._session: Any = None
        self._clients: dict[str, Any] = {}
        self._lock = threading.RLock()
        self._uses_mfa = False
        self._mfa_failure: CredentialsFailed | None = None
        self.expires_at: float | None = None

    def client(self, service: str) -> Any:
        """Return a client whose credentials are current. Creating one takes about half a second.

        Raises:
            CredentialsFailed: There are no credentials, or they cannot be refreshed.
            Exception: botocore could not reach the service that issues them.
        """
        with self._lock:  # so that only one thread prompts for an MFA code
            self._credentials()
            if service not in self._clients:
                self._clients[service] = self._session.client(
                    service,
                    endpoint_url=self._endpoint or None,
                    config=Config(
                        connect_timeout=CONNECT_SECONDS,
                        read_timeout=READ_SECONDS,
                        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
                    ),
                )
            return self._clients[service]

    def reload(self) -> bool:
        """Read the credentials again at the next call, because the operator may have renewed a
        file. Return False if that would prompt for an MFA code in the middle of a run."""
        with self._lock:
            if not self._uses_mfa:
                self._session, self._clients = None, {}
            return not self._uses_mfa

    def child_variables(self) -> dict[str, str]:
        """Return the variables that give a child process the same region and the same account."""
        with self._lock:
            session, variables = self._open(), dict[str, str]()
            if region := session.region_name:
                # boto3 reads only the second name. The Go SDK and the AWS CLI v2 prefer the first.
                variables |= {"AWS_REGION": region, "AWS_DEFAULT_REGION": region}
            if profile := os.environ.get("AWS_DEFAULT_PROFILE"):  # boto3 prefers this name.
                variables["AWS_PROFILE"] = profile
            # A child cannot prompt for a code. Other credentials must stay renewable in the child.
            if self._uses_mfa:
                keys = self._credentials()
                variables["AWS_ACCESS_KEY_ID"] = keys.access_key
                variables["AWS_SECRET_ACCESS_KEY"] = keys.secret_key
                variables["AWS_SESSION_TOKEN"] = keys.token or ""
            return variables

    def _open(self) -> Any:
        if self._session is not None:
            return self._session
        try:
            import boto3
            import botocore.session
            from botocore.exceptions import BotoCoreError
        except ImportError as error:
            problem = "boto3 is missing. Reinstall pawl with the extra: '.[aws]'"
            raise ConfigError("AWS", [problem]) from error
        try:
            core = botocore.session.get_session()
            region = self._region or core.get_config_variable("region") or os.getenv("AWS_REGION")
            self._uses_mfa = not os.getenv("AWS_ACCESS_KEY_ID") and _needs_mfa(core)
            self._session = boto3.Session(botocore_session=core, region_name=region or None)
        except BotoCoreError as error:  # such as an unknown profile
            raise credentials_failed(error) from error
        self._region = region or ""  # A reload must not move the run to another region.
        return self._session

    def _credentials(self) -> Any:
        """Return the current keys, and refresh them first if that is due."""
        if self._mfa_failure:  # botocore prompts only once, and would now hide the cause.
            raise self._mfa_failure
        try:
            return self._resolve()
        except CredentialsFailed as error:
            self._mfa_failure = error if self._uses_mfa else None
            raise

    def _resolve(self) -> Any:
        session = self._open()
        try:
            credentials = session.get_credentials()
            keys = credentials and credentials.get_frozen_credentials()
        except ConnectionError, HTTPClientError:
            raise
        except ClientError as error:
            code = error.response.get("Error", {}).get("Code", "")
            status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400)
            if status >= 500 or "Throttl" in code:
                raise
            raise credentials_failed(error) from error
        # The providers also raise RuntimeError, EOFError, OSError, ValueError and KeyError.
        except Exception as error:
            raise credentials_failed(str(error) or type(error).__name__) from error
        if not keys:
            raise credentials_failed("the standard credential chain has none")
        self.expires_at = self._expiry(credentials)
        return keys

    def _expiry(self, credentials: Any) -> float | None:
        if credentials.method == "env":  # The environment of a process cannot be renewed.
            return next(filter(None, (unix_time(os.getenv(n)) for n in _EXPIRY_VARIABLES)), None)
        expiry = getattr(credentials, "_expiry_time", None)  # botocore has no public accessor.
        return expiry.timestamp() - MFA_MARGIN_SECONDS if expiry and self._uses_mfa else None


def _needs_mfa(core: Any) -> bool:
    """Return whether the profile, or one whose role it builds on, prompts for an MFA code."""
    profiles, profile = core.full_config.get("profiles", {}), core.get_scoped_config()
    for _ in profiles:  # This bounds a cycle of profiles.
        if "role_arn" in profile and "mfa_serial" in profile:
            return True
        profile = profiles.get(profile.get("source_profile"), {})
    return False

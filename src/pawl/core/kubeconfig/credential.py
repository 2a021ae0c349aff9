"""The result of a login."""

import time
from dataclasses import dataclass, field

from pawl.core.model.errors import Unreachable


class CredentialsUnavailable(Unreachable):
    """A login failed, so the request was not sent. This implies nothing about the cluster."""


@dataclass(frozen=True)
class Credential:
    """The secrets that authenticate a Kubernetes API request.

    Attributes:
        authorization: The value of the Authorization header, or "".
        key_pair: A plugin's client certificate and private key as PEM, or "".
        expires: The expiration as Unix time, or None if it is unknown.
    """

    authorization: str = field(default="", repr=False)
    key_pair: str = field(default="", repr=False)
    expires: float | None = None

    @property
    def is_expired(self) -> bool:
        return self.expires is not None and self.expires <= time.time()

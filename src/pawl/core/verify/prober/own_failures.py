"""Distinguish the failures of the prober itself from those of the cluster.

A request that fails only because of the prober's namespace, credentials or workstation is recorded
as `NotMeasured`. Any failure that this module does not recognize counts against the cluster.
"""

import re

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.core.model.probe_records import AnyRecord, EtcdWrite, NotMeasured, Request
from pawl.core.model.redaction import redact
from pawl.core.model.text import single_line
from pawl.core.verify.prober.transport import HttpResponse

MAX_MESSAGE_LENGTH = 200
TRANSIENT_DENIAL_SECONDS = 60.0
"""The longest series of 401 and 403 responses that is attributed to an API server."""
_ADMISSION = re.compile(
    r'because it is being terminated|^namespaces "[^"]+" not found'
    r"|(exceeded|failed|status unknown for) quota|insufficient quota|fulfilled on resourcequotas"
    r"|denied (the )?request"
)
"""The rejections by the admission plugins in k8s.io/apiserver/pkg/admission/plugin. An unreachable
webhook ("failed calling webhook") is left out, because it blocks other clients too."""
_LOCAL = re.compile(
    r"ALERT_(CERTIFICATE_EXPIRED|CERTIFICATE_REVOKED|BAD_CERTIFICATE)"
    r"|etcdserver: (permission denied|user name is empty|invalid auth token)"
    r"|proxy \S+: (status 407|authentication (required|failed))"
    r"|too many open files|cannot assign requested address"
)
"""The errors for a rejected client certificate, etcd user or proxy login, and for a workstation
that has run out of sockets."""


class _Status(msgspec.Struct):
    message: str = ""


def _message(response: HttpResponse | None) -> str:
    if response is None or response.status < 400:
        return ""
    try:
        return decode_json(response.body, _Status).message
    except msgspec.DecodeError:
        return ""


def describe_failure(record: Request, response: HttpResponse | None) -> str:
    """Return the API server's error message in short form, or else the request's error."""
    return single_line(redact(_message(response)))[:MAX_MESSAGE_LENGTH] or record.error


def is_rejected_by_admission(response: HttpResponse | None) -> bool:
    """Return whether a quota, a policy or the state of the namespace has rejected a write."""
    return bool(_ADMISSION.search(_message(response)))


def without_local_failure(record: AnyRecord) -> AnyRecord:
    """Return the record, or `NotMeasured` if the workstation or its credentials made it fail."""
    if isinstance(record, Request) and is_local_failure(record.error):
        return NotMeasured(at=record.at, probe=record.probe, why=record.error)
    if isinstance(record, EtcdWrite) and not record.lost and is_local_failure(record.error):
        return NotMeasured(at=record.at, probe="etcd", why=record.error)
    return record


def is_local_failure(error: str) -> bool:
    """Return whether the workstation or its credentials caused a connection error."""
    return bool(_LOCAL.search(error))


class Denials:
    """Attributes the 401 and 403 responses of one probe.

    They usually mean that the prober's credential has expired or lacks a permission. But an API
    server that is starting or misconfigured also denies valid requests. A denial therefore becomes
    a failure if the same operation succeeds soon afterward with the same credential.
    """

    def __init__(self) -> None:
        self._denied: dict[str, list[Request]] = {}
        self._credential: object = None

    def records(self, record: Request, credential: object) -> list[AnyRecord]:
        """Return the records to write for a completed request."""
        if credential != self._credential:
            self._credential, self._denied = credential, {}
        denied = self._denied.setdefault(record.op, [])
        is_recent = not denied or record.at - denied[0].at < TRANSIENT_DENIAL_SECONDS
        if record.status in (401, 403):
            if is_recent:
                denied.append(record)
            why = f"the API server denied the prober's credentials (status {record.status})"
            return [NotMeasured(at=record.at, probe=record.probe, why=why)]
        # A request that was already in flight proves nothing about the credential.
        if record.ok and denied and record.at > denied[-1].at + denied[-1].ms / 1000:
            del self._denied[record.op]
            return [*denied, record] if is_recent else [record]
        return [record]

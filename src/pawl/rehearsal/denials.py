"""Identifies the admission policy or plugin that denied a request.

The API server names it only in the message, which can also quote values. The patterns therefore
match only at the start of the message, and capture only object names. Their sources are the
admission plugins in k8s.io/apiserver and in Kubernetes (plugin/pkg/admission).
"""

import re

from pawl.rehearsal.objects import Json

_PREFIX = r'(?:[\w.-]+ (?:"[^"]*" )?is forbidden: \[?|Internal error occurred: )?'
_NAME = r"""['"]?([a-z0-9][a-z0-9./-]{0,320})['"]?"""
_DENIERS = {
    rf"ValidatingAdmissionPolicy {_NAME}": "ValidatingAdmissionPolicy {}",
    rf"policy {_NAME} (?:with binding|denied)": "MutatingAdmissionPolicy {}",
    rf"(?:admission|failed calling) webhook {_NAME}": "webhook {}",
    r'violates PodSecurity "(\w+:[\w.]+)"': "Pod Security level {}",
    r"PodSecurityPolicy: ": "the PodSecurityPolicy plugin",
    rf"(?:failed|status unknown for) quota: {_NAME}": "ResourceQuota {}",
    r"(?:m(?:ax|in)imum \S+ usage|\S+ max limit to request ratio) per ": "a LimitRange",
    rf"error looking up service account {_NAME}": "the lookup of ServiceAccount {}",
    rf"no PriorityClass with name {_NAME}": "the lookup of PriorityClass {}",
    rf"pod rejected: RuntimeClass {_NAME}": "the lookup of RuntimeClass {}",
    r'User "[^"]*" cannot ': "the authorizer",
}


def denied_by(status: Json) -> str:
    """Return the source of the denial in a Status object, such as "ValidatingAdmissionPolicy
    replicas", or "" if it is unknown."""
    for pattern, description in _DENIERS.items():
        if match := re.match(_PREFIX + pattern, str(status.get("message"))):
            return description.format(*match.groups())
    return ""

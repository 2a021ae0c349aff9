"""Decides whether the version of a failing component is, is not or may be the cause.

The verdict compares hosts, versions and times. It never interprets the text of an error.
"""

import re
from typing import Literal

from pawl.core.model.facts.cluster import ClusterState, Installed
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import minor_of
from pawl.core.rules import health, outages
from pawl.core.rules.host_faults import duplicate_manifest, find_fault

Verdict = Literal["is", "is-not", "may-be"]
RECENT_SECONDS = 600.0
"""A failure within this time after a change of version counts as having begun with it."""
_NUMBERS = re.compile(r"\s*\d+")


def can_version_help(state: ClusterState, host: str, component: str) -> bool:
    """Return whether another version may end the failure of a component on a host.

    The outage of a component that it needs is ignored, because the same repair may end it.
    """
    return judge_version(state, host, component)[0] != "is-not"


def failing_version(it: Installed) -> str:
    """Return the version of the process or container, which may differ from the selected one."""
    return it.running_version or it.crashed_version or it.selected_version


def judge_version(
    state: ClusterState, host: str, component: str, *, is_new: bool = False
) -> tuple[Verdict, str]:
    """Return the verdict for a component that is down or unstable, and its reason as a clause.
    With `is_new`, a step has just replaced a version that worked."""
    if reason := _other_cause(state, host, component):
        return "is-not", reason
    if is_new:
        return "is", "the failure began with the change of version"
    it = state.installed(host, component)
    version = failing_version(it)
    working: dict[str, list[str]] = {}
    for other in _peers(state, host, component):
        if health.assess(state, other, component).status == "healthy":
            working.setdefault(state.installed(other, component).version, []).append(other)
    if version and version in working:
        return "may-be", f"it works on {abbreviate(working[version])}, so compare these hosts"
    if version and (others := sorted(working.keys() - {""})):
        return "is", f"it works on no host, and {others[0]} works on {working[others[0]][0]}"
    # The time of a static pod may also be that of a manual edit.
    installed_at = it.evidence.installed_at if it.evidence and not it.pod else 0.0
    if installed_at and state.taken_at - installed_at < RECENT_SECONDS:
        return "is", "the failure began with the change of version"
    return "may-be", "it is not stable on any host, and pawl has found no other cause"


def _other_cause(state: ClusterState, host: str, component: str) -> str | None:
    """Return why the previous version would fail in the same way, or None."""
    found = state.host(host)
    fault = duplicate_manifest(found, component) if found else None
    if not health.works(state, host, component) or component == "kubelet":  # A Node lags behind.
        fault = find_fault(state, host, component)
    if fault:
        return fault.reason
    if component not in ("etcd", "kubelet") and any(m.alarms for m in state.members):
        return "etcd rejects writes while it has an alarm"
    minor = minor_of(failing_version(state.installed(host, component)))
    error = _crash_signature(state, host, component)
    for other in _peers(state, host, component) if error and minor else ():
        version = failing_version(state.installed(other, component))
        is_other_minor = minor_of(version) not in (None, minor)
        if is_other_minor and _crash_signature(state, other, component) == error:
            return f"{version} fails with the same error on {other}"
    return None


def _crash_signature(state: ClusterState, host: str, component: str) -> str:
    """Return the error of a crash loop that no other outage explains, without times and IDs."""
    evidence = state.installed(host, component).evidence
    if evidence is None or not health.assess(state, host, component).is_crashing:
        return ""
    if component != "kubelet" and outages.lacks_dependency(state, host, component):
        return ""
    return _NUMBERS.sub("", evidence.error)


def _peers(state: ClusterState, host: str, component: str) -> list[str]:
    if component == "kubelet":
        return [h.name for h in state.hosts if h.name != host and h.component(component).state]
    return [other for other in health.hosts_of(state, component) if other != host]

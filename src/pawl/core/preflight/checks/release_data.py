"""Check that pawl's data about Kubernetes and etcd releases covers the target versions and is up to
date."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.dates import iso_date
from pawl.core.model.findings import Finding, finding
from pawl.core.model.version import Minor
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.release_data.store import MAX_AGE_DAYS

UNCHECKED = {
    "Kubernetes": "the APIs, flags and feature gates that it removes, or its add-on support",
    "etcd": "its minimum starting version, its known bugs, or whether it can be downgraded",
}


def unknown_minors(facts: Facts) -> dict[str, Minor]:
    """Return the target minor versions of Kubernetes and etcd that pawl's release data does not
    cover, keyed by project name."""
    target, data, found = facts.target, facts.release_data, {}
    if target.kubernetes and not data.covers(str(Minor.parse(target.kubernetes))):
        found["Kubernetes"] = Minor.parse(target.kubernetes)
    etcd_minors = {row.minor for row in data.releases if row.project == "etcd"}
    if facts.touches_etcd and str(Minor.parse(target.etcd)) not in etcd_minors:
        found["etcd"] = Minor.parse(target.etcd)
    return found


@check(K003="the release data does not cover the target", K007="the target is untested")
def target_known(facts: Facts) -> Iterator[Finding]:
    """Report one blocker for the target minor versions that the release data does not cover, or
    warn if `--allow-untested` is set."""
    unknown = unknown_minors(facts) if facts.evidence else {}
    if not unknown:
        return
    if facts.target.allow_untested:
        for project, minor in unknown.items():
            yield finding(
                "K007",
                f"{project} {minor}",
                f"is untested: pawl has no release data for it, and cannot check "
                f"{UNCHECKED[project]}. All other checks have run.",
                "Read its release notes, and upgrade a test cluster first.",
                warn=True,
            )
        return
    options = replace(facts.target, allow_untested=True).options
    yield finding(
        "K003",
        " and ".join(f"{project} {minor}" for project, minor in unknown.items()),
        f"not covered by the release data (as of {facts.release_data.as_of}), so pawl cannot check "
        "for breaking changes.",
        "Install a newer version of pawl, or plan without those checks with "
        f"`pawl plan {options}` (for GitOps, set gitops.allow_untested in pawl.yaml).",
    )


@check(K008="the release data is outdated")
def data_age(facts: Facts) -> Iterator[Finding]:
    """Warn if the release data was outdated at the time the cluster state was observed."""
    age = facts.release_data.age_days(iso_date(facts.state.taken_at))
    if facts.evidence and age > MAX_AGE_DAYS:
        yield finding(
            "K008",
            "release data",
            f"is from {facts.release_data.as_of}, more than {MAX_AGE_DAYS} days ago. It probably "
            "lacks newer patch releases and known bugs.",
            "Install a newer version of pawl.",
            warn=True,
        )

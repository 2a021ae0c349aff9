"""Check that pawl's data about Kubernetes and etcd releases covers the target versions and is up to
date."""

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.model.commands import suggestion
from pawl.core.model.dates import iso_date
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Minor
from pawl.core.model.version_table import NEWEST_TESTED
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.release_data.store import MAX_AGE_DAYS

UNCHECKED = {
    "Kubernetes": "its flags, feature gates, add-on support or unannounced API removals",
    "etcd": "its minimum starting version, its known bugs, or whether it can be downgraded",
}


def _untested_minors(facts: Facts) -> dict[str, str]:
    """Return the reason why each untested target, such as "Kubernetes 1.38", is untested."""
    target, data, found = facts.target, facts.release_data, {}
    no_data = f"the release data (as of {data.as_of}) does not cover it, so pawl cannot check"
    if target.kubernetes:
        minor = Minor.parse(target.kubernetes)
        if not data.covers(str(minor)):
            found[f"Kubernetes {minor}"] = f"{no_data} {UNCHECKED['Kubernetes']}"
        elif minor > NEWEST_TESTED:
            found[f"Kubernetes {minor}"] = (
                "pawl has not upgraded a real cluster to its final release. Its data comes from "
                f"{data.source_releases[str(minor)]}"
            )
    etcd_minors = {row.minor for row in data.releases if row.project == "etcd"}
    if facts.touches_etcd and str(Minor.parse(target.etcd)) not in etcd_minors:
        found[f"etcd {Minor.parse(target.etcd)}"] = f"{no_data} {UNCHECKED['etcd']}"
    return found


@check(Exempt.NEW_VERSION)
def target_known(facts: Facts) -> Iterator[Finding]:
    """Report one blocker for the untested target minor versions, or warn if `--allow-untested` is
    set."""
    untested = _untested_minors(facts) if facts.evidence else {}
    if not untested:
        return
    if facts.target.allow_untested:
        for subject, reason in untested.items():
            remedy = "Read its release notes, and upgrade a test cluster first."
            yield finding(Code.TARGET_UNTESTED, subject, f"is untested: {reason}.", remedy)
        return
    options = replace(facts.target, allow_untested=True).options
    yield finding(
        Code.TARGET_NOT_ALLOWED,
        "target",
        " ".join(f"{subject} is untested: {reason}." for subject, reason in untested.items()),
        suggestion(
            t"Install a newer version of pawl, or accept the risk with `pawl plan {options:raw}` "
            t"(for GitOps, set gitops.allow_untested in pawl.yaml)."
        ),
    )


@check(Exempt.CAN_WAIT)
def data_age(facts: Facts) -> Iterator[Finding]:
    """Warn if the release data was outdated at the time the cluster state was observed."""
    age = facts.release_data.age_days(iso_date(facts.state.taken_at))
    if facts.evidence and age > MAX_AGE_DAYS:
        yield finding(
            Code.RELEASE_DATA_OLD,
            "release data",
            f"is from {facts.release_data.as_of}, more than {MAX_AGE_DAYS} days ago. It probably "
            "lacks newer patch releases and known bugs.",
        )

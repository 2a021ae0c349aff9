"""Check that a control plane node could still join with kubeadm after the plan.

pawl keeps the existing manifests, whereas a joining node gets new ones from kubeadm-config.
"""

from collections.abc import Iterator

from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.flags import name_of
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Version
from pawl.core.model.version_table import KUBEADM_CHOOSES_ETCD_FLAGS_SINCE
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import etcd
from pawl.core.rules.default_etcd import DEFAULT, is_managed, required, version_in
from pawl.core.rules.etcd_tag import final_tag, final_versions
from pawl.core.rules.kubeadm_manifests import versioned_etcd_flags

_SUBJECT = "{} on a joining node"


@check(Exempt.NEW_VERSION)
def generated_flags(facts: Facts) -> Iterator[Finding]:
    """Report the flags that the target's kubeadm would generate and that a component rejects."""
    if facts.evidence is None:
        return
    known = list(_etcd_flags(facts))
    yield from known
    for rejected in facts.evidence.joining_node.rejections:
        if not (known and rejected.component == "etcd"):
            yield finding(
                Code.JOINING_NODE_FAILS,
                _SUBJECT.format(rejected.component),
                f"would not start, because {rejected.component} {rejected.version} rejects the "
                f"flags that kubeadm generates from kubeadm-config: {rejected.complaint}",
            )


def _etcd_flags(facts: Facts) -> Iterator[Finding]:
    """Check etcd's flags against the release data, which needs no binaries."""
    final, evidence = final_versions(facts.state, facts.target), facts.evidence
    if not (final and evidence and facts.state.kubeadm and is_managed(facts.state)):
        return
    kubeadm = final[0]
    default = evidence.joining_node.default_etcd or required(facts.release_data, DEFAULT, kubeadm)
    tag = final_tag(facts.state, facts.target, evidence.joining_node.default_etcd)
    release = version_in(tag) if tag else default
    if release is None:
        return
    if names := _rejected(versioned_etcd_flags(kubeadm, release.minor_line), release):
        remedy = f"Upgrade Kubernetes to {KUBEADM_CHOOSES_ETCD_FLAGS_SINCE} or later first."
        is_too_old = default is not None and release < default
        if default and is_too_old:
            remedy = f"Plan with `--etcd {default.minor_line}`. pawl then updates the tag."
        yield finding(
            Code.JOINING_NODE_FAILS,
            _SUBJECT.format("etcd"),
            f"would not start. After this plan, etcd.local.imageTag in kubeadm-config is {tag}, "
            f"and etcd {release.minor_line} rejects flags that kubeadm {kubeadm} passes: {names}.",
            remedy,
            warn=not (is_too_old or facts.touches_etcd),  # No node could join before this plan.
        )
    extra = evidence.kubeadm.extra_args.get("etcd", ()) if evidence.kubeadm else ()
    if dropped := etcd.dropped_flags(extra, release):
        names = ", ".join(name_of(flag) for flag, _ in dropped)
        remedies = (f"for {name_of(f)} {etcd.remedy(f, row, release)}" for f, row in dropped)
        yield finding(
            Code.JOINING_NODE_FAILS,
            _SUBJECT.format("etcd"),
            f"would not start, because etcd {release.minor_line} rejects these flags in "
            f"etcd.local.extraArgs of kubeadm-config: {names}.",
            f"Run `kubectl -n kube-system edit configmap kubeadm-config`: {'; '.join(remedies)}.",
        )


def _rejected(flags: tuple[str, ...], release: Version) -> str:
    accepted = etcd_flags.for_version(str(release), flags)
    return ", ".join(name_of(flag) for flag in flags if flag not in accepted)

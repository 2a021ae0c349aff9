"""Plans the changes that keep a cluster manageable by kubeadm and the package manager.

`pawl.core.planning.kubespray` does the same for Kubespray.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from pawl.core.formats import package_sources
from pawl.core.model.actions import RenewCertificates, SetEtcdTag, UpdatePackageSources
from pawl.core.model.changes import AnnouncedChange
from pawl.core.model.dates import iso_date
from pawl.core.model.facts import certificates
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.version import Minor, minor_of
from pawl.core.planning.draft import Draft
from pawl.core.rules.etcd_tag import tag_change
from pawl.core.rules.versions import running

_TAG_STEP = "kubeadm-config/etcd-tag"


def plan_installer_settings(draft: Draft, before: ClusterState) -> None:
    """Add the steps that record the final versions. `before` precedes the draft's first step."""
    change = tag_change(draft.state, draft.target, draft.kubeadm_etcd)
    if change and _may_set_tag(draft):
        why = "Removes etcd.local.imageTag from kubeadm-config, so that kubeadm chooses etcd again."
        if change.image_tag:
            why = (
                f"Sets etcd.local.imageTag in kubeadm-config to {change.image_tag}. Joining nodes "
                "then get this release, and `kubeadm upgrade` renews etcd's certificates."
            )
        draft.add(_TAG_STEP, change, phase="verify", why=why)
    if any(_outdated_sources(draft, before)):
        minor = Minor.parse(draft.target.kubernetes)
        draft.add(
            f"package-sources/{minor}",
            UpdatePackageSources(minor=str(minor)),
            phase="verify",
            why=f"Points the hosts' Kubernetes package repository at {minor}. This comes after the "
            "kubelets, so that no OS update changes their minor version.",
        )


def _may_set_tag(draft: Draft) -> bool:
    if draft.stored_steps:  # The machine that made the plan may have been unable to run kubeadm.
        return _TAG_STEP in draft.stored_steps
    if not draft.is_rollback:
        return True
    # A snapshot restore changes etcd only after its plan, and a missing tag needs no rollback.
    has_reached_target = draft.target.etcd in ("", *running(draft.state).get("etcd", ()))
    has_tag = bool(draft.state.kubeadm and draft.state.kubeadm.etcd_tag)
    return has_reached_target and (has_tag or bool(draft.steps))


def with_announcements(plan: Plan, draft: Draft, before: ClusterState) -> Plan:
    """Return the plan with the diffs of these steps and of the certificate renewals, and with the
    next certificate expiry."""
    changes: list[AnnouncedChange] = []
    for step in plan.steps:
        if isinstance(step.action, SetEtcdTag):
            changes.append(_tag_change(step, step.action, before))
        elif isinstance(step.action, RenewCertificates):
            changes += _renewals(step, before)
        elif isinstance(step.action, UpdatePackageSources):
            for subject, old in _outdated_sources(draft, before):
                diff = (f"- repository for {old}", f"+ repository for {step.action.minor}")
                changes.append(
                    AnnouncedChange(step=step.id, kind="file", subject=subject, diff=diff)
                )
    has_renewal = draft.config.layout.supports.certificate_renewal and not plan.is_rollback
    if has_renewal and (expiry := certificates.next_expiry(draft.state)):
        plan = replace(plan, next_expiry=expiry)
    return plan.announcing(changes)


def _outdated_sources(draft: Draft, before: ClusterState) -> Iterator[tuple[str, str]]:
    """Yield each package source file to change, as "HOST:PATH", with its minor version."""
    minor = minor_of(draft.target.kubernetes)
    if minor is None or not draft.includes("nodes"):
        return
    # A repair may have lowered some kubelets before this plan, so all of them count.
    kubelets = (minor_of(host.component("kubelet").selected_version) for host in before.hosts)
    newest = max([minor, *filter(None, kubelets)])
    for host in (h for h in draft.state.hosts if h.package_sources):
        if minor_of(host.component("kubelet").selected_version) != minor:
            continue
        if not draft.target.selects_host(host, draft.state):
            continue
        for path, old in package_sources.outdated(host, str(minor)).items():
            # A repository that is newer than every kubelet prepares the next upgrade.
            if Minor.parse(old) <= newest:
                yield f"{host.name}:{path}", old


def _tag_change(step: Step, action: SetEtcdTag, before: ClusterState) -> AnnouncedChange:
    old, new = before.kubeadm.etcd_tag if before.kubeadm else "", action.image_tag
    tags = (("-", old), ("+", new)) if old != new else ()
    diff = tuple(f"{sign} etcd.local.imageTag: {tag}" for sign, tag in tags if tag)
    subject = "kube-system/ConfigMap/kubeadm-config"
    return AnnouncedChange(step=step.id, kind="object", subject=subject, diff=diff)


def _renewals(step: Step, before: ClusterState) -> Iterator[AnnouncedChange]:
    host = before.host(step.action.host)
    for certificate in certificates.renewable(host, before) if host else ():
        yield AnnouncedChange(
            step=step.id,
            kind="file",
            subject=f"{step.action.host}:{certificate.where}",
            diff=(f"~ renews the certificate that expires on {iso_date(certificate.not_after)}",),
        )

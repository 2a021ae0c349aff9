"""Build the notifications of `pawl check scan --notify`: one per owner and channel."""

import hashlib
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping

import msgspec

from pawl.check.inventory.report import Inventory
from pawl.check.lint.finding import Report
from pawl.check.ownership import Contact, Ownership
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.notification import Notification
from pawl.core.model.plural import counted
from pawl.core.model.text import single_line

UNKNOWN_OWNER = "unknown"
_ADDRESS = re.compile(r"[\w.+'-]+@([\w.-]+)", re.ASCII)
"""Matches exactly one email address. A mail server would treat "eve@a.example,lea@b.example" as two
recipients."""


class FindingsNotification(Notification, frozen=True, kw_only=True):
    """A notification that lists one owner's warnings and blockers.

    Attributes:
        target: The minor version that the cluster was scanned for, such as "1.37".
        complete: Whether the scan could read all sources.
    """

    kind: str = "findings"
    findings: tuple[Finding, ...]
    target: str
    complete: bool = True

    @property
    def subject(self) -> str:
        findings = counted(len(self.findings), "finding")
        return f"[pawl] {self.cluster}: {findings} to fix before Kubernetes {self.target}"

    @property
    def text(self) -> str:
        lines = [f"Cluster {self.cluster}, owner {self.owner}."]
        if not self.complete:
            lines.append("The scan could not read all sources, so findings may be missing.")
        return "\n".join([*lines, "", *map(_format_finding, self.findings), ""])


def build_notifications(
    report: Report,
    inventory: Inventory,
    ownership: Ownership,
    *,
    cluster: str,
    today: str,
    mail: Mapping[str, tuple[str, ...]],
) -> tuple[list[FindingsNotification], list[str]]:
    """Group the warnings and blockers of a scan and an inventory by owner and channel.

    Args:
        today: An ISO date. Identical notifications have the same ID on the same day, so that a
            receiver can discard the duplicates of a retried job.
        mail: The allowed recipient domains of each email notifier. This prevents an owner
            annotation from sending email to arbitrary addresses.

    Returns:
        The notifications, and the owners that have findings but no notification channel.
    """
    by_owner: dict[str, list[Finding]] = defaultdict(list)
    for owner, finding in _with_owners(report, inventory, ownership):
        if finding.effective_severity is not Severity.INFO:
            by_owner[single_line(owner) or UNKNOWN_OWNER].append(finding)
    notifications, without_contact = [], []
    for owner, findings in sorted(by_owner.items()):
        findings.sort(key=lambda f: (f.effective_severity.rank, f.subject))
        contacts = contacts_for(owner, ownership, mail)
        if not contacts:
            without_contact.append(owner)
        keys = sorted((f.code, f.subject, f.where, f.effective_severity.rank) for f in findings)
        for contact in contacts:
            identity = msgspec.json.encode((cluster, report.target, owner, contact, today, keys))
            notifications.append(
                FindingsNotification(
                    id=hashlib.sha256(identity).hexdigest()[:32],
                    cluster=cluster,
                    owner=owner,
                    notifier=contact.notifier,
                    to=contact.to,
                    findings=tuple(findings),
                    target=report.target,
                    complete=all(source.waived for source in report.not_read),
                )
            )
    return notifications, without_contact


def contacts_for(
    owner: str, ownership: Ownership, mail: Mapping[str, tuple[str, ...]]
) -> tuple[Contact, ...]:
    """Return the notification channels for an owner.

    The owner's entry in the ownership file takes precedence. Otherwise, an owner that is an email
    address in an allowed domain is emailed directly. All other owners use the default contacts.
    """
    if owner in ownership.owners:
        return ownership.owners[owner]
    if address := _ADDRESS.fullmatch(owner):
        for notifier, domains in mail.items():
            if address[1].lower() in domains:
                return (Contact(notifier=notifier, to=(owner,)),)
    return ownership.default


def _with_owners(
    report: Report, inventory: Inventory, ownership: Ownership
) -> Iterator[tuple[str, Finding]]:
    """Yield each finding with its owner, which is "" if it is unknown."""
    for f in report.findings:
        remedy = f.remedy or (f"Use {f.replacement}." if f.replacement else "")
        common = {name: getattr(f, name) for name in Finding.__struct_fields__}
        owner = f.owner or ownership.find_owner(f.kind, f.namespace, f.name)
        yield owner, msgspec.structs.replace(Finding(**common), remedy=single_line(remedy))
    owners = {client.ref: client.owner for client in inventory.clients}
    for client in inventory.clients:
        if client.release:
            owners.setdefault(f"Helm release {client.release}", client.owner)
    for finding in inventory.findings:
        yield owners.get(finding.subject, ""), finding


def _format_finding(finding: Finding) -> str:
    breaks = f" (breaks at {finding.minor})" if finding.minor else ""
    heading = f"- {finding.effective_severity} {finding.code}: {finding.subject}{breaks}"
    lines = (heading, finding.where, finding.message, finding.remedy, single_line(finding.waived))
    return "\n  ".join(filter(None, lines))

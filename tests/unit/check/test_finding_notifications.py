"""`pawl check scan --notify`: routing findings to their owners, and delivery failures."""

import pytest
from msgspec.structs import replace

from pawl.app.check.notify import deliver
from pawl.check.inventory.report import Client, Inventory
from pawl.check.lint.finding import LintFinding, NotRead, Report
from pawl.check.notifications import FindingsNotification, build_notifications, contacts_for
from pawl.check.ownership import Contact, OwnerRule, Ownership
from pawl.check.ports.notifier import Undeliverable
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.notification import Notification

OWNERSHIP = Ownership(
    rules=(OwnerRule(owner="ada", namespace="web"),),
    owners={"ada": (Contact(notifier="mail", to=("ada@example.com",)), Contact(notifier="ops"))},
    default=(Contact(notifier="chat"),),
)
JOB = LintFinding(
    code="api-removed", severity=Severity.BLOCKER, path="live", line=0, message="is removed",
    api_version="batch/v1beta1", kind="CronJob", namespace="web", name="a", replacement="batch/v1",
)  # fmt: skip
REPORT = Report(
    target="1.37",
    release_data_as_of="",
    findings=(JOB, replace(JOB, owner="bob"), replace(JOB, owner="cy", severity=Severity.INFO)),
)
CLIENT = Client(
    kind="Deployment", namespace="web", name="x", service_account="x", owner="ada", release="web/x"
)
CHART = Finding(
    code="C", severity=Severity.WARNING, subject="Helm release web/x", message="m", remedy="r"
)
INVENTORY = Inventory(server="", path=(), as_of="", clients=(CLIENT,), findings=(CHART,))


def build(
    report: Report = REPORT, ownership: Ownership = OWNERSHIP, today: str = "2026-11-18"
) -> tuple[list[FindingsNotification], list[str]]:
    return build_notifications(report, INVENTORY, ownership, cluster="shop", today=today, mail={})


def test_each_owner_gets_their_warnings_and_blockers_on_each_channel() -> None:
    notifications, without_contact = build()
    assert [(n.owner, n.route, [f.code for f in n.findings]) for n in notifications] == [
        ("ada", "mail ada@example.com", ["api-removed", "C"]),
        ("ada", "ops", ["api-removed", "C"]),
        ("bob", "chat", ["api-removed"]),
    ]
    assert "Use batch/v1." in notifications[0].text
    assert without_contact == []


def test_owner_without_a_channel_is_reported() -> None:
    assert build(ownership=replace(OWNERSHIP, default=()))[1] == ["bob"]


def test_id_repeats_only_for_the_same_findings_on_the_same_day() -> None:
    ids = {n.id for n in build()[0]}
    assert len(ids) == 3
    assert ids == {n.id for n in build()[0]}
    assert ids.isdisjoint(n.id for n in build(today="2026-11-19")[0])
    assert ids.isdisjoint(n.id for n in build(replace(REPORT, findings=()))[0])


def test_incomplete_scan_is_mentioned() -> None:
    incomplete = replace(REPORT, not_read=(NotRead(path="helm", why="403"),))
    assert "missing" in build(incomplete)[0][0].text
    assert "missing" not in build()[0][0].text


def test_email_is_sent_only_to_allowed_domains() -> None:
    mail = {"mail": ("example.com",)}
    assert contacts_for("eve@example.com", OWNERSHIP, mail)[0].to == ("eve@example.com",)
    assert contacts_for("eve@elsewhere.org", OWNERSHIP, mail) == OWNERSHIP.default


@pytest.mark.anyio
async def test_failed_or_undefined_notifier_does_not_block_the_others() -> None:
    delivered = []

    class RejectsEmail:
        name = "any"

        async def send(self, notification: Notification) -> None:
            if notification.to:
                raise Undeliverable("550")
            delivered.append(notification.owner)

    failed, undefined = await deliver(build()[0], dict.fromkeys(("mail", "chat"), RejectsEmail()))
    assert "550" in failed
    assert "ops" in undefined
    assert delivered == ["bob"]

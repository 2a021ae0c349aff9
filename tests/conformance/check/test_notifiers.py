"""Tests the `Notifier` port against real SMTP and HTTPS servers on loopback."""

import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.app.reporting.notifications import notify_status, run_notifications
from pawl.app.wiring import open_session
from pawl.check.adapters.notify import (
    EmailNotifier,
    SlackNotifier,
    WebhookNotifier,
    build_notifiers,
)
from pawl.check.adapters.notify.secrets import Secret
from pawl.check.notifications import FindingsNotification
from pawl.check.ports.notifier import Undeliverable
from pawl.core.model.errors import ConfigError
from pawl.core.model.events import Resumed
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.settings.notifiers import NotifierConfig
from pawl.web.tracked_cluster import TrackedCluster
from support.notification_receivers import Mailbox, Posts, https, smtp
from support.pki import Authority
from support.sites import Site

pytestmark = pytest.mark.anyio
TOKEN = "T0P-s3cret"
FINDING = Finding(
    code="api-removed", severity=Severity.BLOCKER, minor="1.37",
    subject="CronJob web/report", message="batch/v1beta1 is <gone> & done",
    remedy="Use batch/v1.",
)  # fmt: skip
NOTIFICATION = FindingsNotification(
    id="0123456789abcdef", cluster="shop", owner="ada", notifier="n",
    to=("ada@example.com", "bob@example.com"), findings=(FINDING,), target="1.37",
)  # fmt: skip


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> tuple[Authority, Path, Path]:
    authority = Authority(tmp_path_factory.mktemp("pki"))
    return authority, *authority.issue("receiver")


@pytest.fixture
def mailbox(pki: tuple[Authority, Path, Path]) -> Iterator[Mailbox]:
    with smtp(pki[1], pki[2]) as box:
        yield box


@pytest.fixture
def posts(pki: tuple[Authority, Path, Path]) -> Iterator[Posts]:
    with https(pki[1], pki[2]) as received:
        yield received


def mail(
    pki: tuple[Authority, Path, Path], port: int, scheme: str = "smtp", ca: str = ""
) -> EmailNotifier:
    config = NotifierConfig(
        name="mail", kind="email", sender="pawl@example.com", ca=ca or str(pki[0].ca)
    )
    return EmailNotifier(config, Secret(f"{scheme}://pawl:{TOKEN}@127.0.0.1:{port}"))


@pytest.mark.parametrize(("host", "is_local"), [("127.0.0.1", True), ("127.1", False)])
async def test_only_a_local_relay_may_refuse_tls(
    mailbox: Mailbox, host: str, is_local: bool
) -> None:
    """pawl does not recognize the abbreviated address as localhost."""
    mailbox.refuse["STARTTLS"] = "502 not implemented"
    config = NotifierConfig(name="mail", kind="email", sender="pawl@example.com")
    with nullcontext() if is_local else pytest.raises(Undeliverable, match="502"):
        await EmailNotifier(config, Secret(f"smtp://{host}:{mailbox.port}")).send(NOTIFICATION)
    assert bool(mailbox.mails) == is_local


async def test_email_is_sent_over_starttls_with_the_finding_details(
    pki: tuple[Authority, Path, Path], mailbox: Mailbox
) -> None:
    await mail(pki, mailbox.port).send(NOTIFICATION)
    ((sender, recipients, message),) = mailbox.mails
    assert mailbox.encrypted == [True]
    assert mailbox.logins == [("pawl", TOKEN)]
    assert (sender, recipients) == ("pawl@example.com", ["ada@example.com", "bob@example.com"])
    assert message["Subject"] == "[pawl] shop: 1 finding to fix before Kubernetes 1.37"
    assert message["Message-ID"] == "<0123456789abcdef@pawl.invalid>"
    text = message.get_content()
    for part in ("CronJob web/report", "breaks at 1.37", "Use batch/v1."):
        assert part in text
    assert TOKEN not in message.as_string()


async def test_email_is_sent_over_implicit_tls(pki: tuple[Authority, Path, Path]) -> None:
    with smtp(pki[1], pki[2], implicit=True) as box:
        await mail(pki, box.port, scheme="smtps").send(NOTIFICATION)
        assert box.encrypted == [True]


async def test_password_is_not_sent_to_an_untrusted_mail_server(
    pki: tuple[Authority, Path, Path], mailbox: Mailbox, tmp_path: Path
) -> None:
    other = Authority(tmp_path)
    with pytest.raises(Undeliverable, match="is unreachable"):
        await mail(pki, mailbox.port, ca=str(other.ca)).send(NOTIFICATION)
    assert mailbox.mails == []
    assert mailbox.logins == []


@pytest.mark.parametrize("command", ["AUTH", "MAIL", "RCPT", "STARTTLS"])
async def test_smtp_error_does_not_contain_the_password(
    pki: tuple[Authority, Path, Path], mailbox: Mailbox, command: str
) -> None:
    mailbox.refuse[command] = f"550 no, {TOKEN}"
    with pytest.raises(Undeliverable) as refused:
        await mail(pki, mailbox.port).send(NOTIFICATION)
    assert TOKEN not in str(refused.value)
    assert mailbox.mails == []


async def test_address_cannot_inject_headers(
    pki: tuple[Authority, Path, Path], mailbox: Mailbox
) -> None:
    import msgspec

    evil = msgspec.structs.replace(NOTIFICATION, to=("a@example.com\nBcc: b@example.com",))
    with pytest.raises(Undeliverable, match="cannot send to"):
        await mail(pki, mailbox.port).send(evil)
    no_recipients = msgspec.structs.replace(NOTIFICATION, to=())
    with pytest.raises(Undeliverable, match="no address for ada"):
        await mail(pki, mailbox.port).send(no_recipients)
    assert mailbox.mails == []


async def test_webhook_receives_the_full_notification_with_an_idempotency_key(
    pki: tuple[Authority, Path, Path], posts: Posts
) -> None:
    hook = WebhookNotifier("ops", Secret(f"{posts.url}/hook/{TOKEN}"), ca=str(pki[0].ca))
    await hook.send(NOTIFICATION)
    ((path, headers, body),) = posts.received
    assert path == f"/hook/{TOKEN}"
    assert headers["Idempotency-Key"] == NOTIFICATION.id
    assert body["schema"] == 1
    assert body["findings"][0]["subject"] == "CronJob web/report"
    assert body["text"] == NOTIFICATION.text


@pytest.mark.parametrize("status", [302, 404, 429, 500])
async def test_non_2xx_status_is_undeliverable_without_leaking_the_url(
    pki: tuple[Authority, Path, Path], posts: Posts, status: int
) -> None:
    posts.status = [status]
    hook = WebhookNotifier("ops", Secret(f"{posts.url}/hook/{TOKEN}"), ca=str(pki[0].ca))
    with pytest.raises(Undeliverable, match=f"ops returned HTTP {status}") as refused:
        await hook.send(NOTIFICATION)
    assert TOKEN not in str(refused.value)
    assert len(posts.received) == 1


async def test_unreachable_receiver_is_undeliverable_without_leaking_the_url() -> None:
    hook = WebhookNotifier("ops", Secret(f"https://127.0.0.1:1/{TOKEN}"), timeout=2.0)
    with pytest.raises(Undeliverable) as refused:
        await hook.send(NOTIFICATION)
    assert TOKEN not in f"{refused.value} {refused.value.__cause__} {hook.__dict__}"


async def test_slack_text_is_escaped_and_truncated(
    pki: tuple[Authority, Path, Path], posts: Posts
) -> None:
    import msgspec

    chat = SlackNotifier("chat", Secret(f"{posts.url}/x"), ca=str(pki[0].ca))
    await chat.send(NOTIFICATION)
    text = posts.received[0][2]["text"]
    assert "batch/v1beta1 is &lt;gone&gt; &amp; done" in text
    many = (FINDING,) * 60
    await chat.send(msgspec.structs.replace(NOTIFICATION, findings=many))
    assert len(posts.received[1][2]["text"]) < 4_000
    assert "and more" in posts.received[1][2]["text"]


# Run notifications


async def test_run_notification_is_sent_once_by_the_runner_or_the_web_ui(
    pki: tuple[Authority, Path, Path], posts: Posts, tmp_path: Path
) -> None:
    """Also covers a runner that is killed before or after it sends the notification."""
    hook = {"name": "ops", "kind": "webhook", "ca": str(pki[0].ca)}
    hook["url_file"] = write_secret(tmp_path / "url", f"{posts.url}/hook")
    site = Site(
        tmp_path, "shop", web_ui={"url": "https://pawl.example"},
        notifiers=[hook | {"runs": True}],
    )  # fmt: skip

    async def notify_from_runner() -> None:
        async with (
            open_session(site.file, offline=True) as session,
            run_notifications(session, site.plan.digest, retry_delays=()),
        ):
            pass  # A run that ends immediately.

    async def notify_from_web_ui() -> None:
        seen = TrackedCluster(site.file, "shop")
        await seen.poll(time.time())
        await notify_status(seen.session, seen.summary, seen.status)
        await seen.aclose()

    site.planned()
    await notify_from_web_ui()
    site.approved().with_started_run(3).ended("paused", "The gates have failed.")
    posts.status = [503]  # Simulate a crash before the notification was accepted.
    await notify_from_runner()
    posts.status = [200]
    for _ in range(2):
        await notify_from_runner()
        await notify_from_web_ui()
    site.journal.append(Resumed(at=time.time(), run=site.run, by="lea"))
    site.ended("paused", "The gates have failed.")
    await notify_from_runner()
    site.journal.append(Resumed(at=time.time(), run=site.run, by="lea"))
    site.ended("done", "All done.")
    await notify_from_runner()
    await notify_from_web_ui()
    verify_step = replace(site.plan.steps[-1], id="rollback/verify", after=())
    digest = site.plan.digest
    rollback = replace(site.plan, kind="rollback", steps=(verify_step,)).with_digest()
    site.plan, site.run = rollback, "run-back"
    site.with_completed_run()
    await notify_from_runner()
    notifications = [body for _, _, body in posts.received]
    assert [body["status"] for body in notifications] == [
        "waits for the approval plan", "is paused", "is paused", "is paused", "is upgraded",
        "was rolled back",
    ]  # fmt: skip
    assert notifications[1]["id"] == notifications[2]["id"] != notifications[3]["id"]
    assert f"pawl approve --config {site.file} {digest[:12]}\n" in notifications[0]["text"]
    assert f"pawl approve {digest[:12]}" not in notifications[0]["text"], (
        "the reason must not repeat the command"
    )
    assert f"https://pawl.example/cluster/shop/plan/{digest}\n" in notifications[0]["text"]
    assert f"pawl run --config {site.file} run-shop\n" in notifications[2]["text"]
    assert "https://pawl.example/cluster/shop\n" in notifications[2]["text"]


async def test_pending_plan_is_announced_even_if_a_newer_plan_exists(
    pki: tuple[Authority, Path, Path], posts: Posts, tmp_path: Path
) -> None:
    hook = {"name": "ops", "kind": "webhook", "ca": str(pki[0].ca)}
    hook["url_file"] = write_secret(tmp_path / "url", f"{posts.url}/hook")
    site = Site(tmp_path, "shop", notifiers=[hook | {"runs": True}])
    older = site.planned().plan
    site.plan = replace(older, steps=older.steps[:-1]).with_digest()
    site.planned()
    for _ in range(2):
        async with (
            open_session(site.file, offline=True) as session,
            run_notifications(session, older.digest),
        ):
            pass
    ((_, _, body),) = posts.received
    assert older.digest[:12] in body["text"]


async def test_failed_run_notification_is_retried(
    pki: tuple[Authority, Path, Path], posts: Posts, tmp_path: Path
) -> None:
    """Many runs can end at once, and a chat service accepts one message per second."""
    url = write_secret(tmp_path / "url", f"{posts.url}/runs")
    hook = {"name": "ops", "kind": "webhook", "url_file": url, "ca": str(pki[0].ca)}
    site = Site(tmp_path, "shop", notifiers=[hook | {"runs": True}])
    site.planned().approved().with_started_run(3).ended("failed", "The disk is full.")
    posts.status = [429, 200]
    async with (
        open_session(site.file, offline=True) as session,
        run_notifications(session, site.plan.digest, retry_delays=(0.0, 0.0)),
    ):
        pass
    assert [body["status"] for _, _, body in posts.received] == 2 * ["has failed"]


async def test_run_continues_when_a_notification_fails(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    hook = {"name": "ops", "kind": "webhook", "url_file": str(tmp_path / "not-there")}
    site = Site(tmp_path, "shop", notifiers=[hook | {"runs": True}])
    site.planned().approved().with_started_run(3).ended("paused", "The gates have failed.")
    async with (
        open_session(site.file, offline=True) as session,
        run_notifications(session, site.plan.digest),
    ):
        pass
    assert "notification failed: " in capsys.readouterr().err


# Notifiers configured in pawl.yaml


def write_secret(path: Path, text: str, mode: int = 0o600) -> str:
    path.write_text(text + "\n")
    path.chmod(mode)
    return str(path)


async def test_secrets_come_from_a_file_or_the_environment(
    pki: tuple[Authority, Path, Path], posts: Posts, mailbox: Mailbox, tmp_path: Path
) -> None:
    notifiers = build_notifiers(
        [
            NotifierConfig(name="a", kind="slack", ca=str(pki[0].ca),
                           url_file=write_secret(tmp_path / "url", f"{posts.url}/a")),
            NotifierConfig(name="b", kind="webhook", ca=str(pki[0].ca), url_env="HOOK"),
            NotifierConfig(name="c", kind="email", ca=str(pki[0].ca), url_env="SMTP",
                           sender="p@example.com"),
        ],
        agent="pawl/test",
        environment={"HOOK": f"{posts.url}/b",
                     "SMTP": f"smtp://u%40x:{TOKEN}%2F@127.0.0.1:{mailbox.port}"},
    )  # fmt: skip
    for notifier in notifiers.values():
        await notifier.send(NOTIFICATION)
    assert [path for path, _, _ in posts.received] == ["/a", "/b"]
    assert mailbox.logins == [("u@x", f"{TOKEN}/")]
    assert TOKEN not in repr(notifiers["c"].__dict__)


def test_all_invalid_notifiers_are_reported_together(tmp_path: Path) -> None:
    open_file = write_secret(tmp_path / "open", f"https://hooks.example/{TOKEN}", mode=0o644)
    plain = write_secret(tmp_path / "plain", f"http://hooks.example/{TOKEN}")
    with pytest.raises(ConfigError) as refused:
        build_notifiers(
            [
                NotifierConfig(name="open", kind="webhook", url_file=open_file),
                NotifierConfig(name="plain", kind="webhook", url_file=plain),
                NotifierConfig(name="unset", kind="slack", url_env="NOT_SET"),
                NotifierConfig(name="none", kind="slack"),
                NotifierConfig(name="mail", kind="email", url_env="SLASH", sender="p@example.com"),
                NotifierConfig(name="user", kind="email", url_env="USER", sender="p@example.com"),
            ],
            agent="pawl/test",
            environment={"SLASH": f"smtp://u:{TOKEN}/@mail", "USER": "smtp://u@mail"},
        )  # fmt: skip
    text = str(refused.value)
    for name in ("open", "plain", "unset", "none", "mail", "user"):
        assert f"- {name}: " in text
    assert TOKEN not in text

"""`pawl check watch`: new and resolved findings, notifications, and the polling loop."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import anyio
import httpx2
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pawl.app.check.watch_loop import Watcher, WatcherSettings
from pawl.check.adapters.metrics import MetricsServer
from pawl.check.adapters.sqlite_history import SqliteHistory
from pawl.check.inventory.report import Client, Inventory
from pawl.check.lint.finding import LintFinding
from pawl.check.ownership import Ownership, decode
from pawl.check.ports.notifier import Undeliverable
from pawl.check.watch.events import AnyEvent, Appeared, Notified, Resolved, RoundCompleted
from pawl.check.watch.metrics import exposition
from pawl.check.watch.notifications import (
    FindingsNotification,
    contacts_for,
    days_left,
    due_notifications,
)
from pawl.check.watch.state import WatchState, compare, replay_history
from pawl.check.watch.tracked_finding import RoundResult, TrackedFinding, from_inventory, from_scan
from pawl.core.model.errors import ConfigError, PawlError, Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Finding, Severity, Subject

DAY = 86_400.0
NOW = 1_795_000_000.0  # 2026-11-18

OWNERSHIP = decode(
    {
        "owners": {
            "ada": [{"notifier": "mail", "to": ["ada@example.com"]}, {"notifier": "chat"}],
            "bob": [{"notifier": "mail", "to": ["bob@example.com"]}],
        },
        "default": [{"notifier": "chat"}],
    },
    "owners.yaml",
)


def make_finding(
    key: str, owner: str = "ada", severity: Severity = Severity.WARNING
) -> TrackedFinding:
    return TrackedFinding(
        key=key, source="pawl check scan", code="api-removed", severity=severity,
        subject=f"CronJob web/{key}", message="gone", owner=owner,
    )  # fmt: skip


def round_result(*keys: str, unread: bool = False, owner: str = "ada") -> RoundResult:
    lost = (Unread(source="CRDs", why="403"),) if unread else ()
    return RoundResult(
        findings=tuple(make_finding(k, owner) for k in keys),
        unread=lost,
        server="1.36.0",
        target="1.37",
    )


def after(*rounds: RoundResult) -> WatchState:
    state = WatchState()
    for number, item in enumerate(rounds):
        for event in compare(state, item, NOW + number, 1.0):
            state.apply(event)
    return state


# -- what a round changes --------------------------------------------------------------------


def test_findings_appear_resolve_and_reappear() -> None:
    state = after(round_result("a", "b"))
    events = compare(state, round_result("b", "c"), NOW, 1.0)
    assert [e.finding.key for e in events if isinstance(e, Appeared)] == ["c"]
    assert [e.key for e in events if isinstance(e, Resolved)] == ["a"]
    assert "a" in after(round_result("a"), round_result(), round_result("a")).open


def test_incomplete_round_resolves_nothing() -> None:
    events = compare(after(round_result("a")), round_result("b", unread=True), NOW, 1.0)
    assert not [e for e in events if isinstance(e, Resolved)]
    assert [e.unread for e in events if isinstance(e, RoundCompleted)] == [("CRDs",)]


@settings(max_examples=60)
@given(st.lists(st.tuples(st.sets(st.sampled_from("abcde")), st.booleans()), max_size=6))
def test_open_findings_are_those_seen_since_the_last_complete_round(
    rounds: list[tuple[set[str], bool]],
) -> None:
    expected: set[str] = set()
    for keys, unread in rounds:
        expected = expected | keys if unread else set(keys)
    state = after(*(round_result(*sorted(keys), unread=unread) for keys, unread in rounds))
    assert set(state.open) == expected


def test_finding_key_ignores_timestamps_but_includes_severity() -> None:
    def key(message: str, severity: Severity = Severity.WARNING, api: str = "y") -> str:
        finding = Finding(code="PAWL-A007", severity=severity, subject="Deployment web/x",
                          message=message, remedy="r", about=Subject(part=api))  # fmt: skip
        inventory = Inventory(server="", path=(), as_of="", findings=(finding,))
        return from_inventory(inventory)[0].key

    first = key("x called v1beta1/y (last 2026-11-20T10:00:00Z).")
    assert first == key("x called v1beta1/y (last 2026-11-21T11:30:00Z).")
    assert first != key("x called v1beta1/z (last 2026-11-20T10:00:00Z).", api="z")
    assert first == key("a reworded message")
    assert first != key("x called v1beta1/y (last 2026-11-20T10:00:00Z).", Severity.BLOCKER)


def test_tracked_findings_have_owners_and_exclude_info() -> None:
    client = Client(kind="Deployment", namespace="web", name="x", service_account="x", owner="ada",
                    release="web/x")  # fmt: skip

    def finding(subject: str, severity: Severity) -> Finding:
        return Finding(code="C", severity=severity, subject=subject, message="m", remedy="r")

    inventory = Inventory(
        server="", path=(), as_of="", clients=(client,),
        findings=(finding("Deployment web/x", Severity.WARNING),
                  finding("Helm release web/x", Severity.BLOCKER),
                  finding("Deployment web/y", Severity.INFO)),
    )  # fmt: skip
    assert [(s.subject, s.owner) for s in from_inventory(inventory)] == [
        ("Deployment web/x", "ada"),
        ("Helm release web/x", "ada"),
    ]
    lint = LintFinding(code="api-removed", severity=Severity.BLOCKER, path="live/web/CronJob/r",
                       line=0, api_version="batch/v1beta1", kind="CronJob", message="gone",
                       owner="ada", waived="waived by bob")  # fmt: skip
    (item,) = from_scan((lint, msgspec.structs.replace(lint, severity=Severity.INFO)))
    assert item.severity is Severity.WARNING, "a waived blocker is a warning"


# -- notifications ---------------------------------------------------------------------------


def notifications(
    state: WatchState, at: float = NOW, **more: object
) -> tuple[FindingsNotification, ...]:
    given: dict[str, object] = {"cluster": "shop", "target": "1.37", **more}
    return due_notifications(state, OWNERSHIP, at, **given)  # type: ignore[arg-type]


def delivered(state: WatchState, sent: Iterable[FindingsNotification], at: float = NOW) -> None:
    for item in sent:
        keys = tuple(s.key for s in item.new)
        state.apply(
            Notified(at=at, notification=item.id, route=item.route, owner=item.owner, keys=keys)
        )


def test_each_owner_gets_one_notification_per_route() -> None:
    state = after(round_result("a", "b"))
    first = notifications(state)
    assert [(x.route, [s.key for s in x.new]) for x in first] == [
        ("chat", ["a", "b"]),
        ("mail ada@example.com", ["a", "b"]),
    ]
    delivered(state, first)
    assert notifications(state) == ()
    for event in compare(state, round_result("a", "b", "c"), NOW, 1.0):
        state.apply(event)
    again = notifications(state)
    assert [[s.key for s in x.new] for x in again] == [["c"], ["c"]]
    assert "Still open:" in again[0].text


def test_failed_notification_is_resent_with_the_same_id() -> None:
    state = after(round_result("a"))
    chat, mail = notifications(state)
    delivered(state, [chat])
    assert notifications(state) == (mail,)
    assert notifications(state, at=NOW + DAY)[0].id == mail.id


def test_reappearing_finding_is_notified_again() -> None:
    state = after(round_result("a"))
    delivered(state, notifications(state))
    for number, item in enumerate((round_result(), round_result("a"))):
        for event in compare(state, item, NOW + number, 1.0):
            state.apply(event)
    assert [[s.key for s in x.new] for x in notifications(state)] == [["a"], ["a"]]


def test_new_owner_is_notified() -> None:
    state = after(round_result("a", owner="ada"))
    delivered(state, notifications(state))
    for event in compare(state, round_result("a", owner="bob"), NOW, 1.0):
        state.apply(event)
    assert [x.route for x in notifications(state)] == ["mail bob@example.com"]


def test_digest_repeats_open_findings_after_its_interval() -> None:
    state = after(round_result("a"))
    delivered(state, notifications(state))
    assert notifications(state, at=NOW + 6.9 * DAY) == ()
    digest = notifications(state, at=NOW + 7.1 * DAY)
    assert {x.kind for x in digest} == {"digest"}
    assert "1 open finding" in digest[0].subject
    delivered(state, digest, at=NOW + 7.1 * DAY)
    assert notifications(state, at=NOW + 8 * DAY) == ()
    assert notifications(state, at=NOW + 20 * DAY, digest_days=0.0) == ()
    for event in compare(state, round_result(), NOW, 1.0):
        state.apply(event)
    assert notifications(state, at=NOW + 90 * DAY) == (), "no digest without open findings"


def test_notification_includes_the_deadline() -> None:
    notification = notifications(after(round_result("a")), deadline="2026-12-18")[0]
    assert notification.days_left == 30
    assert "planned for 2026-12-18, in 30 days" in notification.text
    assert notification.subject.endswith("due 2026-12-18")
    assert days_left("", NOW) is None
    assert (
        "was planned for" in notifications(after(round_result("a")), deadline="2026-11-01")[0].text
    )


def test_email_is_sent_only_to_allowed_domains() -> None:
    mail = {"mail": ("example.com",)}
    assert contacts_for("eve@example.com", OWNERSHIP, mail)[0].to == ("eve@example.com",)
    assert contacts_for("eve@elsewhere.org", OWNERSHIP, mail) == OWNERSHIP.default
    assert contacts_for("x y@example.com", OWNERSHIP, mail) == OWNERSHIP.default
    assert contacts_for("", Ownership(), mail) == ()
    assert contacts_for("ada", OWNERSHIP, {})[0].to == ("ada@example.com",)


# -- metrics ---------------------------------------------------------------------------------


def test_metric_labels_are_truncated() -> None:
    text = exposition(after(round_result("a", owner="x" * 500)), version="1.0", cluster="shop")
    assert f'owner="{"x" * 200}"' in text


def test_exposition_counts_and_escapes() -> None:
    state = after(
        round_result("a", "b", owner='say "hi"\\\n'), round_result("a", "b", owner="x", unread=True)
    )
    delivered(state, [msgspec.structs.replace(notifications(after(round_result("a")))[0], new=())])
    text = exposition(state, version="1.0", cluster="shop", deadline="2027-01-31")
    line = re.compile(r'^[a-z_]+\{([a-z]+="(\\.|[^"\\\n])*",?)*\} [0-9.e+]+$')
    for sample in text.splitlines():
        assert sample.startswith("# ") or line.match(sample), sample
    assert 'pawl_watch_rounds_total{cluster="shop",outcome="incomplete"} 1' in text
    assert (
        'pawl_watch_notifications_total{cluster="shop",notifier="chat",outcome="delivered"} 1'
        in text
    )
    assert re.search(r"pawl_watch_findings\{.*owner=.x.*\} 2", text)
    assert "pawl_watch_deadline_timestamp_seconds" in text


# -- the loop --------------------------------------------------------------------------------


class FakeNotifier:
    """A notifier that records its notifications, or fails while `broken` is set."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.sent: list[FindingsNotification] = []
        self.broken = False
        self.entered = anyio.Event()
        self.gate: anyio.Event | None = None

    async def send(self, notification: FindingsNotification) -> None:
        self.entered.set()
        if self.gate:
            await self.gate.wait()
        if self.broken:
            raise Undeliverable(f"notifier {self.name} answered HTTP 500")
        self.sent.append(notification)


class FakeClock:
    """A clock that advances only in sleep(), and sets `stop` after `rounds` sleeps."""

    def __init__(self) -> None:
        self.time, self.sleeps = NOW, 0
        self.stop: anyio.Event | None = None
        self.rounds = 3

    def now(self) -> float:
        return self.time

    async def sleep(self, seconds: float) -> None:
        self.time += seconds
        self.sleeps += 1
        if self.stop and self.sleeps >= self.rounds:
            self.stop.set()
        await anyio.sleep(0)


class FakeScan:
    """Returns each result in turn and repeats the last one. A result that is an error is raised."""

    def __init__(self, *answers: RoundResult | PawlError) -> None:
        self.answers = list(answers)

    async def __call__(self) -> RoundResult:
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, PawlError):
            raise answer
        return answer


def watcher(
    path: Path,
    scan: Callable[[], Awaitable[RoundResult]],
    clock: FakeClock,
    *fakes: FakeNotifier,
) -> Watcher:
    return Watcher(
        scan=scan, history=SqliteHistory(path / "watch.db"), notifiers={w.name: w for w in fakes},
        ownership=lambda: OWNERSHIP, clock=clock, log=lambda line: None,
        settings=WatcherSettings(cluster="shop", deadline="2027-01-31"),
    )  # fmt: skip


@pytest.mark.anyio
async def test_finding_is_notified_once_across_restarts(tmp_path: Path) -> None:
    chat, mail = FakeNotifier("chat"), FakeNotifier("mail")
    await watcher(tmp_path, FakeScan(round_result("a")), FakeClock(), chat, mail).run_round()
    await watcher(tmp_path, FakeScan(round_result("a")), FakeClock(), chat, mail).run_round()
    assert [len(chat.sent), len(mail.sent)] == [1, 1]
    assert mail.sent[0].to == ("ada@example.com",)


@pytest.mark.anyio
async def test_failed_notifier_is_retried_and_does_not_block_others(tmp_path: Path) -> None:
    chat, mail = FakeNotifier("chat"), FakeNotifier("mail")
    chat.broken = True
    item = watcher(tmp_path, FakeScan(round_result("a")), FakeClock(), chat, mail)
    await item.run_round()
    assert item.state.failed == {"chat": 1}
    assert len(mail.sent) == 1
    chat.broken = False
    await item.run_round()
    assert [len(chat.sent), len(mail.sent)] == [1, 1]


@pytest.mark.anyio
async def test_failed_scan_is_recorded_and_the_loop_continues(tmp_path: Path) -> None:
    clock, stop = FakeClock(), anyio.Event()
    clock.stop = stop
    chat, mail = FakeNotifier("chat"), FakeNotifier("mail")
    scan = FakeScan(Unreachable("no answer"), round_result("a"), round_result("a", "b"))
    item = watcher(tmp_path, scan, clock, chat, mail)
    await item.run(3600.0, stop)
    assert item.state.rounds == {"failed": 1, "complete": 2}
    assert [[s.key for s in x.new] for x in chat.sent] == [["a"], ["b"]]
    assert clock.time == NOW + 3 * 3600.0


@pytest.mark.anyio
async def test_stop_interrupts_a_scan_but_never_a_notification(tmp_path: Path) -> None:
    chat, mail, stop = FakeNotifier("chat"), FakeNotifier("mail"), anyio.Event()
    chat.gate = anyio.Event()
    item = watcher(tmp_path, FakeScan(round_result("a")), FakeClock(), chat, mail)
    async with anyio.create_task_group() as group:
        group.start_soon(item.run, 3600.0, stop)
        await chat.entered.wait()
        stop.set()
        await anyio.wait_all_tasks_blocked()
        assert chat.sent == []
        chat.gate.set()
    assert [len(chat.sent), len(mail.sent)] == [1, 1]
    assert replay_history(SqliteHistory(tmp_path / "watch.db").events()).open[
        "a"
    ].notified_routes == {
        "chat",
        "mail ada@example.com",
    }

    async def endless() -> RoundResult:
        stop_later.set()
        await anyio.sleep_forever()
        raise AssertionError

    stop_later = anyio.Event()
    with anyio.fail_after(5):
        await watcher(tmp_path / "2", endless, FakeClock()).run(3600.0, stop_later)


@pytest.mark.anyio
async def test_unknown_notifier_counts_as_a_failure(tmp_path: Path) -> None:
    item = watcher(tmp_path, FakeScan(round_result("a")), FakeClock(), FakeNotifier("mail"))
    await item.run_round()
    assert item.state.failed == {"chat": 1}


# -- the history and the endpoint ------------------------------------------------------------


def test_history_is_private_append_only_and_validated(tmp_path: Path) -> None:
    import sqlite3

    path = tmp_path / "state" / "watch.db"
    history = SqliteHistory(path)
    events: list[AnyEvent] = [
        Appeared(at=1.0, finding=make_finding("a")),
        RoundCompleted(at=2.0, seconds=1.0, server="1.36.0", target="1.37", finding_count=1),
    ]
    history.append(events)
    assert history.events() == tuple(events)
    assert path.stat().st_mode & 0o777 == 0o600
    for wal in path.parent.iterdir():
        assert wal.stat().st_mode & 0o077 == 0, wal
    db = sqlite3.connect(path)
    for statement in ("UPDATE watch_events SET at = 0", "DELETE FROM watch_events"):
        with pytest.raises(sqlite3.IntegrityError, match="append-only"):
            db.execute(statement)
    db.execute('INSERT INTO watch_events (at, body) VALUES (3, \'{"event":"Unheard"}\')')
    db.commit()
    with pytest.raises(PawlError, match="entry 3"):
        history.events()


@pytest.mark.anyio
async def test_metrics_are_served_and_nothing_else() -> None:
    server = MetricsServer("127.0.0.1:0", lambda: "pawl_up 1\n")
    await server.open()
    base = f"http://{server.address}"
    async with httpx2.AsyncClient(trust_env=False) as client:
        answer = await client.get(f"{base}/metrics")
        assert (answer.status_code, answer.text) == (200, "pawl_up 1\n")
        assert answer.headers["content-type"].startswith("text/plain; version=0.0.4")
        assert (await client.get(f"{base}/healthz")).status_code == 200
        assert (await client.get(f"{base}/etc/passwd")).status_code == 404
        assert (await client.post(f"{base}/metrics")).status_code == 405
    with pytest.raises(ConfigError, match="cannot listen on"):
        await MetricsServer(server.address, lambda: "").open()
    await server.aclose()

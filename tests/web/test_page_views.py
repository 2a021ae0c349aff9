"""Tests the web UI's pages and actions through HTTP requests, with journals on disk."""

import re
import resource
import socket
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from zoneinfo import ZoneInfo

import anyio
import httpx2
import pytest
from anyio import to_thread
from msgspec.structs import replace

from pawl.app.operator_commands import record_plan_author
from pawl.app.reporting.report import record_verdict
from pawl.app.runs.launch import Launcher
from pawl.app.wiring import open_session
from pawl.core.adapters.store import SqliteJournal
from pawl.core.engine.identity import holder_identity
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import ConfigError
from pawl.core.model.events import (
    Approved,
    OutageChanged,
    RegressionsFound,
    RunEnded,
    RunStarted,
)
from pawl.core.model.outages import Outage, Regression
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.overview_page import ClusterFilter, overview_page
from pawl.web.served_clusters import load_served_clusters
from pawl.web.server import MAX_STREAMS_PER_USER, application
from support.sites import (
    LEA,
    RecordingLauncher,
    Site,
    client_with_running_board,
    make_board,
    served_files,
    signed_in_client,
    status_of,
)


def listed_clusters(page: str) -> list[str]:
    return re.findall(r'<a href="/cluster/([^"]+)">', page)


async def needing_attention(client: httpx2.AsyncClient) -> list[str]:
    return listed_clusters((await client.get("/?only=attention")).text)


def test_clusters_that_need_attention_are_listed_first_with_a_reason(tmp_path: Path) -> None:
    Site(tmp_path, "a-idle")
    Site(tmp_path, "b-done").with_completed_run()
    Site(tmp_path, "c-works").planned().approved().with_started_run(3).with_wait_reason(
        "2 of 9 pods moved."
    )
    Site(tmp_path, "d-cut-off").planned().approved().with_started_run(3, alive=False)
    Site(tmp_path, "e-failed").planned().approved().with_started_run(3).ended(
        "failed", "The disk is full."
    )
    opens = datetime.now(UTC) + timedelta(days=3)
    rule = f"FREQ=WEEKLY;BYDAY={opens.strftime('%a')[:2].upper()};BYHOUR=7;BYMINUTE=43"
    policy: dict[str, object] = {"window": [{"rule": rule, "duration": "10h"}]}
    Site(tmp_path, "f-waits", policy).planned().approved().with_waiting_process()
    Site(tmp_path, "h-approved", policy).planned().approved()
    Site(tmp_path, "g-unapproved").planned()

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            page = (await client.get("/")).text
            named = listed_clusters(page)
            order = [
                "e-failed",
                "d-cut-off",
                "g-unapproved",
                "h-approved",
                "c-works",
                "f-waits",
                "a-idle",
                "b-done",
            ]
            assert named == order
            assert "--config" not in page, "the commands are on the clusters' pages"
            assert page.count("The run begins on") == 1, "nothing starts h-approved"
            for words in (
                "failed: 1",
                "The disk is full.",
                "2 of 9 pods moved.",
            ):
                assert words in page
            assert re.search(rf"{opens:%a}[^<]*07:43", page), "the next window is shown"
            only = (await client.get("/?only=attention&name=FAIL")).text
            assert listed_clusters(only) == ["e-failed"]

    anyio.run(run)


def test_approval_records_the_user_and_reason_and_starts_the_run(tmp_path: Path) -> None:
    site, launcher = Site(tmp_path, "shop").planned(), RecordingLauncher()

    async def run() -> None:
        async with signed_in_client(tmp_path, launcher) as client:
            digest = site.plan.digest
            page = (await client.get(f"/cluster/shop/plan/{digest}")).text
            assert "etcd-last-member" in page
            assert "reconnect" in page
            assert await needing_attention(client) == ["shop"]
            form = {"plan": digest, "name": "plan", "reason": "CHG-4711", "run": "yes"}
            response = await client.post("/cluster/shop/approve", data=form)
            assert (response.status_code, response.headers["location"]) == (303, "/cluster/shop")
            assert await needing_attention(client) == []

    anyio.run(run)
    given, _ = site.journal.events("")
    assert isinstance(given, Approved)
    assert (given.by, given.why, given.name) == ("lea", "CHG-4711", "plan")
    assert launcher.runs == [site.plan.digest]


def test_plan_author_cannot_approve_with_the_two_person_rule(tmp_path: Path) -> None:
    """The rule applies only if it is configured."""
    site = Site(tmp_path, "shop").planned()
    form = {"plan": site.plan.digest, "name": "plan"}

    async def run(error: str, **page: object) -> None:
        async with signed_in_client(tmp_path, RecordingLauncher(), page=page) as client:
            shown = (await client.get(f"/cluster/shop/plan/{site.plan.digest}")).text
            assert error in shown
            assert ("/cluster/shop/approve" in shown) == (not error)
            response = await client.post("/cluster/shop/approve", data=form)
            assert response.status_code == (403 if error else 303)

    two = {"require_second_approver": True, "user_header": "X-Forwarded-User"}
    anyio.run(partial(run, "is unknown", **two))

    async def sign_as(name: str) -> None:
        async with open_session(site.file, offline=True) as session:
            record_plan_author(session, site.plan, by=name)

    anyio.run(sign_as, "lea@laptop")
    anyio.run(partial(run, "lea created", **two))
    anyio.run(partial(run, "", require_second_approver=False))


def test_finished_run_is_summarized_without_reading_all_events(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").with_completed_run()
    with closing(sqlite3.connect(site.state / "journal.db")) as db:
        db.execute("DROP TRIGGER events_keep")
        between = "run != '' AND id > 5 AND id < (SELECT max(id) - 25 FROM events)"
        assert db.execute(f"UPDATE events SET body = 'unread' WHERE {between}").rowcount > 30
        db.execute("DROP TRIGGER plans_keep")
        db.execute("UPDATE plans SET body = 'unread'")
        db.commit()
    seen = DashboardCluster(site.file, "shop")
    anyio.run(seen.poll, time.time())
    assert (seen.status.kind, seen.status.why) == ("done", "All done.")


def test_commands_are_written_to_the_run_journal(tmp_path: Path) -> None:
    site, launcher = (
        Site(tmp_path, "shop").planned().approved().with_started_run(3),
        RecordingLauncher(),
    )

    async def run() -> None:
        async with signed_in_client(tmp_path, launcher) as client:
            form = {"plan": site.plan.digest, "run": site.run, "resumes": "0", "reason": "incident"}
            assert (await client.post("/cluster/shop/pause", data=form)).status_code == 303
            view = read_run_state(site.journal, site.run)
            assert (view.paused, view.paused_by) == ("incident", "lea")
            early = await client.post("/cluster/shop/resume", data=form)
            assert (early.status_code, "next safe point" in early.text) == (409, True)
            assert launcher.runs == [], "the active runner reads commands from the journal"
            site.ended("paused", "Paused by lea: incident")
            assert (await client.post("/cluster/shop/resume", data=form)).status_code == 303
            assert not read_run_state(site.journal, site.run).paused
            assert launcher.runs == [site.run], "the old process is alive, but has stopped the run"
            assert (await client.post("/cluster/shop/pause", data=form)).status_code == 303
            old = await client.post("/cluster/shop/resume", data=form)
            assert (old.status_code, "resumed" in old.text) == (409, True)
            assert read_run_state(site.journal, site.run).paused, (
                "the run was paused again for a different reason"
            )
            other = await client.post("/cluster/shop/abort", data=form | {"run": "run-before"})
            assert (other.status_code, "changed" in other.text) == (409, True)
            blank = await client.post("/cluster/shop/abort", data=form | {"reason": "  "})
            assert (blank.status_code, "needs a reason" in blank.text) == (409, True)
            assert (await client.post("/cluster/shop/abort", data=form)).status_code == 303
            assert read_run_state(site.journal, site.run).aborted_by == "lea"

    anyio.run(run)
    assert launcher.runs == [site.run], "the new process reads the abort"


@pytest.mark.parametrize(
    ("headers", "form", "status"),
    [
        ({"Sec-Fetch-Site": "cross-site"}, {}, 403),
        ({"X-Forwarded-Groups": "guests"}, {}, 403),
        ({}, {"plan": "0" * 64}, 409),
        ({}, {"plan": "/etc/passwd"}, 409),
        ({}, {"name": "no-such-point"}, 409),
        ({}, {"reason": "x" * 20_000}, 413),
    ],
)
def test_rejected_approval_changes_nothing(
    tmp_path: Path, headers: dict[str, str], form: dict[str, str], status: int
) -> None:
    site = Site(tmp_path, "shop").planned()

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            data = {"plan": site.plan.digest, "name": "plan"} | form
            response = await client.post("/cluster/shop/approve", data=data, headers=headers)
            assert response.status_code == status

    anyio.run(run)
    assert site.journal.events("") == ()


def test_runner_that_exits_before_starting_shows_its_error(tmp_path: Path) -> None:
    """Regression test: without journal events, the page showed the run as ready indefinitely."""
    site = Site(tmp_path, "shop").planned().approved()  # None of its credential files exist.

    async def run() -> None:
        launcher = Launcher()
        async with signed_in_client(tmp_path, launcher) as client:
            await client.post("/cluster/shop/run", data={"plan": site.plan.digest})
            while (await to_thread.run_sync(status_of, site)).kind == "starting":
                await anyio.sleep(0.2)
            launcher.reap()
        async with signed_in_client(tmp_path, launcher) as client:
            row = (await client.get("/?only=attention")).text
            assert listed_clusters(row) == ["shop"]
            assert "api.kubeconfig" in row
            assert ">Start<" in (await client.get("/cluster/shop")).text
        newer = replace(site.plan.source, taken_at=time.time() + 1)
        site.plan = replace(site.plan, source=newer).with_digest()
        site.planned().approved()
        async with signed_in_client(tmp_path, launcher) as client:
            assert "api.kubeconfig" not in (await client.get("/")).text

    anyio.run(run)


def test_start_is_not_offered_while_a_runner_is_launched(tmp_path: Path) -> None:
    site, launcher = Site(tmp_path, "shop").planned().approved(), RecordingLauncher()

    async def run() -> None:
        async with signed_in_client(tmp_path, launcher) as client:
            assert ">Start<" in (await client.get("/cluster/shop")).text
            for _ in range(2):  # A double click.
                response = await client.post("/cluster/shop/run", data={"plan": site.plan.digest})
                assert response.status_code == 303
            assert ">Start<" not in (await client.get("/cluster/shop")).text

    anyio.run(run)
    assert launcher.runs == [site.plan.digest]


def test_all_web_ui_config_errors_are_reported_together(tmp_path: Path) -> None:
    page = {"listen": "nowhere", "trusted_proxies": ["proxy"], "aprove": ["x"]}
    Site(tmp_path, "shop")
    files = served_files(
        tmp_path, url="https://ops.example/pawl/", require_second_approver=True, **page
    )
    with pytest.raises(ConfigError) as caught:
        load_served_clusters(files)
    text = "\n".join(caught.value.problems)
    for words in (
        "web_ui.listen: `nowhere`",
        "`approve`",
        "trusted_proxies[0]: `proxy`",
        "web_ui.url: `https://ops.example/pawl/`",
        "web_ui.user_header:",
    ):
        assert words in text
    with pytest.raises(ConfigError, match="trusted_proxies"):
        load_served_clusters(served_files(tmp_path, approve=["leads"]))


SUGGESTED = re.compile(r"\bpawl (?:approve|rollback|run|report|runs abort)\b[^<]{0,12}")


@pytest.mark.parametrize("state", ["approval", "stopped", "failed", "waits"])
def test_suggested_commands_include_the_config_path(tmp_path: Path, state: str) -> None:
    site = Site(tmp_path, "shop").planned()
    if state != "approval":
        site.approved()
    if state == "stopped":
        site.with_started_run(3, alive=False).with_wait_reason(
            "etcd-last-member is missing: pawl approve 4f2a91."
        )
    if state == "failed":
        site.with_started_run(3).ended("failed", "The disk is full: pawl run.")

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            guest = {"X-Forwarded-Groups": "guests"}
            for path in ("/", "/cluster/shop", f"/cluster/shop/plan/{site.plan.digest}"):
                found = SUGGESTED.findall((await client.get(path, headers=guest)).text)
                assert found or path != "/cluster/shop"
                assert all(" --config " in command for command in found), found

    anyio.run(run)


def test_times_use_the_time_zone_of_the_windows(tmp_path: Path) -> None:
    """Times include the day and zone, because a run can span nights and users may be elsewhere."""
    window = {"rule": "FREQ=DAILY", "duration": 90_000, "zone": "Asia/Kolkata"}
    site = Site(tmp_path, "shop", {"window": [window]})
    site.planned().approved().with_started_run(3).with_probe_results()
    board = Dashboard(load_served_clusters([site.file]))
    here = httpx2.ASGITransport(application(board, RecordingLauncher()), client=("127.0.0.1", 1))

    async def run() -> None:
        await board.poll()
        async with httpx2.AsyncClient(transport=here, base_url="http://localhost") as client:
            page = (await client.get("/cluster/shop")).text
            assert re.search(r"done by [^<]*IST", page, re.IGNORECASE)
            assert "(Asia/Kolkata)" in page
            began = datetime.fromtimestamp(
                site.journal.events(site.run)[0].at, ZoneInfo("Asia/Kolkata")
            )
            assert f"<time>{began:%a %H:}" in page
            assert (await client.get("/cluster/shop/latency")).json()["zone"] == "Asia/Kolkata"
        await board.clusters["shop"].aclose()

    anyio.run(run)


def test_cluster_with_an_invalid_config_is_shown_but_accepts_no_commands(tmp_path: Path) -> None:
    site, launcher = (
        Site(tmp_path, "shop").planned().approved().with_started_run(3, alive=False),
        RecordingLauncher(),
    )
    Site(tmp_path, "valid")
    site.file.write_text(site.file.read_text() + "\nhosst: []\n")

    async def run() -> None:
        async with signed_in_client(tmp_path, launcher) as client:
            for path in ("/", "/cluster/shop", f"/cluster/shop/plan/{site.plan.digest}"):
                response = await client.get(path)
                assert response.status_code == 200
                assert "/cluster/shop/run" not in response.text
            assert "<code>hosts</code>" in (await client.get("/cluster/shop")).text
            refused = await client.post("/cluster/shop/run", data={"plan": site.plan.digest})
            assert (refused.status_code, launcher.runs) == (409, [])

    anyio.run(run)


def test_streams_are_limited_per_user_and_need_a_known_cluster(tmp_path: Path) -> None:
    Site(tmp_path, "shop").planned()
    board = Dashboard(load_served_clusters(served_files(tmp_path, trusted_proxies=["10.0.0.5"])))
    proxy = httpx2.ASGITransport(
        application(board, RecordingLauncher(), stream_lifetime=600), client=("10.0.0.5", 1)
    )

    async def run() -> None:
        await board.poll()
        async with httpx2.AsyncClient(
            transport=proxy, base_url="https://pawl", headers=LEA
        ) as client:
            with anyio.fail_after(60):
                async with anyio.create_task_group() as streams:
                    for _ in range(MAX_STREAMS_PER_USER):
                        streams.start_soon(client.get, "/live/")
                    await anyio.wait_all_tasks_blocked()
                    assert (await client.get("/live/")).status_code == 429
                    streams.cancel_scope.cancel()
            assert (await client.get("/live/cluster/none")).status_code == 404

    anyio.run(run)


def test_stream_ends_so_that_revoked_users_get_no_updates(tmp_path: Path) -> None:
    """The proxy authenticates each request, so pawl cannot see a revocation during a stream."""
    site = Site(tmp_path, "shop").planned()
    board = Dashboard(
        load_served_clusters(served_files(tmp_path, trusted_proxies=["10.0.0.5"], view=["leads"]))
    )
    app = application(board, RecordingLauncher(), stream_lifetime=0.2)
    proxy = httpx2.ASGITransport(app, client=("10.0.0.5", 1))

    async def run() -> None:
        await board.poll()
        async with httpx2.AsyncClient(
            transport=proxy, base_url="https://pawl", headers=LEA
        ) as client:
            for path in ("/", "/cluster/shop", f"/cluster/shop/plan/{site.plan.digest}"):
                with anyio.fail_after(60):
                    text = (await client.get(f"/live{path}")).text
                assert "<hx-partial" in text
                known = {"Last-Event-ID": re.findall("^id: (.+)$", text, re.MULTILINE)[-1]}
                again = await client.get(f"/live{path}", headers=known)
                assert "<hx-partial" not in again.text, "the client already has this update"
                gone = {"X-Forwarded-Groups": "guests"}
                assert (await client.get(f"/live{path}", headers=gone)).status_code == 403
        await board.clusters["shop"].aclose()

    anyio.run(run)


def test_config_is_reloaded_and_its_errors_are_shown(tmp_path: Path) -> None:
    Site(tmp_path, "dev")
    prod = Site(tmp_path, "prod").file
    read = partial(load_served_clusters, served_files(tmp_path))
    board = Dashboard(read())

    async def until(true: Callable[[], object]) -> None:
        with anyio.fail_after(60):
            while not true():
                await anyio.sleep(0.01)

    async def run() -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(board.poll_forever)
            group.start_soon(board.reload_forever, read, 0.01)
            await until(lambda: board.clusters["dev"].status.kind == "idle")
            seen = board.clusters["dev"]
            prod.write_text(prod.read_text().replace("cluster: prod", "cluster: shop"))
            await until(lambda: set(board.clusters) == {"dev", "shop"})
            prod.write_text(
                prod.read_text().replace("web_ui: {}", "web_ui: {scrapers: [10.0.0.9]}")
            )
            await until(lambda: board.config_error)
            shown = overview_page(board, ClusterFilter()).parts["totals"]
            assert "web_ui:" in shown
            assert not board.served.web_ui.scrapers
            served_files(tmp_path, view=["staff"], trusted_proxies=["10.0.0.5"])
            await until(lambda: board.served.web_ui.view == ("staff",) and not board.config_error)
            assert board.clusters["dev"] is seen
            group.cancel_scope.cancel()

    anyio.run(run)


class Unreadable(DashboardCluster):
    """A cluster that fails to open with an unexpected error."""

    async def open(self) -> None:
        raise OSError(24, "Too many open files")


def test_unexpected_error_does_not_stop_polling(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev").planned().approved()
    board = make_board(tmp_path)
    board.clusters = {"broken": Unreadable(site.file, "broken"), **board.clusters}
    anyio.run(board.poll)
    assert "Too many open files" in board.clusters["broken"].status.why
    assert board.clusters["dev"].status.kind == "approved"


def test_cluster_is_still_polled_after_the_clock_is_set_back(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev").planned().approved().with_started_run(3)
    seen = DashboardCluster(site.file, "dev")

    async def run() -> None:
        await seen.poll(time.time() + 86_400.0)
        assert seen.status.kind == "running"
        (site.state / "lock").unlink()
        await seen.poll(time.time())
        assert seen.status.kind == "stopped"

    anyio.run(run)


def test_server_raises_its_open_file_limit(tmp_path: Path) -> None:
    """Each journal needs three file descriptors, so 335 clusters exceed the default of 1,024."""
    file = Site(tmp_path, "dev").file
    serve = [sys.executable, "-m", "pawl", "serve", str(file), "--listen", "127.0.0.1:0"]
    few = ["sh", "-c", 'ulimit -Sn 64; exec "$@"', "sh", *serve]
    with subprocess.Popen(few, stderr=subprocess.PIPE, text=True) as server:
        assert server.stderr is not None
        try:
            assert "shows 1" in server.stderr.readline()
            soft, hard = resource.prlimit(server.pid, resource.RLIMIT_NOFILE)
        finally:
            server.terminate()
        errors = server.stderr.read()  # Python exits with code 120 if the pipe is closed too early.
    assert soft == hard
    assert server.returncode == 0, f"systemd treats any other code as a failure: {errors}"


def test_run_of_a_replaced_container_can_be_restarted(tmp_path: Path) -> None:
    """The new container has a different hostname and cannot check whether the old process is
    alive."""
    gone = holder_identity().replace(socket.gethostname(), "pawl-7d4f", 1)
    site, launcher = (
        Site(tmp_path, "shop").planned().approved().with_started_run(3, by=gone),
        RecordingLauncher(),
    )

    async def run() -> None:
        async with signed_in_client(tmp_path, launcher) as client:
            assert await needing_attention(client) == ["shop"]
            form = {"plan": site.plan.digest, "run": site.run}
            assert (await client.post("/cluster/shop/run", data=form)).status_code == 303

    anyio.run(run)
    assert launcher.runs == [site.run]


def test_replaced_journal_file_is_reopened(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned().approved().with_started_run(3)
    seen = DashboardCluster(site.file, "shop")

    async def run() -> None:
        await seen.poll(0.0)
        assert (seen.status.kind, seen.status.run) == ("running", site.run)
        site.journal.close()
        for file in site.state.glob("journal.db*"):
            file.rename(file.with_name(f"old-{file.name}"))
        await seen.poll(1.0)
        assert not (site.state / "journal.db").exists()
        SqliteJournal(site.state / "journal.db").save_plan(site.plan)
        await seen.poll(2.0)
        assert (seen.status.kind, seen.status.run) == ("approval", "")
        await seen.aclose()

    anyio.run(run)


def test_rollback_and_outages_are_not_shown_as_a_success(tmp_path: Path) -> None:
    site, now = Site(tmp_path, "dev").planned().approved(), time.time()
    outage = Outage(subject="shop/StatefulSet/<store>", started=now - 50, ended=now - 15)
    for event in (
        RunStarted(
            at=now - 60, run=site.run, plan=site.plan.digest, operator="a", is_rollback=True
        ),
        OutageChanged(at=now, run=site.run, outage=outage),
        RunEnded(at=now, run=site.run, outcome="done"),
    ):
        site.journal.append(event)
    board = make_board(tmp_path)

    async def run() -> None:
        async with client_with_running_board(board) as client:
            with anyio.fail_after(60):
                while board.clusters["dev"].status.kind != "rolled-back":
                    await anyio.sleep(0.01)
            assert await needing_attention(client) == ["dev"]
            page = (await client.get("/cluster/dev")).text
            assert "shop/StatefulSet/&lt;store&gt; (35 s)" in page
            assert "Affected applications" in page

    anyio.run(run)


def test_approver_can_accept_a_regression_with_a_reason(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev").planned().approved().with_started_run(3, alive=False)
    found = (Regression(subject="a/Deployment/b", problem="Down."),)
    site.journal.append(RegressionsFound(at=time.time(), run=site.run, regressions=found))
    site.ended("paused", "The application health check failed.")
    form = {"plan": site.plan.digest, "run": site.run, "resumes": "0", "reason": "INC-1"}

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            for change, group, status in (
                ({}, "guests", 403),
                ({"reason": " "}, "leads", 409),
                ({"resumes": "7"}, "leads", 409),
                ({}, "leads", 303),
            ):
                assert "/cluster/dev/accept" in (await client.get("/cluster/dev")).text
                response = await client.post(
                    "/cluster/dev/accept", data=form | change, headers={"X-Forwarded-Groups": group}
                )
                assert response.status_code == status
            assert "/cluster/dev/accept" not in (await client.get("/cluster/dev")).text

    anyio.run(run)
    assert read_run_state(site.journal, site.run).accepted_regressions == {"a/Deployment/b": 0}


def test_outage_that_only_the_prober_saw_is_shown_in_the_list_and_the_table(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev").with_probe_results(failed=30).with_completed_run()
    board = make_board(tmp_path)

    async def run() -> None:
        await board.poll()
        await record_verdict(board.clusters["dev"].session, site.run)
        await board.clusters["dev"].open()
        async with client_with_running_board(board) as client:
            with anyio.fail_after(60):
                while "Affected applications" not in (await client.get("/cluster/dev")).text:
                    await anyio.sleep(0.1)
            page = (await client.get("/")).text
            assert "done with problems" in page
            assert "service web (" in page

    anyio.run(run)

"""After any sequence of operations, the displayed state agrees with the processes and the cluster.

The operations start real pawl processes on a simulated cluster. The model knows only what the
operator has asked for, which processes are alive, who holds the lock, and what the hosts run.
"""

import json
import random
import re
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal

from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.model.events import RunEnded, RunStarted, VerdictRecorded, of_type
from pawl.core.ports.lock import Locked, check_free
from pawl.web.dashboard import Dashboard
from pawl.web.served_clusters import load_served_clusters
from support.sampling import full
from support.sim.settings import NEW, OLD
from support.sim.stepped import SteppedCluster
from support.sites import ROLES, browser

NEEDS_ATTENTION = {"approval", "approved", "stopped", "paused", "rolled-back", "mixed", "problems"}
BUTTONS = {
    "approval": {"pause", "abort", "cancel"},
    "approved": {"run", "run-now", "cancel"},
    "waiting": {"run-now", "abort", "cancel"},
    "starting": {"pause", "abort"},
    "running": {"pause", "abort"},
    "pausing": {"abort"},
    "paused": {"resume", "abort"},
    "stopped": {"run", "run-now", "abort", "cancel"},
}
"""The buttons that each state may have."""
REQUIRED_BUTTONS = {"approved": "run", "paused": "resume", "waiting": "run-now"}


class Model:
    """An operator with a browser and a shell, and what must follow from the operations so far."""

    def __init__(self, at: Path, portal: BlockingPortal, seed: int) -> None:
        self.random, self.portal = random.Random(seed), portal
        self.cluster = SteppedCluster(at, "shop", etcd=1, control_planes=1, workers=2)
        self.cluster.settings["web_ui"] = {"trusted_proxies": ["10.0.0.5"], **ROLES}
        self.cluster.write_settings()
        self.journal = SqliteJournal(self.cluster.state / "journal.db")
        self.now = time.time()
        served = load_served_clusters([self.cluster.file])
        self.board = portal.call(Dashboard, served, lambda: self.now)
        self.client = browser(self.board, self.cluster)
        self.log: list[str] = []
        self.kind, self.page = "idle", ""
        self.plan = self.preview = self.run = ""
        """The digests of the requested plan and of a preview, and the ID of the latest run."""
        self.is_approved = self.is_exempt = self.is_closed = self.is_killed = False
        self.outdated: set[str] = set()
        """The previews that were made during a run. pawl refuses those that it has overtaken."""
        self.command = ""
        """A "pause" or an "abort" that applies to the run."""

    # The true state.

    @property
    def has_process(self) -> bool:
        return any(process.is_working for process in self.cluster.processes)

    @property
    def is_locked(self) -> bool:
        try:
            check_free(FileLock(self.cluster.state / "lock"))
        except Locked:
            return True
        return False

    @property
    def outcome(self) -> str:
        """The final outcome of the latest run, "open" if it has none, or "" without a run."""
        events = self.journal.events(self.run) if self.run else ()
        final = [e.outcome for e in of_type(events, RunEnded) if e.outcome in ("done", "aborted")]
        return final[-1] if final else "open" if events else ""

    def notice_new_run(self) -> None:
        if (run := next(iter(self.journal.runs()), "")) != self.run:
            self.run, self.plan, self.preview, self.command = run, "", "", ""

    def expected_kinds(self) -> set[str]:
        """Return the possible states. There are several only while a process changes its phase."""
        is_held = self.is_closed and not self.is_exempt
        if self.plan:
            if not self.is_approved:
                return {"approval"}
            if self.has_process:
                return {"waiting" if is_held else "starting"}
            may_have_exited = self.is_killed or self.plan in self.outdated
            return {"approved", "stopped"} if may_have_exited else {"approved"}
        if self.outcome == "open":
            return self.kinds_of_open_run(is_held=is_held)
        final = {"": "idle", "aborted": "aborted", "done": "done"}[self.outcome]
        if final == "done":
            events = self.journal.events(self.run)
            final = "rolled-back" if of_type(events, RunStarted)[0].is_rollback else "done"
            if not (self.has_process or of_type(events, VerdictRecorded)):
                final = "problems"
        return {final, "running"} if self.has_process else {final}

    def kinds_of_open_run(self, *, is_held: bool) -> set[str]:
        if self.command == "abort" and self.has_process:
            return {"aborting"}
        if self.command == "pause":
            return {"pausing", "paused"} if self.is_locked else {"paused"}
        if not self.has_process:
            return {"stopped"} if self.is_killed else set()  # Otherwise, a command was lost.
        kinds = {"waiting" if is_held else "starting", "approval"}
        return kinds | {"running"} if self.is_locked else kinds

    # The displayed state.

    def request(self, send: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        return self.portal.call(send)

    def get(self, path: str) -> str:
        response = self.request(partial(self.client.get, path))
        assert response.status_code == 200, response.text
        return str(response.text)

    @property
    def buttons(self) -> set[str]:
        return set(re.findall(r'action="/cluster/shop/([\w-]+)"', self.page))

    def check(self) -> None:
        self.notice_new_run()
        self.now += 20.0
        self.portal.call(self.board.poll)
        self.page, overview = self.get("/cluster/shop"), self.get("/?only=attention")
        self.kind = re.findall(r'class="badge ([\w-]+)', self.page)[0]
        self.log[-1] += f" -> {self.kind}"
        assert self.kind in self.expected_kinds()
        assert self.buttons <= BUTTONS.get(self.kind, set())
        assert self.kind not in REQUIRED_BUTTONS or REQUIRED_BUTTONS[self.kind] in self.buttons
        assert "cancel" not in self.buttons or self.plan
        is_settled, versions = not (self.has_process or self.plan), self.cluster.versions()
        is_listed = f'<tr class="{self.kind}">' in overview
        if self.kind in NEEDS_ATTENTION:
            assert is_listed
        elif is_settled:
            assert is_listed == (len(versions) > 1)
        if is_settled and self.outcome in ("done", "aborted"):
            assert f"Kubernetes <b>{', '.join(sorted(versions))}</b>" in self.page
        metrics = self.get("/metrics")
        assert f'pawl_cluster_needs_attention{{cluster="shop"}} {is_listed:.1f}' in metrics
        assert ('state="running"' in metrics) == (
            self.kind in ("starting", "running", "pausing", "aborting")
        )

    # The operations.

    def post(self, action: str, form: dict[str, str]) -> None:
        path, data = f"/cluster/shop/{action}", {"reason": "INC-1", **form}
        response = self.request(partial(self.client.post, path, data=data))
        assert response.status_code == 303, response.text

    def press(self, action: str) -> None:
        self.post(action, dict(re.findall(r'"hidden" name="(\w+)" value="(.*?)"', self.page)))
        self.is_exempt |= action == "run-now"
        self.is_killed &= action in ("pause", "cancel")
        if action in ("pause", "abort", "resume"):
            self.command = "" if action == "resume" else action
        if action == "cancel":
            versions, self.plan, self.preview = self.cluster.versions(), "", ""
            self.is_exempt = self.is_exempt_run
            for _ in range(2):
                self.cluster.advance(30)
            assert not self.has_process, "the waiting process must exit"
            assert self.cluster.versions() == versions

    @property
    def is_exempt_run(self) -> bool:
        return self.outcome == "open" and self.run.endswith("rollback")

    def make_plan(self) -> None:
        before = self.journal.plans()
        self.cluster.pawl(f"plan --to {NEW} --etcd keep")
        for digest in set(self.journal.plans()) - set(before):
            self.preview = ""
            if len(self.journal.plan(digest).steps) > 1:
                self.plan, self.is_approved, self.is_exempt = digest, False, False

    def preview_rollback(self) -> None:
        before, status = self.journal.plans(), self.board.clusters["shop"].status
        self.cluster.pawl(f"rollback --to {OLD}")
        self.preview = next(iter(set(self.journal.plans()) - set(before)), "")
        if self.outcome == "open":
            self.outdated.add(self.preview)
        self.portal.call(self.board.refresh, self.board.clusters["shop"])
        assert self.board.clusters["shop"].status == status

    def approve(self, digest: str) -> None:
        page = self.get(f"/cluster/shop/plan/{digest[:12]}")
        name = re.findall(r'name="name" value="(.*?)"', page)[0]
        self.post("approve", {"plan": digest, "name": name})
        assert "INC-1</q>" in self.get(f"/cluster/shop/plan/{digest}")
        if name == "plan":
            self.is_exempt = digest == self.preview
            self.plan, self.preview, self.is_approved, self.is_killed = digest, "", True, False

    def roll_back(self) -> None:
        process = self.cluster.start(f"rollback --to {OLD} --yes")
        while process.is_working and self.journal.runs()[0] == self.run:
            process.advance(5)
        if process.is_working:
            self.is_exempt, self.is_killed = True, False

    def start_from_shell(self) -> None:
        self.cluster.start(f"run {self.plan}").advance(0.01)
        self.is_killed = False

    def kill(self) -> None:
        self.cluster.kill_all()
        self.is_killed = True

    def toggle_window(self) -> None:
        day = (time.gmtime().tm_mday + 13) % 28 + 1  # two weeks from now
        later = [{"rule": f"FREQ=MONTHLY;BYMONTHDAY={day}", "duration": 86400}]
        self.is_closed = not self.is_closed
        self.cluster.settings["policy"]["window"] = later if self.is_closed else []
        self.cluster.write_settings()

    def list_runs(self) -> None:
        latest = json.loads(self.cluster.pawl("runs -o json"))[0]
        assert self.plan or latest["state"] == self.kind

    def wait(self) -> None:
        self.cluster.advance(self.random.choice([0.1, 2, 30, 100, 200]))

    def operations(self) -> list[tuple[str, Callable[[], object], int]]:
        """Return the operations that are possible now, each with its weight."""
        weights = {"abort": 1, "cancel": 1, "run-now": 2, "pause": 3}
        found: list[tuple[str, Callable[[], object], int]] = [
            (button, partial(self.press, button), weights.get(button, 8))
            for button in sorted(self.buttons)
        ]
        found.append(("window", self.toggle_window, 3 if self.is_closed else 1))
        if any(process.is_alive for process in self.cluster.processes):
            found += [("wait", self.wait, 12), ("kill", self.kill, 1)]
        if self.kind == "approval":
            digest = self.board.clusters["shop"].status.plan
            found.append(("approve", partial(self.approve, digest), 12))
        if self.run:
            found.append(("runs", self.list_runs, 1))
        if not self.has_process and self.plan:
            found.append(("shell", self.start_from_shell, 2))
        if not (self.has_process or self.plan):
            if self.outcome != "open":
                found.append(("plan", self.make_plan, 5))
            if self.run and self.cluster.versions() != {OLD}:
                found += [("preview", self.preview_rollback, 3), ("rollback", self.roll_back, 1)]
            if self.preview and self.outcome != "open":
                found.append(("approve preview", partial(self.approve, self.preview), 3))
        return found

    def apply(self, name: str = "") -> None:
        """Apply the operation with this name, or a random one, and check the result."""
        possible = [each for each in self.operations() if name in ("", each[0])]
        assert possible, f"{name} is not possible"
        name, operation, _ = self.random.choices(possible, [each[2] for each in possible])[0]
        self.log.append(name)
        operation()
        self.check()

    def wait_for(self, kind: str, seconds: float = 30) -> None:
        for _ in range(100):
            self.log.append("wait")
            self.cluster.advance(seconds)
            self.check()
            if self.kind == kind:
                return
        pytest.fail(f"the cluster does not become {kind}")


@contextmanager
def model_of(at: Path, seed: int) -> Iterator[Model]:
    with start_blocking_portal() as portal:
        model = Model(at, portal, seed)
        try:
            model.log.append("create")
            model.check()
            yield model
        finally:
            print(*model.log, sep="\n")
            model.cluster.kill_all()
            portal.call(model.board.clusters["shop"].aclose)


@pytest.mark.parametrize("seed", [0, *map(full, range(1, 12))])
def test_displayed_state_follows_random_operations(tmp_path: Path, seed: int) -> None:
    with model_of(tmp_path, seed) as model:
        for _ in range(40 if seed == 0 else 80):
            model.apply()


@pytest.mark.parametrize(("action", "result"), [("resume", "running"), ("abort", "aborted")])
def test_action_takes_effect_while_the_paused_process_is_still_alive(
    tmp_path: Path, action: str, result: str
) -> None:
    """Regression test: no process was started, because the old one had not exited yet."""
    with model_of(tmp_path, 0) as model:
        for name in ("plan", "approve", "run"):
            model.apply(name)
        model.wait_for("running", 1)
        model.apply("pause")
        assert model.kind == "pausing"
        model.wait_for("paused", 1)
        assert model.cluster.processes[-1].is_alive
        model.apply(action)
        model.wait_for(result, 5)

"""Builds the notifications for a run that needs an operator, has stopped, or has finished.

Each event is announced once. A pause is still the same event after its runner process dies or after
a restart. If an operator resumes the run, its next pause is a new event.
"""

import hashlib
from urllib.parse import quote

import msgspec

from pawl.core.decision.cluster_status import COMPLETED, ClusterStatus
from pawl.core.model.commands import command
from pawl.core.model.notification import Notification
from pawl.core.model.run_state import RunState, resume_command
from pawl.core.model.settings.notifiers import NotifierConfig
from pawl.core.model.text import single_line

_RESULTS = {
    "problems": "has completed a run with problems",
    "rolled-back": "was rolled back",
    "mixed": "has completed a run, and has mixed versions",
    "done": "is upgraded",
}


class RunAlert(msgspec.Struct, frozen=True, kw_only=True):
    """An event in a run that operators are notified of. It has a `key` for deduplication, a
    heading, and the command that the operator should run next."""

    key: str
    status: str
    command: str


class RunNotification(Notification, frozen=True, kw_only=True):
    """A notification about a run. `link` is a web UI URL, or "" if there is no web UI."""

    status: str
    why: str
    command: str
    link: str = ""

    @property
    def subject(self) -> str:
        return f"[pawl] {self.cluster}: {self.status}"

    @property
    def text(self) -> str:
        # The indentation keeps a line of the message from imitating the command.
        message = "\n  ".join(map(single_line, self.why.split("\n")))
        out = [message, "", f"Command: {self.command}"]
        return "\n".join([*out, *([f"Web UI: {self.link}"] if self.link else [])]) + "\n"


def alert_for(status: ClusterStatus, view: RunState) -> RunAlert | None:
    """Return the event to notify operators of, based on a cluster's upgrade status, or None if the
    cluster needs no attention."""
    plan, run, suggested = status.plan[:12], status.run, status.command
    if status.kind == "approval":
        name = status.pending_approvals[0]
        return RunAlert(
            key=f"{plan} {name}", status=f"waits for the approval {name}", command=suggested
        )
    if status.kind == "approved":
        what = f"has an approved {'rollback' if status.is_rollback else 'plan'} that has not begun"
        return RunAlert(key=f"{plan} approved", status=what, command=suggested)
    if status.kind == "aborted" and status.needs_attention:
        what = "needs attention after an abort"
        return RunAlert(key=f"{run} aborted", status=what, command=suggested)
    if status.kind in COMPLETED:
        key = f"{run} {'problems' if status.kind == 'problems' else 'done'}"
        return RunAlert(
            key=key, status=_RESULTS[status.kind], command=command(t"pawl report {run}")
        )
    if not (run or plan) or status.kind not in ("paused", "failed", "stopped"):
        return None
    suggested = suggested or resume_command(run or plan)
    if not run:
        return RunAlert(key=f"{plan} stopped", status="cannot start", command=suggested)
    if status.kind == "stopped":
        return RunAlert(key=f"{run} stopped {view.epoch}", status="has stopped", command=suggested)
    what = "has failed" if status.kind == "failed" else "is paused"
    return RunAlert(key=f"{run} {status.kind} {view.resumes}", status=what, command=suggested)


def notification(
    cluster: str, alert: RunAlert, status: ClusterStatus, reader: NotifierConfig, url: str
) -> RunNotification:
    """Build the notification of an event for one recipient.

    `url` is the base URL of the web UI, or "" if there is none.
    """
    parts = (cluster, alert.key, reader.name, *reader.to)
    cluster_url = f"{url.rstrip('/')}/cluster/{quote(cluster)}" if url else ""
    return RunNotification(
        id=hashlib.sha256("\0".join(parts).encode()).hexdigest()[:32],
        kind="run",
        cluster=cluster,
        owner="",
        notifier=reader.name,
        to=reader.to,
        status=alert.status,
        why="\n".join((status.why, *status.concerns)),
        command=alert.command,
        link=f"{cluster_url}/plan/{status.plan}"
        if cluster_url and status.kind == "approval"
        else cluster_url,
    )

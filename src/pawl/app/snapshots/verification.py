"""Verify that etcd runs on restored data.

The member IDs prove that, because etcd derives them from the restore's cluster token. An exact
revision would not, because etcd deletes the keys of expired leases as soon as it runs.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import anyio

from pawl.app.session.apis import MISSING_ETCD
from pawl.app.snapshots.progress import Report, with_progress
from pawl.core.engine.concurrent import gather
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.ports.etcd import MemberRevision
lazy from pawl.app.session.complete import Session

POLL_SECONDS = 0.5


async def verify(session: Session, revision: int, token: str, report: Report) -> dict[str, int]:
    """Wait until every etcd member has quorum and serves at least `revision`, and return the
    members' revisions.

    With a `token`, each member must also have the ID that a restore with this token assigns. This
    detects a member that started on other data, however high its revision is.

    Raises:
        StepFailed: A member did not pass within `policy.timeouts.member_healthy`.
    """
    _, unread = await session.inventory.refresh()
    hosts = [h.name for h in session.inventory.with_role("etcd")]
    if not hosts:
        raise StepFailed(f"No etcd member is known: {unread[0].why if unread else MISSING_ETCD}.")
    revisions: dict[str, int] = {}

    async def problem_of(host: str) -> str | None:
        try:
            answer = await session.etcd.revision(host)
        except (Unreachable, StepFailed) as error:
            return f"etcd on {host} does not respond: {error}."
        revisions[host] = answer.revision
        mismatch = _mismatch(answer, revision, token)
        return f"etcd on {host} {mismatch}." if mismatch else None

    async def check() -> list[str]:
        return [problem for problem in await gather(problem_of, hosts) if problem]

    message = f"Verifying revision {revision} on every member"
    if problems := await with_progress(report, message, partial(_poll, session, check)):
        advice = "Check etcd's log and data directory there, then run the restore again."
        raise StepFailed("\n".join(["The restore is not verified.", *problems, advice]))
    return {host: revisions[host] for host in hosts}


def _mismatch(answer: MemberRevision, revision: int, token: str) -> str | None:
    if answer.revision < revision:
        return f"is at revision {answer.revision}, expected at least {revision}"
    if not answer.peer_urls:
        return "has no quorum"
    if token and answer.member_id != restore_procedure.member_id(answer.peer_urls, token):
        return f"has member ID {answer.member_id:x}, so it is not running on the restored data"
    return None


async def wait_for_api(session: Session, state: ClusterState, report: Report) -> list[str]:
    """Wait until the API servers are ready, and return a warning for each one that is not."""

    async def check() -> list[str]:
        nonlocal state
        state = await session.observer.refresh(state, parts=frozenset({"api"}))
        waiting = [server.host for server in state.api_servers if not server.ready]
        return [f"The API server on {host} is not ready yet." for host in waiting]

    message = "Waiting for the API servers"
    return await with_progress(report, message, partial(_poll, session, check))


async def _poll(session: Session, check: Callable[[], Awaitable[list[str]]]) -> list[str]:
    """Repeat a check until it finds no problems, and return those that remain at the timeout."""
    deadline = anyio.current_time() + session.config.policy.timeouts.member_healthy
    while (problems := await check()) and anyio.current_time() < deadline:
        await session.clock.sleep(POLL_SECONDS)
    return problems

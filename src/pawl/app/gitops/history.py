"""Query an environment's journal for the upgrade runs that earlier Git merges started."""

from pawl.app.gitops import versions_file
from pawl.app.gitops.versions_file import DesiredVersions
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.commands import suggestion
from pawl.core.model.events import Approved
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED
from pawl.core.ports.journal import Journal
from pawl.infra.git import Commit


def unfinished_run(journal: Journal) -> str:
    """Return the ID of the latest run if it is unfinished, or an empty string otherwise."""
    newest = next(iter(journal.runs()), "")
    return newest if newest and read_run_state(journal, newest).outcome not in ENDED else ""


def unfinished_rollback(journal: Journal, desired: DesiredVersions) -> Plan | None:
    """Return the plan of the unfinished run if it is a rollback to the desired versions."""
    if not (run := unfinished_run(journal)):
        return None
    plan = journal.plan(read_run_state(journal, run).plan, past=True)
    return plan if plan.is_rollback and plan.releases.items() <= desired.items() else None


def conflicting_run_errors(journal: Journal, desired: DesiredVersions) -> tuple[str, ...]:
    """Return an error if an unfinished run targets versions other than the desired ones."""
    run = unfinished_run(journal)
    if not run:
        return ()
    plan = journal.plan(read_run_state(journal, run).plan, past=True)
    if plan.is_rollback:
        return ()
    run_target = plan.releases
    if run_target == versions_file.pinned_releases(desired) or plan.target.requested == desired:
        return ()
    return (
        suggestion(
            t"run {run} to {versions_file.format_versions(run_target)} is unfinished, but the "
            t"versions file specifies {versions_file.format_versions(desired)}. Let that run "
            t"finish, roll it back (pawl rollback {run}), or abort it (`pawl runs abort {run}`)"
        ),
    )


def reverted_products(journal: Journal, run: str, desired: DesiredVersions) -> set[str]:
    """Return the products whose desired version is the one from before a run.

    The result is empty if a product has any third version. It is also empty if no merge started the
    run, because a scheduled job must not undo a manual upgrade.
    """
    plan = journal.plan(read_run_state(journal, run).plan, past=True)
    approvals = (e for e in journal.events(APPROVALS) if isinstance(e, Approved))
    if not any(e.commit and e.digest == plan.digest for e in approvals):
        return set()
    components = {"etcd": ("etcd",), "kubernetes": ("kube-apiserver", "kubelet")}
    changed = dict(versions_file.pinned_releases(desired).items() - plan.releases.items())
    is_revert = all(
        any(version in plan.source.versions.get(c, ()) for c in components[product])
        for product, version in changed.items()
    )
    return changed.keys() & plan.releases.keys() if is_revert else set()


def cancellation_reason(journal: Journal, merge: Commit, *, is_revert: bool) -> str | None:
    """Describe how the upgrade that a Git merge started was aborted or rolled back. Return None if
    it was neither.

    Such a merge no longer counts as an approval. Otherwise the next CI job, triggered by another
    merge or a schedule, would restart an upgrade that an operator stopped. A merge that would
    start a rollback (`is_revert`) also approves only one completed run.
    """
    approved = {
        e.digest
        for e in journal.events(APPROVALS)
        if isinstance(e, Approved) and e.commit == merge.id
    }
    next_run = ""
    for run in journal.runs() if approved else ():
        view = read_run_state(journal, run)
        if view.plan in approved:
            if next_run and read_run_state(journal, next_run).is_rollback:
                return f"run {next_run} rolled back this upgrade"
            if is_revert and view.outcome == "done":
                return f"the cluster was upgraded outside of Git after run {run}"
            aborted = view.outcome == "aborted"
            return f"{view.aborted_by} aborted run {run}: {view.aborted}" if aborted else None
        next_run = run
    return None

"""Rehearsal results for tests of the code that stores, enforces and displays them."""

from msgspec.structs import replace

from pawl.core.engine.run_journal import APPROVALS
from pawl.core.model.events import Rehearsed
from pawl.core.model.findings import Code, finding
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Rehearsal, StageResult, Verdict
from pawl.core.ports.journal import Journal

PASSED = Rehearsal(
    verdict=Verdict.PASSED,
    stages=(StageResult(name="control", version="1.36.0", status="completed"),),
    not_rehearsed=("kubelets",),
    replaced_flags=("kube-apiserver --etcd-servers", "kube-apiserver --tls-cert-file"),
    snapshot_revision=4711,
)
FAILED_ROLLBACK = replace(
    PASSED,
    verdict=Verdict.FAILED,
    stages=(
        StageResult(
            name="rollback",
            version="1.36.0",
            hop="1.37.0",
            status="failed",
            findings=(
                finding(
                    Code.OBJECTS_UNLISTABLE, "Widget shop/<b>x</b>", "cannot be read", "Delete it."
                ),
            ),
        ),
    ),
)
INCONCLUSIVE = Rehearsal(verdict=Verdict.NOT_REHEARSED, reason="The control stage failed.")


def store(journal: Journal, plan: Plan, result: Rehearsal) -> None:
    """Store a result as the rehearsal of a plan."""
    journal.append(Rehearsed(at=0.0, run=APPROVALS, result=replace(result, plan=plan.digest)))

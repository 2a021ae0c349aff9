"""Read the live state of every cluster component, and find its problems."""

from dataclasses import dataclass

from pawl.app.check.waivers import load as load_waivers
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model import waivers
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.config import Config
from pawl.core.planning.early_emulation import next_steps
from pawl.core.preflight import checks
from pawl.core.rules import diagnosis, skew
from pawl.core.rules.rollback_limits import served_minors


@dataclass(frozen=True)
class Problems:
    """The diagnosis of a cluster, and the preflight's findings that it does not explain."""

    causes: tuple[diagnosis.Cause, ...]
    findings: tuple[Finding, ...]

    @property
    def is_broken(self) -> bool:
        """Whether a component or node has failed, or a finding would block every plan."""
        return bool(self.causes) or any(
            found.is_blocking or found.code == Code.NODE_NOT_READY for found in self.findings
        )


async def status(cluster: ClusterPorts) -> ClusterState:
    """Query every component directly and return the current cluster state.

    Sources that could not be read are listed in the state's `unread`, and `complete` is then False.
    """
    return await cluster.observer.observe()


def problems(state: ClusterState, config: Config) -> Problems:
    """Return the problems that a cluster has, whichever version it is upgraded to."""
    causes = diagnosis.diagnose(state)
    found = checks.current_problems(checks.Facts(state=state, target=Target(), config=config))
    # While a finalization passes over the API servers, only some of them emulate.
    is_uniform = len(set(served_minors(state).values())) == 1
    if is_uniform and (early := skew.nodes_ahead_of_emulation(state)):
        message = "is newer than the emulated version, which the version skew policy forbids."
        ahead = finding(Code.VERSION_SKEW, f"node {abbreviate(early)}", message, next_steps(state))
        found = (ahead, *(f for f in found if f.code != Code.VERSION_SKEW))
    accepted = load_waivers(config.findings.waivers, skip_invalid=True).by_code
    marked, *_ = waivers.mark(found, accepted, iso_date(state.taken_at))
    # The state lists its unread sources itself.
    unread = (Code.STATE_UNREAD, Code.HOST_UNREACHABLE)
    others = (
        f for f in marked if f.code not in unread and not diagnosis.is_explained(f, causes, state)
    )
    return Problems(causes, tuple(others))

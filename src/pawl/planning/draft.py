"""A plan in the making: steps, the edges between them, and the projected cluster.

Each step that is added moves the projection on, so the next one is planned for the cluster as it
will be, and is asserted against the hard invariants there. What already stands in the cluster
gives no step: this is why a plan made after a crash holds exactly what is left, under the same ids.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import cast

from pawl.model.actions import AnyAction, StageBinaries
from pawl.model.actions.action import AddMachine
from pawl.model.binaries import Binaries
from pawl.model.facts.cluster import ClusterState
from pawl.model.graceful_stop import GracefulStop
from pawl.model.plan import Phase, Step, Target
from pawl.model.settings.config import Config
from pawl.model.version import Minor, Version
from pawl.planning import api_stops
from pawl.rules import interrupted, invariants, predict
from pawl.rules.experience import Experience

BEFORE_A_STOP = (
    "Puts the new binary on the host, and asks it whether it takes the flags in use, before "
    "anything stops."
)
"""Why a step puts binaries on a host."""


@dataclass
class Draft:
    """Collects steps. `frontier` is what the next step must wait for; `problems` are the reasons
    why there can be no plan, all of them, each a sentence with its remedy."""

    state: ClusterState
    target: Target
    config: Config
    releases: Mapping[Minor, Version]
    drain_seconds: Mapping[str, float] = field(default_factory=dict)
    """Seconds that each node's pods need to be Ready elsewhere, where that is known."""
    experience: Experience = field(default_factory=dict)
    """How long steps took in earlier runs of this cluster."""
    binaries: tuple[Binaries, ...] = ()
    """Which bytes are to be installed, where that is known already."""
    graceful_stops: dict[str, GracefulStop] = field(default_factory=dict)
    """What manifests of API servers get on the way, by host."""
    kubeadm_flags: tuple[str, ...] | None = None
    """The API server flags in kubeadm-config, or None if the ConfigMap was not read."""
    steps: list[Step] = field(default_factory=list)
    frontier: tuple[str, ...] = ()
    etcd_with_kubelets: Version | None = None
    """The release of etcd that members get in the restart that a new kubelet costs them."""
    before_soak: tuple[str, ...] | None = None
    """The frontier before etcd's soak: what may be done meanwhile waits for this alone."""
    problems: list[str] = field(default_factory=list)
    _row: list[str] | None = None
    """Steps that wait for the same and not for each other, while such a row is being added."""

    def wants(self, part: str) -> bool:
        """Return whether the target includes this part ("etcd", "control-plane", "nodes")."""
        return not self.target.only or part in self.target.only

    def refuse(self, problem: str, code: str = "P001") -> None:
        """Record why no plan is possible.

        Args:
            problem: The cause, followed by the remedy.
            code: A finding code without its "PAWL-" prefix (see `pawl.rules.checks.CODES`).
        """
        reason = f"PAWL-{code} {problem}"
        if reason not in self.problems:
            self.problems.append(reason)

    def add(
        self,
        step_id: str,
        action: AnyAction,
        *,
        why: str,
        phase: Phase | None = None,
        risk: str = "",
        disruption: str = "none",
        approval: str = "",
        keep: bool = False,
    ) -> None:
        """Add a step unless its end state stands already. Its phase is the beginning of its id,
        where no other is given.

        `keep` adds the step even though its end state stands now, for a state that will not last.
        """
        if isinstance(action, AddMachine):
            self._assert_name_is_free(action)
        stands = (
            action.lies_there(self.state, self.binaries)
            if isinstance(action, StageBinaries)
            else action.reached(self.state)
        )
        if stands and not keep:
            return
        balancer, durations = self.config.load_balancer, self.config.policy.durations
        others = predict.balancing(action, self.state, balancer.times if balancer else None)
        others += action.rolls(self.state) + api_stops.longer(action, self.state)
        seconds, known_from = predict.predicted(
            action, durations, self.drain_seconds, self.experience, others
        )
        self._assert_invariants(step_id, action)
        self.steps.append(
            Step(
                id=step_id,
                phase=phase or cast("Phase", step_id.partition("/")[0]),
                action=action,
                after=self.frontier,
                why=why,
                risk=risk,
                disruption=disruption,
                seconds=seconds,
                seconds_from=known_from,
                approval=approval if approval in self.config.policy.approvals else "",
            )
        )
        self._write_manifest(action)
        self.state = action.after(self.state)
        if self._row is None:
            self.frontier = (step_id,)
        else:
            self._row.append(step_id)

    def _assert_name_is_free(self, action: AddMachine) -> None:
        """Refuse a replacement whose name belongs to a machine that replaces another host, or none.

        That machine would be mistaken for the replacement, and the pool would lose a machine.
        """
        state, name = self.state, action.machine
        machine = state.machine(name)
        if machine and machine.replaces in (action.replaces, action.predecessor_id(state)):
            return
        if machine or state.node(name) or state.api_server(name):
            part = "control-plane" if action.ON_CONTROL_PLANE else "nodes"
            self.refuse(
                f"The replacement for {action.replaces} would be named {name}, but another machine "
                f"has or gets that name. Plan with `--strategy {part}=in-place`, or rename one of "
                "the machines.",
                "P007",
            )

    def _assert_invariants(self, step_id: str, action: AnyAction) -> None:
        """Refuse a step that would break one. Where a run that was cut off has left another machine
        out of service, that is the reason, and it is told once."""
        broken = invariants.broken_by(action, self.state)
        out = interrupted.out_of_service(self.state, self.target) if broken else []
        if left := next((host for host in out if host != action.place), ""):
            self.refuse(f"{left} {interrupted.NEEDED} {interrupted.END_FIRST}", "P004")
            return
        for sentence in broken:
            self.refuse(
                f"Step {step_id} is unsafe: {sentence} Check the components with `pawl status`, "
                "then repair or upgrade the affected ones first.",
                "P004",
            )

    def _write_manifest(self, action: AnyAction) -> None:
        """Note what an API server's manifest gets when the first step takes it away."""
        more = api_stops.lacking(action, self.state, self.config)
        if more and action.host not in self.graceful_stops:
            self.graceful_stops[action.host] = more
            self.state = api_stops.written(self.state, action.host, more)

    def stage(
        self,
        phase: Phase,
        host: str,
        component: str,
        version: Version,
        why: str = "Compares the older binary on the host with the plan: it was kept there.",
    ) -> None:
        """Add a step that puts the binaries of a component on a host."""
        part = "" if component == phase else f"{component}/"
        action = StageBinaries(host=host, component=component, version=str(version))
        self.add(f"{phase}/{version}/stage/{part}{host}", action, why=why)

    @contextmanager
    def side_by_side(self, earlier: tuple[str, ...] | None = None) -> Iterator[None]:
        """Let the steps that are added inside wait for what came before, but not for each other.
        What follows waits for all of them. `earlier`: they may begin after these steps already."""
        before, self._row = self.frontier, []
        self.frontier = before if earlier is None else earlier
        yield
        added, self._row = tuple(self._row), None
        if self.frontier != before:
            self.frontier = (*before, *added)
        elif added:
            self.frontier = added

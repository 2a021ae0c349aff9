"""Runs the stages of a rehearsal in order, on the same data.

Each hop starts with a control stage, which runs the hop's source version. It absorbs the effects of
the sandbox itself, so that a later difference is caused by the upgrade.
"""

import contextlib
import time
from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from pawl.core.model.facts import flags
from pawl.core.model.findings import Code, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.rehearsal import Rehearsal, StageName, StageResult, Verdict
from pawl.rehearsal import probes
from pawl.rehearsal.client import find_unreadable, observe
from pawl.rehearsal.comparison import Comparison
from pawl.rehearsal.control_plane import SandboxControlPlane
from pawl.rehearsal.inputs import ControlPlane, Inputs
from pawl.rehearsal.messages import StageProgress
from pawl.rehearsal.objects import (
    API_SERVER,
    CONTROLLER_MANAGER,
    SCHEDULER,
    Json,
    Observation,
    Outcome,
    Probe,
)
from pawl.rehearsal.preparation import WEBHOOK_PLUGINS, prepare, require_same_cluster
from pawl.rehearsal.processes import (
    ComponentFailure,
    Inconclusive,
    Overloaded,
    Processes,
    start_thread,
)
from pawl.rehearsal.readiness import readiness_findings
from pawl.rehearsal.store import Store
from pawl.rehearsal.stubs import Kubelets, Webhooks

NEVER_REHEARSED = (
    "kubelets, containers and volumes",
    "CNI and kube-proxy",
    "operators and cloud controllers",
    "the logic of webhooks",
    "aggregated APIs",
    "Secrets and encryption at rest",
    "etcd upgrades",
    "node drains",
)
_DESCRIPTIONS: dict[StageName, str] = {
    "api-server": "the upgrade of the API server to {}",
    "target": "the upgrade to {}",
    "write-back": "rewriting all objects with {}",
    "emulation": "the return of {} to emulation",
    "rollback": "the rollback to {}",
}


class Stage(msgspec.Struct, frozen=True):
    """One planned stage. `hop` is defined by `StageResult`."""

    name: StageName
    components: ControlPlane
    hop: str = ""

    @property
    def version(self) -> str:
        return self.components.api_server.version


def plan_stages(inputs: Inputs) -> Iterator[Stage]:
    """Yield the stages of a rehearsal in order."""
    source = inputs.current
    yield Stage("prepare", source)
    for number, hop in enumerate(inputs.hops):
        version = hop.target.api_server.version
        yield Stage("control", source, version if number else "")
        yield Stage("api-server", replace(source, api_server=hop.first_api_server), version)
        yield Stage("target", hop.target, version)
        yield Stage("write-back", hop.target, version)
        yield Stage("rollback", source, version)
        source = hop.target
    if inputs.rollback:
        yield Stage("control", source)
    for components in inputs.rollback:
        name: StageName = "rollback" if components is inputs.rollback[-1] else "emulation"
        yield Stage(name, components, source.api_server.version)


def _has_worked(result: StageResult) -> bool:
    return result.status == "completed" and not any(f.is_blocking for f in result.findings)


def _require_responses(stage: Stage, timed_out: Collection[str]) -> None:
    """Raise `Inconclusive` if there are objects that timeouts have left untested."""
    if timed_out:
        raise Inconclusive(
            f"pawl could not test {abbreviate(sorted(timed_out))} with Kubernetes {stage.version}, "
            "because API requests timed out. Run the rehearsal again when a CPU is free. If only "
            "the new version times out again, rehearse its latest patch release."
        )


class StageRunner:
    """Runs one rehearsal inside the sandbox, after the snapshot has been received.

    Args:
        binaries: The path inside the sandbox for each binary in `inputs`.
        store: Replaces etcd, for tests.
        plane: Replaces the control plane, for tests.
    """

    def __init__(
        self,
        inputs: Inputs,
        binaries: Mapping[str, str],
        report: Callable[[StageProgress], None],
        store: Store | None = None,
        plane: SandboxControlPlane | None = None,
    ) -> None:
        self._inputs, self._binaries, self._report = inputs, binaries, report
        self._stages = list(plan_stages(inputs))
        self._results: list[StageResult] = []
        self._processes = Processes()
        prefix = flags.value_of(flags.normalize(inputs.current.api_server.flags), "--etcd-prefix")
        self._store = store or Store(self._processes, (prefix or "/registry").strip("\"'"))
        self._plane = plane or SandboxControlPlane(self._processes, binaries)
        self._webhooks = Webhooks()
        self._control = self._latest = Observation()
        self._converted: frozenset[str] = frozenset()
        self._startup_calls: frozenset[tuple[str, str]] = frozenset()
        self._omitted: list[str] = []
        self._revision = 0
        self._emulation: tuple[Stage, int, Observation] | None = None

    def run(self) -> Rehearsal:
        """Run all stages and return the result. After a failed upgrade stage, only the rollback of
        that hop still runs."""
        reason, failed_hop = "", None
        for stage in self._stages:
            started = time.monotonic()
            result = StageResult(
                name=stage.name, version=stage.version, hop=stage.hop, status="skipped"
            )
            is_needed = failed_hop is None or (stage.name, stage.hop) == ("rollback", failed_hop)
            if is_needed and not reason:
                try:
                    result = self._run_stage(stage, replace(result, status="completed"))
                except Inconclusive as error:
                    reason = str(error)
                    # A rollback that the sandbox could not run has not failed.
                    if stage.name in ("prepare", "control"):
                        result = replace(result, status="failed")
                result = replace(result, seconds=round(time.monotonic() - started, 1))
            if result.status == "failed" and stage.name != "rollback":
                failed_hop = stage.hop
            self._progress("", result)
            self._results.append(result)

        verdict = Verdict.NOT_REHEARSED if reason else Verdict.PASSED
        if any(each.is_blocking for result in self._results for each in result.findings):
            verdict = Verdict.FAILED
            self._omitted += [f"the skipped stages ({reason})"] if reason else []
        omitted = (*NEVER_REHEARSED, *self._omitted, *sorted(self._plane.omitted))
        return Rehearsal(
            verdict=verdict,
            reason=reason if verdict is Verdict.NOT_REHEARSED or self._inputs.rollback else "",
            stages=tuple(self._results),
            not_rehearsed=tuple(dict.fromkeys(omitted)),
            replaced_flags=tuple(sorted(self._plane.replaced_flags)),
            snapshot_revision=self._revision,
        )

    def _run_stage(self, stage: Stage, result: StageResult) -> StageResult:
        if stage.name == "rollback" and not self._inputs.rollback:
            return self._roll_back(stage, result)
        first = self._stages[len(self._results) - 1]
        if stage.name == "target" and first.components.api_server != stage.components.api_server:
            self._emulation = first, self._store.revision(), self._latest
        if stage.name in _DESCRIPTIONS:
            return self._run_and_compare(stage, result)
        try:
            if stage.name == "prepare":
                self._prepare(stage)
            else:
                self._run_control(stage)
        except ComponentFailure as failure:
            raise Inconclusive(
                f"Kubernetes {stage.version} does not work in the sandbox before the upgrade: "
                f"{failure}. Check that the snapshot belongs to this cluster and version."
            ) from failure
        return result

    def _prepare(self, stage: Stage) -> None:
        self._progress("restoring the snapshot")
        self._store.restore(self._binaries[self._inputs.etcdutl])
        self._store.start(self._binaries[self._inputs.etcd])
        self._revision = self._store.revision()
        self._progress("removing Secrets")
        self._omit("resources that are encrypted at rest", self._store.remove_secrets())
        self._webhooks.serve()
        self._start(stage)
        self._progress("replacing webhooks")
        snapshot, self._converted = prepare(self._plane.api, self._webhooks, self._omit)
        self._processes.check()
        require_same_cluster(snapshot, self._inputs.machine_ids)
        start_thread(Kubelets(snapshot).run, self._plane.api)

    def _run_control(self, stage: Stage) -> None:
        self._emulation, self._control = None, Observation()
        self._start(stage)
        self._control = self._latest = self._settle_and_observe(stage)
        if len(self._control.timed_out) > len(self._control.probes):
            _require_responses(stage, {probe.subject for probe in self._control.timed_out})
        self._omit("resources that already cannot be listed", sorted(self._control.unlistable))
        outcomes = self._control.probes.items()
        rejected = [p.subject for p, outcome in outcomes if p.action == "pod" and outcome.status]
        self._omit("the admission of pods that the sandbox already rejects", sorted(rejected))

    def _run_and_compare(self, stage: Stage, result: StageResult) -> StageResult:
        description, findings = _DESCRIPTIONS[stage.name].format(stage.version), []
        unwritten: set[str] = set()
        try:
            if stage.name == "write-back":
                unwritten = self._write_back()
            else:
                self._start(stage)
            after = self._settle_and_observe(stage)
        except ComponentFailure as failure:
            problem = f"fails after {description}: it {failure.problem}"
            findings.append(finding(Code.COMPONENT_EXITS, failure.component, problem))
            after = self._observe_failure(stage, failure)
        comparison = Comparison(
            control=self._control,
            before=self._latest,
            after=after,
            stage=description,
            is_rollback=stage.name in ("emulation", "rollback"),
        )
        is_failed = bool(findings or comparison.unlistable())
        findings += comparison.findings()
        if self._inputs.rollback:
            findings = list(readiness_findings(comparison, findings, self._inputs))
        self._latest = after
        result = replace(
            result,
            status="failed" if is_failed else "completed",
            findings=tuple(findings),
            restarted=tuple(comparison.restarted()),
        )
        if _has_worked(result):
            _require_responses(stage, unwritten or comparison.unvalidated())
        return result

    def _roll_back(self, stage: Stage, result: StageResult) -> StageResult:
        """Roll back from the finalized target. If that fails but the rollback from emulation
        works, return warnings, because `pawl rollback` rehearses again after finalization."""
        strict = self._run_and_compare(stage, result)
        if _has_worked(strict):
            return strict
        subject = f"rollback from {stage.hop}"
        problem = f"does not restore a working {stage.version} control plane"
        planned = self._roll_back_from_emulation(stage, result)
        if planned is None or not _has_worked(planned):
            findings = (*strict.findings, *(planned.findings if planned else ()))
            findings = (*dict.fromkeys(findings), finding(Code.ROLLBACK_FAILS, subject, problem))
            return replace(strict, status="failed", findings=findings)
        problem += " after finalization, but works before it"
        warnings = (
            each.as_warning()
            for each in (*strict.findings, finding(Code.ROLLBACK_FAILS, subject, problem))
        )
        return replace(planned, findings=tuple(dict.fromkeys((*planned.findings, *warnings))))

    def _roll_back_from_emulation(self, stage: Stage, result: StageResult) -> StageResult | None:
        """Return the result of the plan's own rollback, or None if it has no such rollback."""
        if self._emulation is None:
            return None
        self._progress("returning to the emulated version")
        emulated, revision, self._latest = self._emulation
        self._plane.stop()
        self._store.revert(revision)
        try:
            self._start(emulated)
        except ComponentFailure:
            return None
        _require_responses(emulated, self._write_back())
        return self._run_and_compare(stage, result)

    def _start(self, stage: Stage) -> None:
        """Replace the running components with those of the stage, and check that they work."""
        try:
            self._start_once(stage)
        except Overloaded:
            self._start_once(stage)

    def _start_once(self, stage: Stage) -> None:
        self._progress("starting the API server")
        self._plane.stop()
        # Without this, each controller would wait for the Lease of its predecessor to expire.
        self._store.delete("leases/")
        self._webhooks.calls.clear()
        disabled_plugins = WEBHOOK_PLUGINS if stage.name == "prepare" else ()
        self._plane.start(API_SERVER, stage.components.api_server, disabled_plugins)
        self._plane.wait_until_ready()
        self._startup_calls = frozenset(self._webhooks.calls.copy())
        if stage.name != "prepare":
            self._progress("testing the controllers")
            self._plane.start(CONTROLLER_MANAGER, stage.components.controller_manager)
            self._plane.start(SCHEDULER, stage.components.scheduler)
            self._plane.run_canary()

    def _write_back(self) -> set[str]:
        """Store every object in the target version's format, as normal use eventually does.
        Return the objects whose requests timed out, unless they also did in the control stage."""
        self._progress("rewriting all objects")
        state, api = self._latest, self._plane.api
        keys = [key for key in state.objects if key.resource not in self._converted]
        statuses = api.map(lambda key: api.send("PATCH", state.url(key), {}).status, keys)
        pairs = list(zip(keys, statuses, strict=True))
        rejected = [state.subject(key) for key, status in pairs if status not in (200, 404)]
        self._omit("the rollback of objects that could not be rewritten", rejected)
        timed_out = {state.subject(k) for k, status in pairs if status in probes.TIMEOUT_STATUSES}
        return timed_out - {probe.subject for probe in self._control.timed_out}

    def _settle_and_observe(self, stage: Stage) -> Observation:
        self._progress("waiting for the controllers")
        unsettled = self._plane.settle(ignored=self._control.unsettled)
        state = self._observe(stage)
        self._processes.check()
        return replace(state, unsettled=unsettled)

    def _observe_failure(self, stage: Stage, failure: ComponentFailure) -> Observation:
        """Read the state after a component has failed. Unreadable objects often explain it."""
        if failure.component != API_SERVER:
            with contextlib.suppress(ComponentFailure):
                state = self._observe(stage)
                self._processes.check(API_SERVER)
                return state
        # Nothing else that a failing API server returns is reliable.
        state = self._read()
        return replace(
            self._latest,
            unlistable={name: status for name, status in state.unlistable.items() if status},
            stored=state.stored,
            unreadable=state.unreadable,
        )

    def _read(self) -> Observation:
        self._progress("reading all objects")
        state = observe(self._plane.api)
        state.stored = self._store.keys()
        state.unreadable = find_unreadable(self._plane.api, state)
        return state

    def _observe(self, stage: Stage) -> Observation:
        api, audit, state = self._plane.api, self._plane.audit, self._read()
        if stage.name == "write-back":
            state.probes = self._latest.probes
        else:
            self._progress("validating objects")
            requests = list(probes.requests(state, self._converted))
            outcomes = api.map(lambda each: self._probe(*each), requests)
            pairs = [(each[0], out) for each, out in zip(requests, outcomes, strict=True)]
            state.probes = {probe: outcome for probe, outcome in pairs if outcome}
            state.timed_out = frozenset(probe for probe, outcome in pairs if not outcome)
            self._omit("validation that timed out", sorted({p.subject for p in state.timed_out}))
        state.startup_calls = self._startup_calls
        state.webhook_calls = frozenset(self._webhooks.calls.copy())
        state.deleted_by, state.rejected_writes = audit.deleted_by.copy(), dict(audit.rejected)
        state.denied_by = audit.denied_by.copy()
        return state

    def _probe(self, probe: Probe, method: str, path: str, body: Json) -> Outcome | None:
        response = self._plane.api.send(method, path, body)
        return probes.outcome(*response, pod=body if probe.action == "pod" else None)

    def _omit(self, description: str, names: list[str]) -> None:
        if names:
            self._omitted.append(f"{description} ({abbreviate(names, 10)})")

    def _progress(self, activity: str, result: StageResult | None = None) -> None:
        stage = self._stages[len(self._results)]
        self._report(
            StageProgress(
                number=len(self._results) + 1,
                total=len(self._stages),
                name=stage.name,
                version=stage.version,
                activity=activity,
                result=result,
            )
        )

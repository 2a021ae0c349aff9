"""Runs the stages of a rehearsal in order, on the same data.

Each hop starts with a control stage, which runs the hop's source version. It absorbs the effects of
the sandbox itself, so that a later difference is caused by the upgrade.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from pawl.core.model.facts import flags
from pawl.core.model.findings import Finding, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.rehearsal import Rehearsal, StageName, StageResult, Verdict
from pawl.rehearsal import probes
from pawl.rehearsal.client import observe
from pawl.rehearsal.comparison import Comparison
from pawl.rehearsal.control_plane import SandboxControlPlane
from pawl.rehearsal.inputs import ControlPlane, Inputs
from pawl.rehearsal.messages import StageProgress
from pawl.rehearsal.objects import API_SERVER, CONTROLLER_MANAGER, SCHEDULER, Observation
from pawl.rehearsal.preparation import WEBHOOK_PLUGINS, prepare
from pawl.rehearsal.processes import ComponentFailure, Inconclusive, Processes, start_thread
from pawl.rehearsal.stand_ins import Kubelets, Webhooks
from pawl.rehearsal.store import Store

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


class StageRunner:
    """Runs one rehearsal inside the sandbox, after the snapshot has been received.

    Args:
        binaries: The path inside the sandbox for each binary in `inputs`.
    """

    def __init__(
        self, inputs: Inputs, binaries: Mapping[str, str], report: Callable[[StageProgress], None]
    ) -> None:
        self._inputs, self._binaries, self._report = inputs, binaries, report
        self._stages = list(plan_stages(inputs))
        self._results: list[StageResult] = []
        self._processes = Processes()
        prefix = flags.value_of(flags.normalize(inputs.current.api_server.flags), "--etcd-prefix")
        self._store = Store(self._processes, (prefix or "/registry").strip("\"'"))
        self._plane = SandboxControlPlane(self._processes, binaries)
        self._webhooks = Webhooks()
        self._control = self._latest = Observation()
        self._converted: frozenset[str] = frozenset()
        self._startup_calls: frozenset[tuple[str, str]] = frozenset()
        self._omitted: list[str] = []
        self._revision = 0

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
            reason=reason if verdict is Verdict.NOT_REHEARSED else "",
            stages=tuple(self._results),
            not_rehearsed=tuple(dict.fromkeys(omitted)),
            replaced_flags=tuple(sorted(self._plane.replaced_flags)),
            snapshot_revision=self._revision,
        )

    def _run_stage(self, stage: Stage, result: StageResult) -> StageResult:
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
                f"{failure}. Check that the snapshot belongs to this cluster and version, and that "
                "this machine is not overloaded."
            ) from failure
        return result

    def _prepare(self, stage: Stage) -> None:
        self._progress("restoring the snapshot")
        self._store.restore(self._binaries[self._inputs.etcdutl])
        self._revision = self._store.start(self._binaries[self._inputs.etcd])
        self._progress("removing Secrets")
        self._omit("resources that are encrypted at rest", self._store.remove_secrets())
        self._progress("replacing webhooks")
        self._webhooks.serve()
        self._plane.start(API_SERVER, stage.components.api_server, WEBHOOK_PLUGINS)
        self._plane.wait_until_ready()
        prepared = prepare(self._plane.api, self._webhooks)
        self._processes.check()
        self._converted = prepared.converted
        self._omitted += prepared.omitted
        start_thread(Kubelets(prepared.snapshot).run, self._plane.api)

    def _run_control(self, stage: Stage) -> None:
        self._start_api_server(stage)
        self._start_controllers(stage)
        self._progress("waiting for the controllers")
        unsettled = self._plane.settle(ignored=())
        self._control = self._latest = replace(self._observe(stage), unsettled=unsettled)
        self._processes.check()
        self._omit("resources that already cannot be listed", sorted(self._control.unlistable))

    def _run_and_compare(self, stage: Stage, result: StageResult) -> StageResult:
        description = _DESCRIPTIONS[stage.name].format(stage.version)
        failure: ComponentFailure | None = None
        try:
            if stage.name == "write-back":
                self._write_back()
            else:
                self._start_api_server(stage)
                self._start_controllers(stage)
            self._progress("waiting for the controllers")
            unsettled = self._plane.settle(ignored=self._control.unsettled)
            observed = self._observe(stage)
            self._processes.check()
            after = replace(observed, unsettled=unsettled)
        except ComponentFailure as error:
            failure = error
            # Unreadable objects often explain the failure. Nothing else that an unready API server
            # returns is reliable.
            if error.component == API_SERVER:
                listed = observe(self._plane.api).unlistable
                unlistable = {resource: status for resource, status in listed.items() if status}
                after = replace(self._latest, unlistable=unlistable, stored=self._store.keys())
            else:
                after = self._observe(stage)

        findings = [_failure_finding(failure, description)] if failure else []
        comparison = Comparison(
            control=self._control,
            before=self._latest,
            after=after,
            stage=description,
            is_rollback=stage.name == "rollback",
        )
        self._latest = after
        findings += comparison.findings()
        has_failed = bool(failure or comparison.unlistable())
        if has_failed and stage.name == "rollback":
            findings.append(_rollback_finding(stage))
        return replace(
            result,
            status="failed" if has_failed else "completed",
            findings=tuple(findings),
            restarted=tuple(comparison.restarted()),
        )

    def _start_api_server(self, stage: Stage) -> None:
        self._progress("starting the API server")
        self._plane.stop()
        # Without this, each controller would wait for the Lease of its predecessor to expire.
        self._store.delete("leases/kube-system/")
        self._webhooks.calls.clear()
        self._plane.start(API_SERVER, stage.components.api_server)
        self._plane.wait_until_ready()
        self._startup_calls = frozenset(self._webhooks.calls.copy())

    def _start_controllers(self, stage: Stage) -> None:
        self._progress("testing the controllers")
        self._plane.start(CONTROLLER_MANAGER, stage.components.controller_manager)
        self._plane.start(SCHEDULER, stage.components.scheduler)
        self._plane.run_canary()

    def _write_back(self) -> None:
        """Store every object in the target version's format, as normal use eventually does."""
        self._progress("rewriting all objects")
        state, api = self._latest, self._plane.api
        keys = [key for key in state.objects if key.resource not in self._converted]
        statuses = api.map(lambda key: api.send("PATCH", state.url(key), {}).status, keys)
        pairs = zip(keys, statuses, strict=True)
        rejected = [state.subject(key) for key, status in pairs if status not in (200, 404)]
        self._omit("the rollback of objects that could not be rewritten", rejected)

    def _observe(self, stage: Stage) -> Observation:
        self._progress("reading all objects")
        api, audit = self._plane.api, self._plane.audit
        state = observe(api)
        state.stored = self._store.keys()
        if stage.name == "write-back":
            state.probes = self._latest.probes
        else:
            self._progress("validating objects")
            requests = list(probes.requests(state, self._converted))
            outcomes = api.map(lambda each: probes.outcome(*api.send(*each[1:])), requests)
            state.probes = {each[0]: out for each, out in zip(requests, outcomes, strict=True)}
        state.startup_calls = self._startup_calls
        state.webhook_calls = frozenset(self._webhooks.calls.copy())
        state.deleted_by, state.rejected_writes = audit.deleted_by.copy(), dict(audit.rejected)
        return state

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


def _failure_finding(failure: ComponentFailure, description: str) -> Finding:
    return finding(
        "R001",
        failure.component,
        f"fails after {description}: it {failure.problem}",
        "Fix the other findings of this stage first. Then check the component's flags against the "
        "release notes, and rehearse the latest patch release.",
    )


def _rollback_finding(stage: Stage) -> Finding:
    return finding(
        "R008",
        f"rollback from {stage.hop}",
        f"does not restore a working {stage.version} control plane",
        "Fix the other findings of the rollback stage, or be prepared to restore an etcd snapshot "
        "instead of rolling back.",
    )

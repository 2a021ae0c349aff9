"""Renders a plan as plain text, which the CLI may then color.

There are three levels of detail: `summary` (a few lines), `table` (one line per step), and `text`
(each step's description, risk, duration, user impact and rollback path). See also `overview`.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain, groupby

from msgspec.structs import asdict

from pawl.core.decision import gate_condition
from pawl.core.drain.planning.obstacles import RESOLUTIONS
from pawl.core.model.actions import (
    CheckRollbackReadiness,
    Finalization,
    InstallAddOn,
    RepairMachine,
    ReplaceMachine,
    SetAddOnImages,
    Soak,
)
from pawl.core.model.actions.action import ComponentAction
from pawl.core.model.durations import format_duration
from pawl.core.model.facts import images
from pawl.core.model.facts.add_ons import name_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Trait
from pawl.core.model.operations import HostOperations
from pawl.core.model.packages import package_files
from pawl.core.model.plan import API_CLIENTS, Phase, Plan, Step
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.pace import Pace
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import single_line
from pawl.core.planning.plan_releases import describe_path
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.scheduling import predict

PHASES: dict[Phase, str] = {
    "preflight": "Preflight",
    "etcd": "etcd",
    "control-plane": "Control plane",
    "nodes": "Nodes",
    "add-ons": "Add-ons",
    "verify": "Verification",
}


MAX_SIMILAR_STEPS, SHOWN_SIMILAR_STEPS = 12, 4
"""If a plan has more than `MAX_SIMILAR_STEPS` similar steps in a row, its text output shows only
the first `SHOWN_SIMILAR_STEPS` of them."""


def describe_target(plan: Plan) -> str:
    """Describe a plan's version changes, such as "Kubernetes 1.36.0 -> 1.37.0, etcd 3.5.33 ->
    3.6.14"."""
    if repairs := _describe_repairs(plan):
        return f"repair of {repairs}"
    t = plan.target
    parts = []
    if t.kubernetes:
        parts.append(f"Kubernetes {describe_path(plan, 'kube-apiserver', t.kubernetes)}")
    if t.etcd:
        parts.append(f"etcd {describe_path(plan, 'etcd', t.etcd)}")
    first_versions: dict[str, str] = {}
    for action in (s.action for s in plan.steps):
        if isinstance(action, InstallAddOn):
            old = first_versions.setdefault(action.workload, action.old)
            parts += [] if action.later else [f"{name_of(action.workload)} {old} -> {action.new}"]
        elif isinstance(action, SetAddOnImages):
            parts.append(f"{name_of(action.workload)} -> {images.version_of(action.images[0][1])}")
    runtimes = [s.action.maintenance for s in plan.steps if s.action.maintenance.containerd]
    if runtimes:
        current = ", ".join(sorted({work.previous_containerd for work in runtimes}))
        parts.append(
            f"containerd {current} -> {', '.join(sorted({w.containerd for w in runtimes}))}"
        )
    parts += [f"hook {name}" for name in t.hooks]
    if t.reboot not in (None, "never"):
        parts.append(f"reboot {t.reboot}")
    if t.renew_certificates:
        parts.append("certificate renewal")
    if t.defragment_etcd:
        parts.append("etcd defragmentation")
    if t.emulate:
        parts.append("by emulation")
    if t.only:
        parts.append(f"only {', '.join(t.only)}")
    parts += [abbreviate(t.selection, 5)] if t.selection else []
    if t.confirm_nodes:
        parts.append("an approval for each node")
    if t.allow_untested:
        parts.append("untested versions allowed")
    return ", ".join(parts) or "no changes requested"


def _describe_repairs(plan: Plan) -> str:
    """Describe the changes of a repair, such as "etcd 3.6.14 -> 3.6.13 on cp-1", or return ""."""
    hosts: dict[str, list[str]] = {}
    for it in (step.action for step in plan.steps if plan.is_repair):
        if isinstance(it, ComponentAction) and it.source != it.target:
            hosts.setdefault(f"{it.component} {it.source} -> {it.target}", []).append(it.location)
        elif isinstance(it, RepairMachine | ReplaceMachine):
            hosts.setdefault(f"group {it.group} with {it.target}", []).append(it.host)
    return "; ".join(f"{change} on {abbreviate(names)}" for change, names in hosts.items())


def api_downtime(plan: Plan) -> str:
    """Describe the number and the predicted total duration of a plan's API outages."""
    total = format_duration(sum(plan.api_downtime.values()))
    return f"{counted(plan.api_outages, 'outage')}, about {total} in total"


def client_downtime(plan: Plan) -> list[str]:
    """Describe the API outages that affect only some clients, with one line per kind of client."""
    return [
        f"for {API_CLIENTS[clients]}: {counted(len(steps), 'outage')}, about "
        f"{format_duration(sum(steps.values()))} in total"
        for clients, steps in sorted((plan.client_downtime or {}).items())
    ]


def application_downtime(plan: Plan) -> list[str]:
    """Describe the predicted outages of applications, with one line per occasion."""
    lines = []
    predicted = (d for d in plan.downtime if d.is_predicted)
    for occasion, announced in groupby(predicted, lambda d: d.occasion):
        down = [f"{d.workload} (about {format_duration(d.seconds)})" for d in announced]
        lines.append(f"{abbreviate(down)}, {occasion}")
    return lines


def title(plan: Plan) -> str:
    return f"Plan {plan.digest[:12]} for {plan.cluster}: {describe_target(plan)}"


def duration(plan: Plan) -> str:
    """Describe a plan's step count and duration, such as "37 steps, about 10 min, of which 2 min is
    soaking"."""
    soaks = sum(s.action.fixed_seconds or 0.0 for s in plan.steps)
    wall = predict.describe_duration(plan.steps)
    soaking = f", of which {format_duration(soaks)} is soaking" if soaks else ""
    return f"{counted(len(plan.steps), 'step')}, {wall}{soaking}"


def duration_basis(plan: Plan) -> str:
    """Return the figure that `duration` omits, and whether earlier runs support the estimate."""
    if predict.is_measured(plan.steps):
        slow = format_duration(predict.wall_range(plan.steps)[1])
        return f"up to {slow}, based on earlier runs of this cluster"
    likely = format_duration(predict.wall_seconds(plan.steps))
    return f"probably {likely}; pawl has not timed these steps here yet"


def restart_counts(plan: Plan) -> str:
    """List the maximum number of restarts of each static pod on one node, such as "etcd 2×"."""
    return ", ".join(f"{name} {n}×" for name, n in plan.restarts.items())


def summary(plan: Plan) -> list[str]:
    """Return summary lines with a plan's target, duration, restarts and approvals."""
    lines = [title(plan), f"{duration(plan)}.", f"Estimate: {duration_basis(plan)}."]
    if plan.restarts:
        lines.append(f"Maximum static pod restarts per control plane node: {restart_counts(plan)}.")
    if plan.changes:
        lines.append(f"Changes: {change_count(plan)}.")
    if plan.next_expiry:
        lines.append(f"Certificates: {next_expiry(plan)}.")
    lines += added_settings(plan)
    if plan.api_outages:
        lines.append(f"API downtime: {api_downtime(plan)}.")
    lines += (f"API downtime {line}." for line in client_downtime(plan))
    lines += (f"App downtime: {line}." for line in application_downtime(plan))
    lines += (f"Concurrency: {line}." for line in concurrency(plan))
    if plan.probe_load:
        lines.append(f"Test traffic: {single_line('; '.join(plan.probe_load))}.")
    lines += (f"Recorded: {line}." for line in recorded_versions(plan))
    if readiness := rollback_readiness(plan):
        lines.append(f"Readiness check: {readiness}.")
    return lines + approvals(plan)


def next_expiry(plan: Plan) -> str:
    return single_line(f"after this plan, the first one expires on {plan.next_expiry}")


def change_count(plan: Plan) -> str:
    """Count the objects and files that a plan changes, such as "3 objects and 1 file"."""
    subjects = {(change.kind, change.subject) for change in plan.changes or ()}
    counts = Counter(kind for kind, _ in subjects)
    return " and ".join(counted(counts[kind], kind) for kind in ("object", "file") if counts[kind])


def diffs(plan: Plan) -> list[str]:
    """Return the diff of each announced change. Subjects with the same diff are listed together."""
    subjects: dict[tuple[str, ...], list[str]] = {}
    for change in plan.changes or ():
        subjects.setdefault(change.diff, []).append(change.subject)
    lines = []
    for diff, names in subjects.items():
        lines += [abbreviate(list(dict.fromkeys(names)), 5), *(f"  {line}" for line in diff)]
    return [single_line(line) for line in lines]


def added_settings(plan: Plan) -> list[str]:
    """Describe the graceful shutdown settings that a plan adds to API servers."""
    hosts: dict[str, list[str]] = {}
    for host, settings in sorted(plan.graceful_stops.items()):
        hosts.setdefault(str(settings), []).append(host)
    return [
        f"Adds these missing settings to the kube-apiserver manifest on {', '.join(names)}: {text}."
        for text, names in hosts.items()
    ]


def concurrency(plan: Plan) -> list[str]:
    """Return lines that explain how many nodes of each worker pool change at once, and why."""
    lines = []
    for c in plan.concurrency:
        origin = f"{c.value} of {counted(c.size, 'node')}" if "%" in c.value else c.value
        nodes = f"up to {c.limit} nodes" if c.limit > 1 else "1 node"
        lines.append(f"{nodes} at a time in pool {c.pool} ({c.setting}: {origin})")
    if zones := dict.fromkeys(z for c in plan.concurrency if len(c.zones) > 1 for z in c.zones):
        names = [single_line(zone) or "no zone" for zone in zones]
        lines.append(f"one zone at a time: {abbreviate(names, 5)}")
    slots = [s.slot for s in plan.steps if s.slot]
    if slots:
        lines.append("ramps up (1, 2, 4, ...) within the spare capacity and PodDisruptionBudgets")
    if workloads := sorted({single_line(w) for slot in slots for w in slot.workloads}):
        lines.append(f"lower on the nodes that these workloads need: {abbreviate(workloads)}")
    return lines


def approvals(plan: Plan) -> list[str]:
    """Return one line for each finalization and point of no return, stating its consequences."""
    gates = [s.action for s in plan.steps if isinstance(s.action, Finalization)]
    return [f"{g.label} ({g.approval}): {g.consequence}" for g in gates]


def findings(found: Iterable[Finding]) -> list[str]:
    """Return the lines that show each finding with its location and its remedy or waiver.

    Findings about the current state come first, followed by those of each hop. Identical findings
    about many objects are merged.
    """
    entries: list[tuple[str, str]] = []
    ordered = sorted(found, key=lambda f: minor_sort_key(f.minor) if f.minor else (0, 0))
    for f in ordered:
        at = f"at {f.minor}: " if f.minor else ""
        word = "waived" if f.waived else f.severity.value
        text = [f.message]
        if f.where and f.where not in f.subject:
            text.append(f"{'':<8} see {f.where}")
        text.append(f"{'':<8} {f.waived or f.remedy}")
        entries.append((f"{word:<8} {f.code}  {at}{f.subject}", "\n".join(text)))
    return [
        line
        for subject, text in merge_similar(entries)
        for line in f"{subject}: {text}".split("\n")
    ]


def notes(plan: Plan) -> list[str]:
    """Return the lines that list the plan's urgent release notes, each with whether it applies to
    the cluster and why."""
    lines: list[str] = []
    for j in plan.notes:
        lines.append(f"{j.item.version} {j.item.id}  {j.item.title}")
        if j.warns and j.verdict != "applies":
            lines.append(f"  advisory: concerns {j.advisory}")
            continue
        status = f"acknowledged by {j.acknowledged}" if j.acknowledged else j.verdict
        lines.append(f"  {status}: {'; '.join(j.evidence)}" if j.evidence else f"  {status}")
    return lines


def columns(plan: Plan) -> list[tuple[str, str, str, str, str]]:
    """Return (number, step ID, predicted duration, rollback path, approval) for each step."""
    return [
        (
            str(number),
            step.id,
            format_duration(step.seconds) if step.seconds else "",
            "" if step.rollback.name == "none" else step.rollback.name,
            step.approval,
        )
        for number, step in enumerate(plan.steps, 1)
    ]


def table(plan: Plan) -> str:
    """Return the plan's steps as a plain-text table, without the columns that are empty."""
    rows = [("#", "STEP", "TIME", "ROLLBACK", "APPROVAL"), *columns(plan)]
    used = [column for column in zip(*rows, strict=True) if any(column[1:])]
    return "\n".join(aligned([*zip(*used, strict=True)]))


def versions_after(plan: Plan, state: ClusterState) -> list[str]:
    """Return one line per kind of component, with the versions that it runs after the plan.

    For example, "kubelets  3 on 1.36.8, 3 on 1.37.2". `state` is the state before the plan.
    """
    for step in plan.steps:
        state = step.action.after(state)
    versions = {
        "etcd members": Counter(m.version for m in state.members),
        "API servers": Counter(a.version for a in state.api_servers),
        "controllers": Counter(c.version for c in state.controllers),
        "kubelets": Counter(n.kubelet for n in state.nodes),
    }
    rows = [
        (kind, ", ".join(f"{n} on {v or 'an unknown version'}" for v, n in counts.most_common()))
        for kind, counts in versions.items()
        if counts
    ]
    return aligned(rows, indent="  ")


def aligned(rows: Sequence[Sequence[str]], indent: str = "") -> list[str]:
    """Return one line per row, with the cells padded to form columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        indent + "  ".join(cell.ljust(w) for cell, w in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def installs(plan: Plan) -> list[str]:
    """Return one line for each release that the plan installs, with its checksums and how they were
    verified."""
    return [
        f"{b.component} {b.version}{f' for {b.architecture}' if b.architecture else ''}"
        + (f" on {abbreviate(list(b.hosts))}: " if b.hosts and package_files(b.files) else ": ")
        + ", ".join(
            f"{'' if name == b.component else f'{name} '}{sha256[:12]}…"
            for name, sha256 in sorted(b.files.items())
        )
        + (f" (verified by {single_line(b.verified_by)})" if b.verified_by else "")
        for b in plan.binaries
        if b.released
    ]


def pace_overrides(plan: Plan) -> list[str]:
    """Return the plan's pod eviction rate limits that differ from the defaults, each as a name and
    a value, such as "settle 20"."""
    pace = asdict(plan.pace).items()
    return [f"{name} {value:g}" for name, value in pace if value != getattr(Pace(), name)]


def _step_lines(number: int, step: Step, shown: dict[str, list[str]]) -> list[str]:
    """Return the lines that describe a step, omitting repeated details.

    `shown` holds the last rollback path shown and the last details shown for each kind of step.
    This function updates it.
    """
    time = f"  [{format_duration(step.seconds)}]" if step.seconds else ""
    guards = step.action.condition if isinstance(step.action, Soak) else None
    fields = {
        "approval": step.approval,
        "while": f"{gate_condition.describe_condition(guards)}." if guards else "",
        "risk": step.risk,
        "disruption": "" if step.disruption == "none" else step.disruption,
    }
    details = [f"      {step.why}", *(f"      {k:<11}{v}" for k, v in fields.items() if v)]
    rollback = (
        "" if step.rollback.name == "none" else f"{step.rollback.name}: {step.rollback.description}"
    )
    lines = [f"{number:>4}. {step.id}{time}"]
    if shown.get(step.action.kind) != details:
        lines += details
    if rollback and shown["rollback"] != [rollback]:
        lines.append(f"      {'rollback':<11}{rollback}")
    shown |= {step.action.kind: details, "rollback": [rollback]}
    return lines


def _shortened(rendered: Iterable[tuple[Step, list[str]]]) -> list[str]:
    """Join the rendered lines of a plan's steps, abbreviating long sequences of similar steps. Each
    step is given as a (step, lines) pair."""
    lines: list[str] = []
    for (_, bare), row in groupby(rendered, key=lambda s: (s[0].action.kind, len(s[1]) == 1)):
        steps = [step_lines for _, step_lines in row]
        if not bare or len(steps) <= MAX_SIMILAR_STEPS:
            lines += chain.from_iterable(steps)
            continue
        lines += chain.from_iterable(steps[:SHOWN_SIMILAR_STEPS])
        lines.append(
            f"      and {len(steps) - SHOWN_SIMILAR_STEPS} more like these; use -o table to list "
            "all steps"
        )
    return lines


def maintenance(plan: Plan) -> list[str]:
    """Return one line for each hook that the plan runs, and one for its reboots."""
    work = [step.action.maintenance for step in plan.steps]
    runs = Counter(name for w in work for name in w.hooks)
    lines = [
        f"{h.when} hook {h.name} ({counted(runs[h.name], 'time')}, on the {h.run_on}): "
        f"{single_line(format_command(h.command))}"
        for h in plan.hooks
    ]
    reboots = Counter(w.reboot for w in work if w.reboot != "never")
    return lines + [f"reboot of {counted(n, 'host')}: {when}" for when, n in reboots.items()]


def review_sections(plan: Plan, shown: Sequence[Finding]) -> list[str]:
    """Return the findings in `shown`, and the other things that an approval accepts."""
    lines = []
    if shown:
        lines += ["", "Findings", *(f"  {line}" for line in findings(shown))]
    if plan.kubespray_inventory and any(f.code == Code.KUBESPRAY_REVERTS for f in plan.findings):
        lines += ["", "Kubespray inventory (commit after the run)"]
        lines += [f"  {single_line(line)}" for line in plan.kubespray_inventory]
    if work := maintenance(plan):
        lines += ["", "Node maintenance", *(f"  {line}" for line in work)]
    if overrides := pace_overrides(plan):
        lines += ["", f"Custom eviction pace: {', '.join(overrides)} (policy.pace)"]
    return lines


def _workload_changes(plan: Plan) -> list[str]:
    lines = []
    if plan.rolling_restarts:
        lines += ["", "Rolling restarts (instead of evictions)"]
        lines += [f"  {workload}" for workload in plan.rolling_restarts]
    if plan.temporary_changes:
        lines += ["", "Temporary changes (reverted after the pods have moved)"]
        lines += [f"  {x.workload}: {RESOLUTIONS[x.kind]}" for x in plan.temporary_changes]
    return lines


def recorded_versions(plan: Plan) -> list[str]:
    """Describe the values that a rollback takes from the record of its upgrade."""
    if not (plan.origin and plan.origin.run and (previous := plan.target.previous)):
        return []
    lines = [f"the previous versions come from run {plan.origin.run}"]
    for change in previous.add_ons:
        if change.chart:
            lines.append(f"{name_of(change.workload)} {change.previous} had chart {change.chart}")
    for group, template in previous.templates.items():
        if template.revision:
            lines.append(f"group {group} had template revision {template.revision}")
    if previous.kubelets:
        lines.append(f"nodes with kubelet {', '.join(previous.kubelets)} are not changed")
    return [single_line(line) for line in lines]


def rollback_readiness(plan: Plan) -> str | None:
    """Return the readiness check's result. Only the rollback of a finalized upgrade has one."""
    if not (plan.origin and plan.origin.from_minor):
        return None
    relevant = (f for f in plan.findings if f.needs_attention)
    count = sum(not (f.has(Trait.ROLLBACK_EFFECT) or f.has(Trait.WORKLOAD)) for f in relevant)
    found = counted(count, "finding")
    if any(isinstance(s.action, CheckRollbackReadiness) and s.action.rehearse for s in plan.steps):
        return f"{found}; the rehearsal runs before the API servers change"
    if plan.skipped_checks:
        return f"{found}, but some checks did not run"
    return found if count else "passed"


def skipped_checks(plan: Plan) -> list[str]:
    return ["", *map(str, plan.skipped_checks)] if plan.skipped_checks else []


def host_operations(operations: HostOperations) -> list[str]:
    """Return the section that lists the commands and files of each host, or [] if there is none."""
    lines = [f"  {note}" for note in operations.notes()]
    for heading, script in operations.scripts():
        lines += ["", f"  {heading}", *(f"    {line}" for line in script)]
    return ["", "Operations on the hosts", *lines, ""] if lines else []


def text(plan: Plan) -> str:
    """Return the whole plan as text. Details that repeat between steps are shown once."""
    lines = summary(plan)
    lines += review_sections(plan, plan.findings)
    lines += _workload_changes(plan)
    if plan.changes:
        lines += ["", "Changes to objects and files", *(f"  {line}" for line in diffs(plan))]
    if plan.notes:
        lines += ["", "Urgent release notes", *(f"  {line}" for line in notes(plan))]
    if new := installs(plan):
        lines += ["", "Binaries to install (SHA-256)", *(f"  {line}" for line in new)]
    if plan.validated_by:
        lines += ["", f"Tested against the current configuration: {', '.join(plan.validated_by)}"]
    lines += skipped_checks(plan)
    shown: dict[str, list[str]] = {"rollback": []}
    number, when = 0, predict.schedule(plan.steps)
    for phase, row in groupby(plan.steps, key=lambda s: s.phase):
        steps = list(row)
        total = format_duration(predict.busy_seconds(when[s.id] for s in steps))
        lines += ["", f"{PHASES[phase]}  ({counted(len(steps), 'step')}, {total})"]
        shown = {"rollback": shown["rollback"]}
        numbered = enumerate(steps, number + 1)
        lines += _shortened([(s, _step_lines(i, s, shown)) for i, s in numbered])
        number += len(steps)
    return "\n".join([*lines, "", f"Digest {plan.digest}"])

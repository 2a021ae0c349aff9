"""A plan as text for a person: pure strings, of which the command line colours some.

Three depths: `summary` (a few lines), `table` (one line for each step), `text` (everything that
should be read before an approval: why, risk, time, disruption, the exit that is open).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import chain, groupby

from msgspec.structs import asdict

from pawl.compat.knowledge.rows import key
from pawl.model.actions import InstallAddOn, PointOfNoReturn, SetAddOnImages, Soak
from pawl.model.durations import duration
from pawl.model.facts.add_ons import name_of
from pawl.model.findings import Finding
from pawl.model.plan import Phase, Plan, Step
from pawl.model.plural import counted
from pawl.model.settings.pace import Pace
from pawl.model.similar_findings import merge_similar
from pawl.model.text import line as escaped
from pawl.moves.obstacles import RESOLUTIONS
from pawl.planning.api_stops import API_SERVER
from pawl.rules import gate_condition, predict

PHASES: dict[Phase, str] = {
    "preflight": "Preflight",
    "etcd": "etcd",
    "control-plane": "Control plane",
    "nodes": "Nodes",
    "add-ons": "Add-ons",
    "landed": "Landed",
}


LONG_ROW, KEPT_OF_ROW = 12, 4
"""Steps of one kind that are listed by name, and how many of a longer row."""

LOOSENED = {
    "scale": RESOLUTIONS["scale"],
    "restart": "its own rolling update, once",
    "always-allow": RESOLUTIONS["always-allow"],
}


def what(plan: Plan) -> str:
    """Return a plan's goal: "Kubernetes 1.36.0 -> 1.37.0, etcd 3.5.33 -> 3.6.14 (in-place)"."""
    t = plan.target
    parts = []
    if t.kubernetes:
        now = ", ".join(plan.source.versions.get("kube-apiserver", ())) or "unknown"
        parts.append(f"Kubernetes {now} -> {t.kubernetes}")
    if t.etcd:
        now = ", ".join(plan.source.versions.get("etcd", ())) or "unknown"
        parts.append(f"etcd {now} -> {t.etcd} ({t.etcd_strategy})")
    for action in (s.action for s in plan.steps):
        if isinstance(action, InstallAddOn):
            parts.append(f"{name_of(action.workload)} {action.old} -> {action.new}")
        elif isinstance(action, SetAddOnImages):
            parts.append(f"{name_of(action.workload)} -> its old image")
    if t.only:
        parts.append(f"only {', '.join(t.only)}")
    if t.pool:
        parts.append(f"pool {t.pool}")
    if t.allow_untested:
        parts.append("untested versions allowed")
    return ", ".join(parts) or "nothing asked for"


def summary(plan: Plan) -> list[str]:
    """Return what the plan does, how long it takes and which points of no return it has."""
    soaks = sum(s.action.fixed_seconds or 0.0 for s in plan.steps)
    wall = predict.wall_seconds(plan.steps)
    lines = [
        f"Plan {plan.digest[:12]} for {plan.cluster}: {what(plan)}",
        f"{counted(len(plan.steps), 'step')}, about {duration(wall)}"
        + (f", of which {duration(soaks)} is soaking." if soaks else "."),
    ]
    if plan.restarts:
        told = ", ".join(f"{name} {n}×" for name, n in plan.restarts.items())
        lines.append(f"Restarts of static pods on each control plane, at most: {told}.")
        if plan.restarts.get(API_SERVER):
            lines.append(  # measured: docs/kubeadm.md
                "A leading controller restarts whenever the API server beside it does; then none "
                "leads for about 20 s."
            )
    written: dict[str, list[str]] = {}
    for host, more in sorted(plan.graceful_stops.items()):
        written.setdefault(str(more), []).append(host)
    for more_told, hosts in written.items():
        lines.append(
            f"Written into kube-apiserver's manifest on {', '.join(hosts)}, which has none of it: "
            f"{more_told}."
        )
    if plan.api_away:
        lines.append(
            f"The API is away {counted(plan.api_away, 'time')}, for as long as a restart takes."
        )
    return lines + points_of_no_return(plan)


def points_of_no_return(plan: Plan) -> list[str]:
    """Return a line for each point of no return, with what it loses."""
    gates = [s.action for s in plan.steps if isinstance(s.action, PointOfNoReturn)]
    return [f"Point of no return {g.approval}: {g.loses}" for g in gates]


def times(plan: Plan) -> str:
    """Return where predicted times come from that are not pawl's own, "" where all are."""
    known = Counter(str(s.seconds_from) for s in plan.steps)
    told = {"runs": "earlier runs of this cluster", "setting": "policy.durations"}
    said = [f"{counted(known[k], 'step')} by {how}" for k, how in told.items() if known[k]]
    return f"Predicted times: {', '.join(said)}." if said else ""


def findings(found: Iterable[Finding]) -> list[str]:
    """Return a line for each finding, then its place, remedy and waiver; what is about now first,
    then hop by hop. Findings that say the same of many objects are one."""
    said: list[tuple[str, str]] = []
    ordered = sorted(found, key=lambda f: key(f.minor) if f.minor else (0, 0))
    for f in ordered:
        at = f"at {f.minor}: " if f.minor else ""
        word = "waived" if f.waived else f.severity.value
        text = [f.message]
        if f.where and f.where not in f.subject:
            text.append(f"{'':<8} see {f.where}")
        text.append(f"{'':<8} {f.waived or f.remedy}")
        said.append((f"{word:<8} {f.code}  {at}{f.subject}", "\n".join(text)))
    return [
        line for subject, text in merge_similar(said) for line in f"{subject}: {text}".split("\n")
    ]


def notes(plan: Plan) -> list[str]:
    """Return the urgent release notes on the way, each with its verdict and the evidence."""
    lines: list[str] = []
    for j in plan.notes:
        lines.append(f"{j.item.version} {j.item.id}  {j.item.title}")
        if j.warns and j.verdict != "applies":
            lines.append(f"  advisory: concerns {j.advisory}")
            continue
        said = f"acknowledged by {j.acknowledged}" if j.acknowledged else j.verdict
        lines.append(f"  {said}: {'; '.join(j.evidence)}" if j.evidence else f"  {said}")
    return lines


def columns(plan: Plan) -> list[tuple[str, str, str, str, str]]:
    """Return (number, step, predicted time, way back, approval) for each step."""
    return [
        (
            str(number),
            step.id,
            duration(step.seconds) if step.seconds else "",
            "" if step.exit.name == "none" else step.exit.name,
            step.approval,
        )
        for number, step in enumerate(plan.steps, 1)
    ]


def table(plan: Plan) -> str:
    """Return the steps as a table of text."""
    head = ("#", "STEP", "TIME", "WAY BACK", "APPROVAL")
    rows = [head, *columns(plan)]
    widths = [max(len(r[i]) for r in rows) for i in range(len(head))]
    return "\n".join(
        "  ".join(cell.ljust(w) for cell, w in zip(row, widths, strict=True)).rstrip()
        for row in rows
    )


def installs(plan: Plan) -> list[str]:
    """Return one line for each release that is installed, with checksums and verification."""
    return [
        f"{b.component} {b.version}{f' for {b.processor}' if b.processor else ''}: "
        + ", ".join(
            f"{'' if name == b.component else f'{name} '}{sha256[:12]}…"
            for name, sha256 in sorted(b.files.items())
        )
        + (f" (verified by {escaped(b.verified_by)})" if b.verified_by else "")
        for b in plan.binaries
        if b.released
    ]


def own_pace(plan: Plan) -> list[str]:
    """Return what is not pawl's own of the pace at which pods move, such as "settle 20"."""
    pace = asdict(plan.pace).items()
    return [f"{name} {value:g}" for name, value in pace if value != getattr(Pace(), name)]


def _step_lines(number: int, step: Step, said: dict[str, list[str]]) -> list[str]:
    """Return the lines of a step. What it has in common with the last one of its kind, and a way
    back that stays the same, is `said` already."""
    time = f"  [{duration(step.seconds)}]" if step.seconds else ""
    guards = step.action.guards if isinstance(step.action, Soak) else None
    told = {
        "approval": step.approval,
        "while": f"{gate_condition.sentence(guards)}." if guards else "",
        "risk": step.risk,
        "disruption": "" if step.disruption == "none" else step.disruption,
    }
    own = [f"      {step.why}", *(f"      {k:<11}{v}" for k, v in told.items() if v)]
    back = "" if step.exit.name == "none" else f"{step.exit.name}: {step.exit.how}"
    lines = [f"{number:>4}. {step.id}{time}"]
    if said.get(step.action.kind) != own:
        lines += own
    if back and said["exit"] != [back]:
        lines.append(f"      {'way back':<11}{back}")
    said |= {step.action.kind: own, "exit": [back]}
    return lines


def _shortened(said: Iterable[tuple[type, list[str]]]) -> list[str]:
    """Return the lines of steps, given with their kinds. Of a long row of one kind that has nothing
    new to say, only the first are kept."""
    lines: list[str] = []
    for (_, bare), row in groupby(said, key=lambda s: (s[0], len(s[1]) == 1)):
        steps = [own for _, own in row]
        if not bare or len(steps) <= LONG_ROW:
            lines += chain.from_iterable(steps)
            continue
        lines += chain.from_iterable(steps[:KEPT_OF_ROW])
        lines.append(f"      and {len(steps) - KEPT_OF_ROW} more like these; -o table has them all")
    return lines


def text(plan: Plan) -> str:
    """Return the whole plan as text; what repeats from one step to the next is said once."""
    lines = summary(plan)
    if told := times(plan):
        lines += [told]
    if plan.findings:
        lines += ["", "Findings", *(f"  {line}" for line in findings(plan.findings))]
    if plan.temporary_changes:
        lines += ["", "Loosened while pods move, and given back"]
        lines += [f"  {x.workload}: {LOOSENED[x.what]}" for x in plan.temporary_changes]
    if own := own_pace(plan):
        lines += ["", f"Pods move at a pace of your own: {', '.join(own)} (policy.pace)"]
    if plan.notes:
        lines += ["", "Urgent release notes", *(f"  {line}" for line in notes(plan))]
    if new := installs(plan):
        lines += ["", "Installed, by SHA-256", *(f"  {line}" for line in new)]
    if plan.asked:
        lines += ["", f"Asked whether they take what is in use: {', '.join(plan.asked)}"]
    for left in plan.left_out:
        lines += ["", f"Not looked at: {left.what} ({left.why})"]
    said: dict[str, list[str]] = {"exit": []}
    number, when = 0, predict.schedule(plan.steps)
    for phase, row in groupby(plan.steps, key=lambda s: s.phase):
        steps = list(row)
        total = duration(predict.busy_seconds(when[s.id] for s in steps))
        lines += ["", f"{PHASES[phase]}  ({counted(len(steps), 'step')}, {total})"]
        said = {"exit": said["exit"]}
        numbered = enumerate(steps, number + 1)
        lines += _shortened([(type(s.action), _step_lines(i, s, said)) for i, s in numbered])
        number += len(steps)
    return "\n".join([*lines, "", f"Digest {plan.digest}"])

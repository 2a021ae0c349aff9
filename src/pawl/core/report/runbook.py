"""Render a plan as a Markdown runbook for a change ticket, or a refusal as a list of tasks."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby

from pawl.core.model.actions import Finalization, Preflight, Soak, VerifyUpgrade
from pawl.core.model.commands import command
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Finding, Subject
from pawl.core.model.operations import HostOperations
from pawl.core.model.plan import Phase, Plan, Step
from pawl.core.model.similar_findings import merge_reasons
from pawl.core.model.text import code, markdown
from pawl.core.model.version import Minor
from pawl.core.planning import overview, render
from pawl.core.planning.hops import release_of
from pawl.core.planning.kubectl import kubectl_advice
from pawl.core.report.markdown import with_commands
from pawl.core.scheduling import predict

OwnerLookup = Callable[[str, str, str], str]
"""Returns the owner of an object, given its namespace, kind and name, or "" if it has none."""

OPERATORS = "Cluster operators"
_STEP_CHECKS: dict[Phase, str] = {
    "etcd": "pawl checks quorum before it stops a member, and waits until the member is healthy.",
    "control-plane": "pawl checks the version skew, and waits until each component is healthy.",
    "nodes": "pawl waits until each node is Ready before it returns the node to service.",
    "add-ons": "pawl waits until each rollout is complete.",
}


def render_runbook(
    plan: Plan,
    find_owner: OwnerLookup,
    kubectl: Minor | None,
    operations: HostOperations | None = None,
) -> str:
    """Return the runbook of a plan. `kubectl` is the workstation's version, if it is known."""
    blocks = [f"# {markdown(render.title(plan))}"]
    if len(plan.steps) <= 1:
        return _document([*blocks, "Nothing to do, the cluster is already at the target."])
    digest = plan.digest[:12]
    blocks += [f"Digest: {code(plan.digest)}"]
    blocks += _section("## Expected impact", _impact(plan))
    blocks += _section("## Prerequisites", _prerequisites(plan, kubectl), tasks=True)
    owners = _by_owner("###", _notices(plan, find_owner))
    blocks += ["## Owners to notify", *(owners or ["The plan has no findings about workloads."])]
    blocks += _section("## Approvals", render.approvals(plan) or ["None."])
    blocks += [
        "## Procedure",
        "Approve the plan and start the run. If the run stops, `pawl run` continues it.",
        _shell(command(t"pawl approve {digest}"), command(t"pawl run {digest}")),
    ]
    schedule = predict.schedule(plan.steps)
    for number, steps in enumerate(_phases(plan.steps), 1):
        duration = format_duration(predict.busy_seconds(schedule[s.id] for s in steps))
        blocks += [f"### {number}. {render.PHASES[steps[0].phase]} (about {duration})"]
        blocks += _phase(steps, digest)
    blocks += [
        "## Rollback",
        "Pause the run, and preview the rollback. The preview prints the command that runs it, and "
        "the alternatives.",
        _shell("pawl runs pause", "pawl rollback"),
        "## After the run",
        "Attach the report to the change ticket.",
        _shell("pawl report"),
    ]
    blocks += _section(
        "Commit the Kubespray inventory with these values:", plan.kubespray_inventory or ()
    )
    if operations:
        blocks += _section("## Operations on the hosts", operations.notes())
        for heading, script in operations.scripts():
            blocks += [f"### {markdown(heading)}", _shell(*script)]
    return _document(blocks)


def render_refusal(cluster: str, refused: Refused, find_owner: OwnerLookup) -> str:
    """Return the reasons for a refusal as a task list for each owner."""
    # The reasons omit the blockers that only follow from others, and include the waiver commands.
    owners = {f.sentence(): _owner_of(f, find_owner) for f in refused.blockers}
    tasks = (
        (
            next((owner for text, owner in owners.items() if reason.startswith(text)), OPERATORS),
            reason,
        )
        for reason in refused.reasons
    )
    return _document(
        [
            f"# Remaining work for {markdown(cluster)}",
            "pawl refused to create the plan. Complete these tasks, and then plan again.",
            *_by_owner("##", tasks),
        ]
    )


def _impact(plan: Plan) -> Iterator[str]:
    label = ""
    for name, value in overview.key_facts(plan, details=True):
        label = name or label
        yield f"{label}: {value}"
    yield from render.maintenance(plan)


def _prerequisites(plan: Plan, kubectl: Minor | None) -> Iterator[str]:
    if advice := kubectl_advice(plan, kubectl):
        yield advice
    yield "Check that `pawl status` shows a healthy cluster and no unfinished run."
    yield "Notify the owners below, and review their findings. An approval accepts the findings."
    for note in plan.notes:
        if note.verdict != "does not apply":
            yield f"Read the release note of {note.item.version}: {note.item.title}"
    yield from map(str, plan.skipped_checks)


def _notices(plan: Plan, find_owner: OwnerLookup) -> Iterator[tuple[str, str]]:
    """Yield (owner, message) for each finding and each announced effect on a workload."""
    for found in plan.findings:
        status = found.waived or found.severity.value
        yield _owner_of(found, find_owner), f"{found.sentence()} ({status})"
    effects = [(name, "moves with a rolling restart") for name in plan.rolling_restarts]
    effects += [(c.workload, "is changed temporarily for a drain") for c in plan.temporary_changes]
    for outage in (d for d in plan.downtime if d.is_predicted):
        down = f"is down for about {format_duration(outage.seconds)} {outage.occasion}"
        effects += [(outage.workload, down)]
        effects += [(d, f"depends on {outage.workload}, which {down}") for d in outage.dependents]
    for workload, effect in effects:
        yield _owner([Subject.of_workload(workload)], find_owner), f"{workload} {effect}."


def _owner_of(found: Finding, find_owner: OwnerLookup) -> str:
    """Return the owner of a finding's workload or object. A PDB belongs to its workload."""
    return _owner([found.about.workload, found.about], find_owner)


def _owner(subjects: Sequence[Subject | None], find_owner: OwnerLookup) -> str:
    """Return the first known owner of the subjects that are in a namespace."""
    objects = [s for s in subjects if s and s.namespace and s.name]
    owners = (
        find_owner(s.namespace, "Pod" if s.kind == "pod" else s.kind, s.name) for s in objects
    )
    fallback = f"Namespace {objects[0].namespace} (no owner)" if objects else OPERATORS
    return next(filter(None, owners), fallback)


def _by_owner(heading: str, tasks: Iterable[tuple[str, str]]) -> list[str]:
    grouped: dict[str, list[str]] = defaultdict(list)
    for owner, task in tasks:
        grouped[owner].append(task)
    blocks = []
    for owner, own in sorted(grouped.items()):
        items = merge_reasons(own) if owner == OPERATORS else own  # one task for 100 hosts
        blocks += _section(f"{heading} {markdown(owner)}", items, tasks=True)
    return blocks


def _phases(steps: Sequence[Step]) -> list[list[Step]]:
    """Split the steps where the phase changes and before each approval."""
    phases: list[list[Step]] = []
    for step in steps:
        is_boundary = step.approval or isinstance(step.action, Finalization)
        if not phases or is_boundary or step.phase != phases[-1][0].phase:
            phases.append([])
        phases[-1].append(step)
    return phases


def _phase(steps: Sequence[Step], digest: str) -> Iterator[str]:
    first = steps[0]
    if isinstance(first.action, Finalization):
        yield f"**{first.action.label}.** {with_commands(first.action.consequence)}"
        steps = steps[1:]
    if first.approval:
        yield "The run waits here. Test your workloads, and then approve the next step:"
        yield _shell(command(t"pawl approve {digest} {first.approval}"))
    similar: dict[tuple[str, str], list[Step]] = defaultdict(list)
    checks = [_STEP_CHECKS.get(first.phase, "")]
    for step in steps:
        if isinstance(step.action, Preflight | Soak | VerifyUpgrade):
            checks.append(f"`{step.id}` ({format_duration(step.seconds)}): {step.why}")
        else:
            similar[release_of(step), step.why].append(step)
    yield from _section("**Steps**", map(_describe_similar, similar.values()), tasks=True)
    yield from _section("**Checks**", checks)
    yield from _section(
        "**Impact**", (t for s in steps for t in (s.disruption, s.risk) if t != "none")
    )
    paths = groupby(steps, key=lambda step: step.rollback.description)
    yield from _section("**Rollback**", (f"From `{next(s).id}`: {how}" for how, s in paths))


def _describe_similar(steps: Sequence[Step]) -> str:
    more = f" and {len(steps) - 1} more" if steps[1:] else ""
    return f"`{steps[0].id}`{more}: {steps[0].why}"


def _section(heading: str, items: Iterable[str], *, tasks: bool = False) -> list[str]:
    """Return a heading and an escaped list without duplicates, or nothing if the list is empty."""
    marker = "- [ ]" if tasks else "-"
    lines = [f"{marker} {with_commands(item)}" for item in dict.fromkeys(items) if item]
    return [heading, "\n".join(lines)] if lines else []


def _shell(*commands: str) -> str:
    return "\n".join(["```shell", *commands, "```"])


def _document(blocks: Iterable[str]) -> str:
    return "\n\n".join(blocks) + "\n"

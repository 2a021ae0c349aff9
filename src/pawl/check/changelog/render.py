"""Render the release note checklist as Markdown or as a self-contained HTML page."""

from pathlib import Path

from pawl.core.model.page import render_template
from pawl.core.model.plural import counted
from pawl.core.model.release_notes import Checklist, EvaluatedNote, Verdict
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import escape_controls
from pawl.core.model.text import markdown as md

_ORDER: tuple[tuple[Verdict, str], ...] = (
    ("applies", "Applies to this cluster"),
    ("needs review", "Needs manual review"),
    ("does not apply", "Does not apply"),
)


def summary(checklist: Checklist) -> str:
    counts = {v: sum(j.verdict == v for j in checklist.notes) for v, _ in _ORDER}
    words = ", ".join(f"{v}: {n}" for v, n in counts.items())
    notes = counted(len(checklist.notes), "note")
    return f"{notes} ({words}); {len(checklist.open)} block until acknowledged"


def markdown(checklist: Checklist) -> str:
    out = [
        f"# Kubernetes {checklist.source} to {checklist.target}",
        "",
        summary(checklist) + ".",
        "",
    ]
    for name in checklist.unread:
        out += [f"**Not read:** {md(name)}", ""]
    if checklist.manifests_unread:
        out += [_manifests(checklist) + ":", ""]
        out += [*(f"- {md(message)}" for message in _unread(checklist)), ""]
    for verdict, title in _ORDER:
        chosen = [j for j in checklist.notes if j.verdict == verdict]
        if chosen:
            out += [f"## {title} ({len(chosen)})", ""]
            out += [_entry(j) for j in chosen] + [""]
    return escape_controls("\n".join(out)) + "\n"


def _manifests(checklist: Checklist) -> str:
    return (
        f"Manifests not read ({len(checklist.manifests_unread)}): notes about API objects cannot "
        "be ruled out, because these files may contain affected objects"
    )


def _unread(checklist: Checklist) -> list[str]:
    """Return one message for each distinct reason why manifests could not be read."""
    entries = (name.partition(": ") for name in checklist.manifests_unread)
    return [
        f"{name}: {why}" for name, why in merge_similar((name, why) for name, _, why in entries)
    ]


def _entry(j: EvaluatedNote) -> str:
    item = j.item
    done = "x" if j.acknowledged or j.verdict == "does not apply" else " "
    first, *more = item.text.splitlines()
    lines = [
        f"- [{done}] **{item.category}** {first}",
        *(f"      {m.strip()}" for m in more if m.strip()),
    ]
    links = ", ".join(f"[#{pr}]({link})" for pr, link in zip(item.prs, item.links, strict=True))
    where = [f"`{item.id}`", f"v{item.version}", item.section]
    if item.also:
        where.append("also in " + ", ".join(f"v{v}" for v in item.also))
    where += [links] * bool(links) + [f"SIG {', '.join(item.sigs)}"] * bool(item.sigs)
    lines.append(f"  <br>{' · '.join(where)}")
    lines += [f"  <br>→ {md(e)}" for e in j.evidence]
    if j.warns:
        lines.append(f"  <br>Advisory for {j.advisory}; it does not block a plan.")
    if j.acknowledged:
        lines.append(f"  <br>acknowledged by {md(j.acknowledged)}")
    return "\n".join(lines)


def page(checklist: Checklist) -> str:
    """Return the checklist as a self-contained HTML page."""
    return render_template(
        Path(__file__).parent / "templates" / "checklist.html",
        title=f"Kubernetes {checklist.source} to {checklist.target}",
        summary=summary(checklist),
        unreadable_sources=checklist.unread,
        manifest_warning=_manifests(checklist) if checklist.manifests_unread else "",
        manifest_errors=_unread(checklist),
        sections=[
            (heading, [_note_values(j) for j in checklist.notes if j.verdict == verdict])
            for verdict, heading in _ORDER
        ],
    )


def _note_values(note: EvaluatedNote) -> dict[str, object]:
    """Return the template values for one release note."""
    item = note.item
    return {
        "id": item.id,
        "category": item.category,
        "text": item.text,
        "version": item.version,
        "section": item.section,
        "pull_requests": list(zip(item.prs, item.links, strict=True)),
        "sigs": item.sigs,
        "evidence": note.evidence,
        "acknowledged_by": note.acknowledged,
        "checked": bool(note.acknowledged) or note.verdict == "does not apply",
    }

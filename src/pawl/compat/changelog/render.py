"""Render the release note checklist as Markdown or as a self-contained HTML page."""

from __future__ import annotations

from pawl.model.plural import counted
from pawl.model.release_notes import Checklist, Judged, Verdict
from pawl.model.similar_findings import merge_similar
from pawl.model.text import html, plain
from pawl.model.text import markdown as md

_ORDER: tuple[tuple[Verdict, str], ...] = (
    ("applies", "Applies to this cluster"),
    ("needs a person", "Needs manual review"),
    ("does not apply", "Does not apply"),
)


def summary(checklist: Checklist) -> str:
    counts = {v: sum(j.verdict == v for j in checklist.judged) for v, _ in _ORDER}
    words = ", ".join(f"{v}: {n}" for v, n in counts.items())
    notes = counted(len(checklist.judged), "note")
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
        chosen = [j for j in checklist.judged if j.verdict == verdict]
        if chosen:
            out += [f"## {title} ({len(chosen)})", ""]
            out += [_entry(j) for j in chosen] + [""]
    return plain("\n".join(out)) + "\n"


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


def _entry(j: Judged) -> str:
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
    rows = []
    for verdict, title in _ORDER:
        chosen = [j for j in checklist.judged if j.verdict == verdict]
        if not chosen:
            continue
        rows.append(f"<h2>{title} ({len(chosen)})</h2>")
        for j in chosen:
            item = j.item
            links = " ".join(
                f'<a href="{link}">#{pr}</a>' for pr, link in zip(item.prs, item.links, strict=True)
            )
            checked = " checked" if j.acknowledged or verdict == "does not apply" else ""
            facts = "".join(f"<li>{html(e)}</li>" for e in j.evidence)
            ack = f"<p>acknowledged by {html(j.acknowledged)}</p>" if j.acknowledged else ""
            rows.append(
                f'<section class="{item.category.split()[0]}">'
                f'<label><input type="checkbox"{checked}>'
                f" <b>{item.category}</b> {html(item.text)}</label>"
                f"<p><code>{item.id}</code> v{item.version} · {html(item.section)} {links} "
                f"{html(', '.join(item.sigs))}</p><ul>{facts}</ul>{ack}</section>"
            )
    unread = "".join(f"<p class=urgent>Not read: {html(u)}</p>" for u in checklist.unread)
    if checklist.manifests_unread:
        names = "".join(f"<li>{html(message)}</li>" for message in _unread(checklist))
        unread += f"<p class=urgent>{_manifests(checklist)}:</p><ul>{names}</ul>"
    title = f"Kubernetes {checklist.source} to {checklist.target}"
    return (
        f"<!doctype html><html lang=en><meta charset=utf-8><title>{title}</title><style>"
        "body{font:16px/1.45 system-ui,sans-serif;max-width:56rem;margin:2rem auto;padding:0 1rem}"
        "section{border-left:4px solid #bbb;padding:.2rem 1rem;margin:1rem 0}"
        "label{white-space:pre-line}"
        ".urgent,.action,.security,.breaking{border-color:#c0392b}"
        "p,ul{color:#555;font-size:.9rem;margin:.2rem 0}"
        "</style>"
        f"<h1>{title}</h1><p>{summary(checklist)}</p>{unread}{''.join(rows)}</html>\n"
    )

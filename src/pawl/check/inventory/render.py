"""Render the inventory as table rows, CSV, Markdown or a self-contained HTML page.

JSON output serializes the `Inventory` struct directly.
"""

import csv
import io
from pathlib import Path

from pawl.check.inventory.facts import Call
from pawl.check.inventory.report import Client, Inventory
from pawl.core.model.findings import Finding
from pawl.core.model.page import render_template
from pawl.core.model.plural import counted
from pawl.core.model.text import markdown_table

COLUMNS = (
    "workload", "owner", "version", "chart", "client_go", "detected_by", "verdict", "next_upgrade",
)  # fmt: skip
CSV_COLUMNS = (
    "namespace", "kind", "name", "service_account", "owner", "owner_source", "detected_by", "addon",
    "version", "images", "release", "chart", "kube_version", "go", "client_go", "access",
    "bindings", "token", "crds", "callers", "verdicts", "upgrades", "notes",
)  # fmt: skip


def row(client: Client) -> dict[str, str]:
    """Return the table row that describes one API client in the terminal output, keyed by column
    name."""
    return {
        "workload": client.ref,
        "owner": client.owner or "?",
        "version": " ".join(p for p in (client.addon, client.version) if p) or "-",
        "chart": client.chart or "-",
        "client_go": client.client_minor or "-",
        "detected_by": "+".join(client.detected_by),
        "verdict": verdicts(client) or "-",
        "next_upgrade": upgrades(client) or "-",
    }


def verdicts(client: Client) -> str:
    """Format an add-on's compatibility by Kubernetes version: "1.36 untested, 1.37 supported with
    3.30". A verdict that assumes a recommended upgrade names its release."""
    texts, assumed = [], ""
    for hop in client.hops:
        texts.append(f"{hop.minor} {hop.verdict}{assumed}")
        if releases := hop.before + hop.after:
            assumed = f" with {releases[-1]}"
    return ", ".join(texts)


def upgrades(client: Client) -> str:
    """Format the recommended add-on upgrades, as in "1.21 before 1.36"."""
    return "; ".join(f"{h.advice} {h.minor}" for h in client.hops if h.upgrade_to)


def summary(inventory: Inventory) -> str:
    found = inventory.clients
    addons = sum(bool(c.addon) for c in found)
    unowned = sum(not c.owner for c in found)
    hops = " -> ".join(inventory.path if inventory.server else ("unknown", inventory.path[-1]))
    return (
        f"{counted(len(found), 'client')} of the API ({addons} known add-ons, {unowned} without "
        "an owner), "
        f"{counted(len(inventory.external_callers), 'caller')} from outside; hops {hops}; "
        f"{counted(len(inventory.findings), 'finding')}, "
        f"{counted(len(inventory.questions), 'question')}"
    )


def as_csv(inventory: Inventory) -> str:
    """Render the inventory as CSV with one row per client. Lists are joined with "; "."""
    out = io.StringIO()
    writer = csv.DictWriter(out, CSV_COLUMNS, lineterminator="\n")
    writer.writeheader()
    for c in inventory.clients:
        token = "" if c.token is None else "yes" if c.token else "no"
        writer.writerow(
            {key: _safe(value) for key, value in {
                "namespace": c.namespace, "kind": c.kind, "name": c.name,
                "service_account": c.service_account, "owner": c.owner,
                "owner_source": c.owner_source,
                "detected_by": "; ".join(c.detected_by), "addon": c.addon, "version": c.version,
                "images": "; ".join(c.images), "release": c.release, "chart": c.chart,
                "kube_version": c.kube_version, "go": c.go, "client_go": c.client_go,
                "access": c.access, "bindings": "; ".join(c.bindings), "token": token,
                "crds": "; ".join(c.crds),
                "callers": "; ".join(f"{a.agent} ({a.count})" for a in c.callers),
                "verdicts": verdicts(c), "upgrades": upgrades(c), "notes": "; ".join(c.notes),
            }.items()}
        )  # fmt: skip
    return out.getvalue()


def _safe(value: str) -> str:
    """Escape a cell that a spreadsheet would run as a formula. User agents are untrusted input."""
    return f"'{value}" if value[:1] in ("=", "+", "-", "@", "\t", "\r") else value


Section = tuple[str, tuple[str, ...], list[tuple[str, ...]]]
"""A report section: its title, column headings and plain-text rows."""


def sections(inventory: Inventory) -> list[Section]:
    """Return the non-empty sections of the inventory report in display order."""
    parts: list[Section] = [
        (
            "Findings",
            ("Severity", "Code", "Subject", "Problem", "Remedy"),
            [_finding(f) for f in inventory.findings],
        ),
        ("Questions for owners", ("Question",), [(q,) for q in inventory.questions]),
        (
            "Clients",
            ("Workload", "Owner", "Version", "Chart", "client-go", "Detected by", "Permissions",
             "Compatibility", "Upgrade to", "CRDs"),
            [_client(c) for c in inventory.clients],
        ),
        (
            "Add-on compatibility",
            ("Workload", "Hop", "Version", "Verdict", "Reason", "Source"),
            [
                (c.ref, f"{h.start} to {h.minor}", h.version or "?", h.verdict, h.why,
                 f"{h.source}, {h.as_of}" if h.source else "-")
                for c in inventory.clients
                for h in c.hops
            ],
        ),
        (
            "Callers from outside",
            ("User", "Agent", "Calls", "Last", "Deprecated APIs"),
            [_caller(c) for c in inventory.external_callers],
        ),
        ("CRDs without an owner", ("CRD",), [(name,) for name in inventory.unowned_crds]),
        ("Not read", ("Source", "Reason"), [(u.source, u.why) for u in inventory.unread]),
        ("Notes", ("Note",), [(note,) for note in inventory.notes]),
    ]  # fmt: skip
    return [part for part in parts if part[2]]


def _finding(f: Finding) -> tuple[str, ...]:
    remedy = f"{f.remedy} ({f.waived})" if f.waived else f.remedy
    return (str(f.severity), f.code, f.subject, f.message, remedy)


def _client(c: Client) -> tuple[str, ...]:
    return (
        c.ref,
        f"{c.owner} (by {c.owner_source})" if c.owner else "?",
        " ".join(p for p in (c.addon, c.version) if p) or "-",
        c.chart or "-",
        c.client_go or "-",
        ", ".join(c.detected_by),
        c.access or "-",
        verdicts(c) or "-",
        upgrades(c) or "-",
        ", ".join(c.crds) or "-",
    )


def _caller(c: Call) -> tuple[str, ...]:
    apis = ", ".join(f"{api} (removed in {removed})" for api, removed in c.deprecated)
    return (c.user, c.agent, str(c.count), c.last or "-", apis or "-")


def markdown(inventory: Inventory) -> str:
    out = ["# Kubernetes API clients and add-ons", "", summary(inventory) + ".", ""]
    for title, heads, rows in sections(inventory):
        out += [f"## {title}", "", *markdown_table(heads, rows), ""]
    return "\n".join(out)


def page(inventory: Inventory) -> str:
    """Return the inventory as a self-contained HTML page."""
    return render_template(
        Path(__file__).parent / "templates" / "inventory.html",
        title="Kubernetes API clients and add-ons",
        summary=summary(inventory),
        sections=sections(inventory),
    )

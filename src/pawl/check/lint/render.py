"""Render a lint report as text, Markdown, SARIF 2.1.0 or JUnit XML.

JSON output serializes the `Report` struct directly.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import quote

import msgspec

from pawl.check.lint.finding import RULES, SUMMARY_THRESHOLD, LintFinding, NotRead, Report
from pawl.core.model.findings import Severity
from pawl.core.model.text import code, html, markdown_table, single_line
from pawl.core.model.text import markdown as md

_SARIF_LEVEL = {Severity.BLOCKER: "error", Severity.WARNING: "warning", Severity.INFO: "note"}


_LINK = re.compile(r"\[(?=[^\]]*\]\()")
SOURCE_ROOT = "%SRCROOT%"
"""The SARIF base URI ID that code scanning uses for the repository root."""


def _mark(f: LintFinding) -> str:
    mark = "fixed" if f.fixed else "waived" if f.waived else str(f.severity)
    return f"{mark} ({f.grade})" if f.grade else mark


def text(report: Report) -> str:
    """Render the report as text. Findings start with file:line so that editors and CI link them."""
    out: list[str] = []
    noted: set[str] = set()
    for f in report.findings:
        owner = f" [{f.owner}]" if f.owner else ""
        out.append(f"{f.where}: {_mark(f)}: {f.subject}{owner}: {f.message} ({f.code})")
        out += [f"    {word}" for word in f.evidence]
        out += [f"    {change}" for change in f.fields[:8]]
        if len(f.fields) > 8:
            out.append(f"    and {len(f.fields) - 8} more")
        if f.note and f.note not in noted:
            out.append(f"    note: {f.note}")
            noted |= {f.note} if report.summary else set()  # print each note once in a long report
        if f.waived:
            out.append(f"    {f.waived}")
    for n, more in _unread(report):
        out.append(f"{n.path}{f':{n.line}' if n.line else ''}{more}: not read: {n.why}")
        out += [f"    {n.waived}"] * bool(n.waived)
    out += [f"note: {note}" for note in report.notes]
    out += report.summary
    return "\n".join(map(single_line, [*out, report.verdict])) + "\n"


def _unread(report: Report) -> Iterator[tuple[NotRead, str]]:
    """Yield the unreadable inputs, collapsing large groups that have the same reason.

    A collapsed group is shown as its first entry and a count. `-o json` lists every entry.
    """
    by_reason: dict[tuple[str, str], list[NotRead]] = {}
    for n in report.not_read:
        by_reason.setdefault((n.why, n.waived), []).append(n)
    for group in by_reason.values():
        if len(group) > SUMMARY_THRESHOLD:
            yield group[0], f" and {len(group) - 1} more"
        else:
            yield from ((n, "") for n in group)


def markdown(report: Report) -> str:
    out = [f"## {report.tool}: {report.verdict}", ""]
    if report.summary:
        out += ["```", *map(single_line, report.summary), "```", ""]
    rows = []
    for f in report.findings:
        change = "; ".join(f.fields[:5]) if f.fields else f.change
        details = (f.message, *f.evidence, *([f.waived] if f.waived else []))
        rows.append((_mark(f), f.where, f.subject, f.owner or "-", "; ".join(details), change))
    if rows:
        head = ("", "Location", "Object", "Owner", "Problem", "Change")
        out += markdown_table(head, rows, code_column=1)
    if report.not_read:
        out += ["", "### Not read", ""]
        out += [
            f"- {code(n.path)}{f' line {n.line}' if n.line else ''}{more}: "
            + md("; ".join(filter(None, (n.why, n.waived))))
            for n, more in _unread(report)
        ]
    out += ["", *(f"- {md(note)}" for note in report.notes)] if report.notes else []
    return "\n".join(out) + "\n"


def sarif(
    report: Report,
    version: str,
    rules: Mapping[str, str] = RULES,
    *,
    root: str = "",
    working_directory: str = "",
) -> str:
    """Render the report as SARIF 2.1.0, for GitHub code scanning and similar tools.

    Args:
        rules: The description of each rule, by rule name.
        root: The absolute path of the repository root, against which code scanning resolves files.
            If empty, the locations are not treated as files.
        working_directory: The directory that the report's paths are relative to.
    """

    def location(path: str, line: int) -> dict[str, Any]:
        artifact = (
            _artifact(path, root, working_directory)
            if root and path != "-"
            else {"uri": quote(path)}
        )
        region = {"startLine": max(line, 1)}
        return {"physicalLocation": {"artifactLocation": artifact, "region": region}}

    results: list[dict[str, Any]] = []
    for f in report.findings:
        if f.fixed:
            continue
        result: dict[str, Any] = {
            "ruleId": f.code,
            "level": _SARIF_LEVEL[f.severity],
            "message": {
                "text": _escape_links("; ".join([f"{f.subject}: {f.message}", *f.evidence]))
            },
            "locations": [location(f.path, f.line)],
            "partialFingerprints": {"pawl/v1": f"{f.code}:{f.api_version}:{f.subject}"},
            "properties": {"minor": f.minor, "replacement": f.replacement, "owner": f.owner},
        }
        if f.grade:
            result["properties"]["grade"] = f.grade
        if f.waived:
            result["suppressions"] = [{"kind": "external", "justification": f.waived}]
        results.append(result)
    notifications = [
        {
            "level": "note" if n.waived else "error",
            "message": {
                "text": _escape_links("; ".join(filter(None, (f"not read: {n.why}", n.waived))))
            },
            "locations": [location(n.path, n.line)],
        }
        for n in report.not_read
    ]
    run: dict[str, Any] = {
        "tool": {
            "driver": {
                "name": report.tool,
                "version": version,
                "rules": [
                    {"id": rule, "shortDescription": {"text": description}}
                    for rule, description in rules.items()
                ],
            }
        },
        "results": results,
        "invocations": [
            {
                "executionSuccessful": all(n.waived for n in report.not_read),
                "toolExecutionNotifications": notifications,
            }
        ],
    }
    if root:
        base_uri = {"description": {"text": "the root of the repository"}}
        run["originalUriBaseIds"] = {SOURCE_ROOT: base_uri}
    document = {
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [run],
    }
    return msgspec.json.format(msgspec.json.encode(document), indent=2).decode() + "\n"


def _escape_links(text: str) -> str:
    """Escape `[text](target)`, which SARIF interprets as a link in a message (section 3.11.6)."""
    return _LINK.sub(r"\\[", text)


def _artifact(path: str, root: str, working_directory: str) -> dict[str, str]:
    """Return the SARIF location of a file, relative to the repository root if it is inside it.

    An absolute path would not match when the repository is checked out in another directory.
    """
    absolute = posixpath.normpath(posixpath.join(working_directory, path))
    relative = posixpath.relpath(absolute, root)
    if relative == ".." or relative.startswith("../"):
        return {"uri": f"file://{quote(absolute)}"}
    return {"uri": quote(relative), "uriBaseId": SOURCE_ROOT}


def junit(report: Report) -> str:
    """Render the report as JUnit XML, with one test case per finding.

    Unreadable inputs are errors, and waived entries are skipped tests.
    """
    cases = [_case(f) for f in report.findings if not f.fixed]
    failures = sum("<failure" in c for c in cases)
    unread = sum(not n.waived for n in report.not_read)
    cases += [
        f'  <testcase classname={_attribute(n.path)} name="read">'
        + (
            f"<skipped message={_attribute(n.waived)}/></testcase>"
            if n.waived
            else f"<error message={_attribute(n.why)}/></testcase>"
        )
        for n in report.not_read
    ]
    skipped = sum("<skipped" in c for c in cases)
    if not cases:
        cases = [
            f"  <testcase classname={_attribute(report.tool.replace(' ', '.'))} "
            f'name="Kubernetes {report.target}"/>'
        ]
    return (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        f'<testsuite name="{report.tool}" tests="{len(cases)}" failures="{failures}" '
        f'errors="{unread}" skipped="{skipped}">\n' + "\n".join(cases) + "\n</testsuite>\n"
    )


def _attribute(text: str) -> str:
    return f'"{html(single_line(text))}"'


def _case(f: LintFinding) -> str:
    head = f"  <testcase classname={_attribute(f.path)} name={_attribute(f'{f.code} {f.subject}')}"
    head += f' file={_attribute(f.path)} line="{f.line}">' if f.line else ">"
    if f.waived:
        return f"{head}<skipped message={_attribute(f.waived)}/></testcase>"
    details = [f"{f.where}: {f.message}", *f.evidence, *f.fields]
    body = html("\n".join(map(single_line, details)))
    if f.severity is Severity.BLOCKER:
        return f"{head}<failure message={_attribute(f.message)}>{body}</failure></testcase>"
    # Jenkins publishes any file that test output references as [[ATTACHMENT|FILE]].
    body = body.replace("[[ATTACHMENT", "[\\u005bATTACHMENT")
    return f"{head}<system-out>{html(f'{f.severity}: ')}{body}</system-out></testcase>"


FORMATS = {"text": text, "markdown": markdown, "junit": junit}

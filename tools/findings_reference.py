"""Generate the entries of docs/reference/findings.md from the catalog of findings.

The page keeps its other text. A comment in each section names the codes that belong there.
"""

import re

from pawl.core.model.findings import Code, Severity, Trait

_MARKER = re.compile(r"<!-- Generated .*: (PAWL-\w+) -->")


def with_entries(page: str) -> str:
    """Return the page with its entries replaced by those of the catalog."""
    parts = []
    for part in re.split(r"(?m)^(?=##+ )", page):
        if not part.startswith("### PAWL-"):
            parts.append(part)
        if marker := _MARKER.search(part):
            parts += [_entry(code) for code in sorted(Code) if code.startswith(marker[1])]
    return "".join(parts)


def _entry(code: Code) -> str:
    text = code.text
    label = "" if text.description.startswith("*") else f"*{code.severity.capitalize()}.*"
    paragraphs = [f"### {code}: {text.title}", f"{label} {text.description}".strip()]
    if text.harm:
        paragraphs.append(f"Harm: {text.harm}")
    lowered = f"; as a warning, {text.warning_cost}" if text.warning_cost else ""
    paragraphs.append(f"[Cost](#costs): {text.cost}{lowered}.")
    paragraphs.append(f"Remedy: {text.remedy}")
    if Trait.LOSES_DATA in code.traits:
        paragraphs.append(
            "Waiver: [Allowed](#waivers) for a named subject. It can cause data loss."
        )
    elif code.severity is Severity.BLOCKER:
        answer = "[Allowed](#waivers)" if Trait.WAIVABLE in code.traits else "Not allowed"
        paragraphs.append(f"Waiver: {answer}.")
    return "".join(f"{paragraph}\n\n" for paragraph in paragraphs)

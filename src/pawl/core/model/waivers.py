"""Waivers, with which an operator accepts a finding until an expiry date.

A waived finding no longer blocks the plan, but it stays in the plan and its digest, with its
severity and the waiver's reason. Findings that protect the run itself, such as an unhealthy etcd
member, a version skew violation or a full disk, cannot be waived.
"""

import fnmatch
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Protocol

import msgspec

from pawl.core.model.commands import command
from pawl.core.model.dates import is_iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Code, Finding, Trait, finding
from pawl.core.model.findings.catalog import OBSOLETE
from pawl.core.model.path_patterns import matches
from pawl.core.model.similar_findings import merge_reasons

NOT_READ = "not-read"
"""The rule name for waiving files that could not be read."""
ACKNOWLEDGMENTS = "acknowledgments"
"""The key in the waivers file that lists the acknowledged release notes."""
_CODE_PATTERNS = ("subject", "where")
_RULE_PATTERNS = ("api_version", "kind", "namespace", "name")


def format_blocker(blocker: Finding) -> str:
    """Return the message of a finding that blocks the upgrade, followed by the command that waives
    the finding if it can be waived."""
    text = blocker.sentence()
    if not blocker.has(Trait.WAIVABLE):
        return text
    return f"{text} To accept the risk instead, run `{_waive_command([blocker])}`."


def format_blockers(blockers: Sequence[Finding]) -> list[str]:
    """Return one message for each cause of these blockers, followed by a single command that waives
    all that can be waived."""
    causes: dict[tuple[str, str], list[Finding]] = {}
    for blocker in blockers:
        causes.setdefault((blocker.code, blocker.remedy), []).append(blocker)
    messages = []
    for (_, remedy), group in causes.items():
        lines = (msgspec.structs.replace(each, remedy="").sentence().rstrip() for each in group)
        messages.append("\n    ".join([*merge_reasons(lines), remedy]))
    waivable = [each for each in blockers if each.has(Trait.WAIVABLE)]
    if len(waivable) < len(blockers):
        # The fault that must be fixed may be why a source is unreadable. A waiver would outlast it.
        waivable = [each for each in waivable if not each.has(Trait.UNREAD)]
    if waivable:
        codes = ", ".join(dict.fromkeys(each.code for each in waivable))
        messages.append(f"To accept the risks of {codes}:\n    {_waive_command(waivable)}")
    return messages


def _waive_command(blockers: Sequence[Finding]) -> str:
    words = []
    for code, subject in dict.fromkeys((each.code, each.subject) for each in blockers):
        # The subject comes from the cluster. It must not be a wildcard, an option or shell syntax.
        words += [code, re.sub(r"[*?[]|^-", r"[\g<0>]", subject)]
    return command(t"pawl check waive {words} --reason TEXT")


class Waivable(Protocol):
    """A finding, or an input that could not be read."""

    @property
    def code(self) -> str: ...


class Waiver(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    order=True,
):
    """An owner's acceptance of the findings with one `code`, or with one lint or scan `rule`.

    `expires` is the last UTC day on which the waiver applies, such as "2027-01-31". The fields that
    default to "*" are glob patterns for the finding's fields of the same names.
    """

    owner: str
    expires: str
    reason: str
    code: str = ""
    subject: str = "*"
    where: str = "*"
    rule: str = ""
    path: str = "*"
    api_version: str = "*"
    kind: str = "*"
    namespace: str = "*"
    name: str = "*"

    @property
    def sentence(self) -> str:
        return f"waived by {self.owner} until {self.expires}: {self.reason}"

    def covers(self, finding: Waivable) -> bool:
        """Return whether this waiver matches the finding."""
        return (
            finding.code == (self.code or self.rule)
            and matches(self.path, getattr(finding, "path", ""))
            and all(
                fnmatch.fnmatchcase(getattr(finding, field, ""), getattr(self, field))
                for field in (*_CODE_PATTERNS, *_RULE_PATTERNS)
            )
        )


def decode(
    data: object,
    where: str,
    codes: Collection[str] = (),
    rules: Collection[str] = (),
    *,
    skip_invalid: bool = False,
) -> tuple[Waiver, ...]:
    """Return the waivers from a parsed document of the form {"waivers": [...]}.

    Args:
        data: The parsed document.
        where: The name of the file, for error messages.
        codes: The valid finding codes, in addition to those in `OBSOLETE`.
        rules: The valid lint and scan rules.
        skip_invalid: Whether to omit the invalid entries, instead of failing.

    Raises:
        ConfigError: Lists all invalid entries.
    """
    items = data
    if isinstance(data, dict) and ("waivers" in data or data.keys() <= {ACKNOWLEDGMENTS}):
        items = data.get("waivers")
    if items is None:
        return ()
    if not isinstance(items, list):
        raise ConfigError(
            where, ["expected a list under `waivers`; see docs/reference/findings.md, Waivers"]
        )
    waivers: list[Waiver] = []
    problems: list[str] = []
    for number, entry in enumerate(items, 1):
        try:
            waiver = msgspec.convert(entry, type=Waiver)
        except msgspec.ValidationError as error:
            problems.append(f"waiver {number}: {error}")
            continue
        if errors := list(_entry_errors(waiver, codes, rules)):
            problems += [f"waiver {number}: {error}" for error in errors]
        else:
            waivers.append(waiver)
    if problems and not skip_invalid:
        raise ConfigError(where, problems)
    return tuple(waivers)


def _entry_errors(waiver: Waiver, codes: Collection[str], rules: Collection[str]) -> Iterator[str]:
    if bool(waiver.code) == bool(waiver.rule):
        yield "set either `code` or `rule`"
    elif problem := _code_error(waiver, codes) if waiver.code else _rule_error(waiver, rules):
        yield problem
    if not waiver.owner.strip() or not waiver.reason.strip():
        yield "owner and reason must not be empty"
    if not is_iso_date(waiver.expires):
        yield f"expires must be a day such as 2027-01-31, not {waiver.expires!r}"


def _code_error(waiver: Waiver, codes: Collection[str]) -> str | None:
    if waiver.code in OBSOLETE:
        return None  # A plan reports that the waiver covers no finding.
    if waiver.code not in codes:
        return f"there is no finding {waiver.code}"
    if waiver.code == Code.URGENT_NOTE:
        command = "pawl check changelog FROM TO --ack ID --by NAME"
        return f"a release note is acknowledged (`{command}`), not waived"
    if waiver.code == Code.TARGET_NOT_ALLOWED:
        return f"{waiver.code} cannot be waived: pass --allow-untested to `pawl plan`"
    if waiver.code not in Code.having(Trait.WAIVABLE):
        return f"{waiver.code} protects the run itself and cannot be waived: fix its cause"
    if waiver.code in Code.having(Trait.LOSES_DATA) and _matches_any_name(waiver.subject):
        return (
            f"a waiver of {waiver.code} can cause data loss, so it requires a subject that "
            "names an object or a namespace: copy the subject from the output of `pawl plan`"
        )
    if any(getattr(waiver, field) != "*" for field in ("path", *_RULE_PATTERNS)):
        return "a waiver with `code` can select findings only by `subject` and `where`"
    return None


def _rule_error(waiver: Waiver, rules: Collection[str]) -> str | None:
    # A scan reports the findings of preflight checks with their code as the rule name.
    is_known = waiver.rule in (*rules, NOT_READ) or waiver.rule.startswith("PAWL-")
    return None if is_known else f"there is no rule {waiver.rule!r}"


def _matches_any_name(pattern: str) -> bool:
    """Return whether a subject pattern has only wildcards and kinds, such as "*/StatefulSet/*"."""
    names = re.sub(r"\[.+?\]|^pod(?=[ *?])|[A-Z]\w*", "", pattern)
    return "*" in names and not re.search(r"\w", names)


def mark[F: Waivable](
    findings: Iterable[F], waivers: Sequence[Waiver], today: str
) -> tuple[tuple[F, ...], set[Waiver], set[Waiver], set[Waiver]]:
    """Mark each finding as waived if it matches a waiver that is still valid on the date `today`.

    Returns:
        All findings, and three sets of waivers: used, expired but matching, and matching nothing.
    """
    marked: list[F] = []
    used, expired, unused = set[Waiver](), set[Waiver](), set(waivers)
    for found in findings:
        covering = [w for w in waivers if w.covers(found)]
        unused.difference_update(covering)
        expired.update(w for w in covering if w.expires < today)
        if valid := next((w for w in covering if w.expires >= today), None):
            used.add(valid)
            found = msgspec.structs.replace(found, waived=valid.sentence)  # type: ignore[type-var]
        marked.append(found)
    return tuple(marked), used, expired, unused


def apply(
    findings: Iterable[Finding], waivers: Sequence[Waiver], today: str
) -> tuple[tuple[Finding, ...], tuple[Waiver, ...]]:
    """Apply the waivers to the findings, and return all findings and the waivers that were used.

    Expired and unused waivers are reported as warnings, because a stale waiver can hide a new
    problem.
    """
    # A rule can name any code, so it must not apply here: it could waive any finding.
    marked, used, expired, unused = mark(findings, [w for w in waivers if w.code], today)
    notes = [
        _waiver_warning(w, Code.WAIVER_EXPIRED, f"ended on {w.expires}") for w in sorted(expired)
    ]
    notes += [_waiver_warning(w, Code.WAIVER_UNUSED, "covers no finding") for w in sorted(unused)]
    return (*marked, *notes), tuple(sorted(used))


def _waiver_warning(waiver: Waiver, code: Code, problem: str) -> Finding:
    return finding(
        code, f"waiver of {waiver.code} by {waiver.owner}", f"{problem} ({waiver.reason})."
    )


def expiry_errors(waivers: Iterable[Waiver], today: str) -> tuple[str, ...]:
    """Return an error message for each waiver that has expired. A plan that relies on an expired
    waiver must not start."""
    return tuple(
        f"the waiver of {w.code} by {w.owner} expired on {w.expires}; make a new plan"
        for w in waivers
        if w.expires < today
    )

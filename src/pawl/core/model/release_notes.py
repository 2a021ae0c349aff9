"""The Kubernetes release notes that matter for an upgrade, and whether each applies to a given
cluster."""

import hashlib
import re
from typing import Annotated, Literal

import msgspec

Category = Literal["urgent", "action required", "security", "breaking", "removal", "deprecation"]
Verdict = Literal["applies", "does not apply", "needs review"]

URGENT: tuple[Category, ...] = ("urgent", "action required")
"""The categories of release notes that block a plan, unless pawl determines that a note does not
apply or an operator acknowledges it."""
TITLE_LENGTH = 160
_MARKER = re.compile(r"^[\s*\[-]*action[ -]required[\]*:.!]*|^- ", re.I)


class ReleaseNote(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of the Kubernetes changelog.

    `version` is the release that contains it, and `also` lists other releases to which it was
    backported. `section` is its heading, and `prs` are its pull request numbers.
    """

    id: str
    version: str
    section: str
    category: Category
    text: str
    prs: tuple[int, ...] = ()
    sigs: tuple[str, ...] = ()
    also: tuple[str, ...] = ()

    @property
    def subject(self) -> str:
        """Return the name under which findings refer to this release note."""
        return f"release note {self.id} ({self.version})"

    @property
    def title(self) -> str:
        """Return the start of the release note on one line, without its "ACTION REQUIRED"
        prefix."""
        text = " ".join(_MARKER.sub("", self.text).split())
        return text if len(text) <= TITLE_LENGTH else f"{text[: TITLE_LENGTH - 1]}…"

    @property
    def links(self) -> tuple[str, ...]:
        return tuple(f"https://github.com/kubernetes/kubernetes/pull/{pr}" for pr in self.prs)


class EvaluatedNote(msgspec.Struct, frozen=True, kw_only=True):
    """A release note, with pawl's assessment of whether it applies to one cluster.

    `evidence` lists the reasons for the verdict. `advisory` is set for a note that cannot harm the
    cluster during an upgrade, and names the readers that it addresses. `enforced_by` is the code of
    the preflight check that reports the same cause, so that it is not reported twice.
    """

    item: ReleaseNote
    verdict: Verdict
    evidence: tuple[str, ...] = ()
    acknowledged: str = ""
    advisory: str = ""
    enforced_by: str = ""

    @property
    def warns(self) -> bool:
        """Return whether the release note should be shown as a warning: it is urgent but only
        advisory, may apply to this cluster, and has not been acknowledged."""
        relevant = self.item.category in URGENT and self.verdict != "does not apply"
        return relevant and bool(self.advisory) and not self.acknowledged

    @property
    def blocks(self) -> bool:
        """Return whether the operator must acknowledge the release note before the upgrade.

        This applies to urgent notes that may affect the cluster, and to breaking changes in
        features that the cluster uses.
        """
        if self.acknowledged or self.advisory:
            return False
        if self.item.category == "breaking":
            return self.verdict == "applies"
        return self.item.category in URGENT and self.verdict != "does not apply"


class Acknowledgement(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A record that an operator has handled a release note. `at` is a date such as "2026-11-24"."""

    item: str
    by: Annotated[str, msgspec.Meta(pattern=r"\S")]
    at: str
    note: str = ""


class Checklist(msgspec.Struct, frozen=True, kw_only=True):
    """The release notes between two Kubernetes versions, each evaluated for whether it applies to
    the cluster.

    `unread` lists the changelogs that were unavailable, and `manifests_unread` the manifest files
    that could not be read.
    """

    schema: int = 1
    source: str
    target: str
    notes: tuple[EvaluatedNote, ...]
    read: tuple[str, ...] = ()
    unread: tuple[str, ...] = ()
    manifests_unread: tuple[str, ...] = ()

    @property
    def open(self) -> tuple[EvaluatedNote, ...]:
        return tuple(j for j in self.notes if j.blocks)


def note_id(prs: tuple[int, ...], text: str) -> str:
    """Return a release note's ID, made of its first pull request number and a hash of its words.

    The ID does not change when the note is repeated with different whitespace.
    """
    words = re.sub(r"\W+", " ", text.lower()).strip()
    digest = hashlib.sha256(words.encode()).hexdigest()[:6]
    return f"{prs[0]}-{digest}" if prs else digest

"""Classify a release note by its heading and text.

Most removals are listed under "Other (Cleanup or Flake)", and many breaking changes under "Bug or
Regression", "Feature" or "API Change". Both are therefore detected by keyword in every section.
In the notes of 1.31 and 1.35, the keywords found 19 of 25 model-labelled notes of these kinds,
and about one match in seven was harmless.
"""

import re

from pawl.core.model.release_notes import Category

_URGENT = re.compile(
    r"urgent upgrade notes|no, really, you must|before you upgrade|action required", re.I
)
_DEPRECATION = re.compile(r"deprecat", re.I)
_SECURITY = re.compile(r"^CVE-|security information|vulnerab", re.I)
_BUG = re.compile(r"bug|regression|failing test", re.I)
_ACTION = re.compile(r"action[ -]required", re.I)
_NO_NOTES = re.compile(r"none\.?$|(?:there (?:are|is) )?(?:no|none) (?:urgent|action)", re.I)

_REMOVAL = re.compile(
    r"\b(?:remov(?:e|es|ed|ing|al)|drop(?:s|ped|ping)?|delete[sd]?|no longer|not supported any"
    r"|unsupported|(?:has|have|is|are) gone|(?:has|have) been turned off|locked to"
    r"|retir(?:e|es|ed)|discontinu\w+"
    r"|fail(?:s)? to start|refus(?:e|es) to start"
    r"|(?:now )?(?:cannot|can't) disable|lock(?:s|ed)?(?: down)?\b[^.]{0,80}\bgate)\b",
    re.I,
)
_ANNOUNCED = re.compile(
    r"\b(?:will|to|may|might|should|can|could|would) (?:\w+ )?"
    r"(?:be (?:\w+ )?(?:removed|dropped|deleted|locked to|retired|discontinued)"
    r"|remove|drop|delete)\b|\bwill no longer be served\b|\bfor removal\b",
    re.I,
)
"""Matches phrases that announce a future removal."""
_USER_FACING = re.compile(
    r"\bflags?\b|`?--[a-z]|feature[ -]?gates?|\bAPIs?\b|/v\d|v\d(?:alpha|beta)\d|metrics?\b"
    r"|support\b|environment variable|\b[a-z]+_[a-z]+_\w+"
    r"|plugins?\b|providers?\b|driver|field|option|label|annotation|config|legacy|in-tree|command"
    r"|start\b|default|runtime|cgroup|iptables|ipvs|kernel",
    re.I,
)
_REMOVED_WORD = re.compile(r"\b(?:removed?|removal|dropped|locked to)\b", re.I)
_REMOVABLE_FEATURE = re.compile(
    r"\bflags?\b|feature gate|/v\d|\bAPI\b|plugin|provider|\bmetrics?\b|\b[A-Za-z]+_[a-z]+_\w+"
)
"""Matches mentions of a flag, feature gate, API, plugin, provider or metric, which let a release
note in the bug fix section count as a removal. Names such as `a_b_c` are treated as metric
names."""

_REST = r"(?:[^.;]|\.(?=\S))*"
"""Matches the rest of a sentence. A period inside "1.35" or "spec.name" does not end it."""
_PREVIOUS_BEHAVIOR = re.compile(
    r"\b(?:bug|regression|issue|problem|race|panic|case|error)\w*\b[^.;]{0,40}?"
    rf"\b(?:where|when|in which|that|which|causing|caused)\b{_REST}"
    rf"|\b(?:avoid|without|prevent|revert|restor)\w*(?: \w+){{0,4}}? break\w*{_REST}"
    r"|\bno longer (?:requires?|breaks?|needs?)\b|\bno action is required\b"
    r"|\bno longer (?:return|report)s? an? (?:error|panic)"
    r"|\b(?:when|if) (?:\w+ ){1,4}(?:is|are) (?:rejected|refused|forbidden)",
    re.I,
)
"""Matches the part of a bug fix's release note that describes the old, incorrect behavior."""

_EXPLICITLY_BREAKING = re.compile(
    r"\bbreaking\b|\b(?:may|might|can|could|will|would) (?:\w+ )?break\b"
    r"|\bmust (?:now |also |explicitly |all )*(?:be (?!enabled|used)|specify|provide|set|have"
    r"|update|migrate|switch|delete|remove)"
    r"|\b(?:before|prior to|when) (?:upgrading|updating|the upgrade|you upgrade)\b",
    re.I,
)
"""Matches release notes that explicitly describe a breaking change or a required action."""
_POSSIBLY_BREAKING = re.compile(
    r"\b(?:backwards?[- ])?incompatible (?:with|change)|\bbackwards?[- ]incompatib"
    r"|\bnot (?:backwards? )?compatible with (?:the )?(?:previous|older|earlier|existing)"
    r"|\b(?:is|are) (?:now )?(?:required|mandatory)\b|\bnow (?:be )?requir|\bto require\b"
    r"|\brequires? `?\w+`? permission"
    r"|\b(?:downgrad|roll(?:ing)? ?back)\w*\b(?:[^.]|\.(?=\d)){0,60}\b(?:not (?:supported|possible)"
    r"|unsupported|impossible)"
    r"|\bno longer (?:be )?(?:works?|able|possible|support|accept|allow|permit|valid|set|default"
    r"|includ|created?|report|hono|respect|recogni|start|expos|serv|enabled|install|add|return"
    r"|contain|read|run|fall|appl|grant)"
    r"|\bnow (?:be |always |hard |also )?(?:reject|fails?\b|refuse|exits?\b|den(?:y|ie)|forbid"
    r"|defaults? to|disabled|enforced|restricted|prohibited|strict|validated? (?:more )?strict"
    r"|cannot|off by default)"
    r"|\b(?:is|are) (?:rejected|refused|forbidden|prohibited|disallowed)\b"
    r"|(?:^|: )(?:reject|refuse|forbid|prohibit|disallow)s?\b"
    r"|\bdisabl(?:es?|ed|ing) (?!by default)[^.;()]{1,80} by default\b"
    r"|\b(?:been|as|to|group is) disabled by default\b"
    r"|(?:^|: |\. )change[sd]? the default\b[^.]{0,80}\bto\b"
    r"|\brenam(?:es?|ed) (?:the )?(?:feature gate|`?[a-z]+_[a-z]+_)"
    r"|(?:feature (?:gate|flag)|_[a-z]+`?) (?:was|is|has been) renamed"
    r"|\bto exit when\b|\bwill (?:now )?(?:fail|reject|refuse|exit|be (?:rejected|ignored|hidden))"
    r"|\bstrict (?:deserialization|validation|decoding)|\bvalidated strictly"
    r"|\bmetrics?\b[^.]{0,80}\b(?:renamed|removed|hidden)\b"
    r"|\b(?:renam\w+|remov\w+|hid\w*)\b[^.]{0,60}\b(?:metrics?|conditions?|labels?)\b",
    re.I,
)
"""Matches possibly breaking changes: new requirements, stricter validation or new defaults."""


def is_prose(heading: str) -> bool:
    """Return whether plain paragraphs under this CHANGELOG heading count as release notes, in
    addition to list items."""
    return bool(_SECURITY.search(heading) or _URGENT.search(heading))


def category(section: str, headings: str, text: str) -> Category | None:
    """Return the category of a release note, or None if the note is irrelevant to upgrades.

    Args:
        section: The heading directly above the note.
        headings: All enclosing headings.
    """
    if not text or _NO_NOTES.match(text):
        return None
    if _URGENT.search(headings):
        return "urgent"
    if _ACTION.search(text):
        return "action required"
    if _SECURITY.search(headings):
        return "security"
    if section.startswith("Documentation"):
        return None
    current_behavior = _PREVIOUS_BEHAVIOR.sub(" ", _ANNOUNCED.sub(" ", text))
    if _EXPLICITLY_BREAKING.search(current_behavior):
        return "breaking"
    return _removal(section, text) or (
        "breaking" if _POSSIBLY_BREAKING.search(current_behavior) else _deprecation(section, text)
    )


def _removal(section: str, text: str) -> Category | None:
    if _BUG.search(section):  # "no longer crashes" is not a removal
        return "removal" if _REMOVED_WORD.search(text) and _REMOVABLE_FEATURE.search(text) else None
    gone = _REMOVAL.search(_ANNOUNCED.sub(" ", text))
    matters = _DEPRECATION.search(section) or _USER_FACING.search(text)
    return "removal" if gone and matters else None


def _deprecation(section: str, text: str) -> Category | None:
    if _DEPRECATION.search(section):
        return "deprecation"
    if _BUG.search(section):
        return None
    announced = _ANNOUNCED.search(text) and _USER_FACING.search(text)
    return "deprecation" if announced or _DEPRECATION.search(text) else None

"""Determine whether a release note applies to a cluster, does not apply, or needs review.

A note is dismissed only if the facts rule it out: pawl has searched the cluster's configuration for
every flag, feature gate, API and component that the note mentions, and found none. All other notes
without evidence require manual review.
"""

import re
from collections.abc import Iterable

from pawl.check.changelog.advisories import audience
from pawl.check.changelog.decisions import RULES, decide, enforcing_check
from pawl.check.changelog.facts import Facts, Use
from pawl.check.changelog.note_mentions import Mentions, extract_mentions, retiring_apis
from pawl.core.model.release_notes import (
    URGENT,
    Acknowledgement,
    EvaluatedNote,
    ReleaseNote,
    Verdict,
)
from pawl.core.release_data.rows import FeatureGate, minor_sort_key
from pawl.core.release_data.store import ReleaseData

__all__ = ["Facts", "Use", "evaluate_note", "evaluate_notes"]

_FLAG_OR_GATE_REMOVAL = re.compile(
    r"\b(?:remov|drop|lock|deprecat|delet)\w*\b[^.]{0,160}(?:\bgates?\b|\bflags?\b|--[a-z])"
    r"|(?:\bgates?\b|\bflags?\b|--[a-z][\w-]+`?)[^.]{0,100}\b(?:remov|drop|lock|deprecat|delet)\w*\b",
    re.I,
)
"""Matches release notes about removing a flag or feature gate, which only affect clusters that set
it."""
_DEFAULT = re.compile(r"\bby default\b|\bdefault-o(?:n|ff)\b|\bflipped\b", re.I)
_GATE = re.compile(r"(?<!--)\b(?:feature[ -]?)?gates?\b|\bfeature[ -]flags?\b", re.I)
"""Matches an explicit mention of a feature gate.

Without it, a gate name may refer to the feature itself, which can be active even if no component
sets the gate.
"""

_KUBEADM = re.compile(r"\W*(?:(?:the|in|removed?) )*\W*kubeadm\b", re.I)
"""Matches release notes that start with "kubeadm" and are therefore specific to kubeadm.

A note that mentions kubeadm later may be about software that other installers also deploy (CoreDNS,
#92651).
"""

_WINDOWS = re.compile(r"\b(?:windows|winkernel|hcn|hns)\b", re.I)
_NOT_ONLY_WINDOWS = re.compile(
    r"\blinux\b|\ball (?:platforms|nodes|operating systems)\b"
    r"|\b(?:including|except|excluding|also|as well as|not|non|unlike|than"
    r"|time|maintenance|sliding|rate|congestion)[ -](?:(?:on|for|to) )?windows\b",
    re.I,
)
"""Phrases that contain the word "windows" but do not mean that a release note applies only to
Windows nodes."""

_CLIENT_GO = re.compile(
    r"^(?:\[?go\]?[: ]|`?(?:client-go|k8s\.io/[\w./-]+|apimachinery|code-generator|component-base|"
    r"apiextensions-apiserver|cri-api|dynamic-resource-allocation)`?\b)",
    re.I,
)


MAX_EVIDENCE = 10
"""The maximum number of evidence lines to show for one release note, so that a flag set on 500
nodes is not listed 500 times."""


def evaluate_note(
    item: ReleaseNote, facts: Facts, release_data: ReleaseData
) -> tuple[Verdict, tuple[str, ...]]:
    """Return whether a release note applies to the cluster, with the supporting evidence."""
    verdict, evidence = _evaluate(item, facts, release_data)
    more = (f"and {len(evidence) - MAX_EVIDENCE} more",) if len(evidence) > MAX_EVIDENCE else ()
    return verdict, (*evidence[:MAX_EVIDENCE], *more)


def _evaluate(
    item: ReleaseNote, facts: Facts, release_data: ReleaseData
) -> tuple[Verdict, tuple[str, ...]]:
    if facts.state is None and facts.uses is None:
        return "needs review", ("not checked against a cluster: add --config pawl.yaml",)
    if decided := decide(item, facts):
        return decided
    if why := _irrelevance_reason(item, facts):
        return "does not apply", (why,)
    mentions = extract_mentions(item.text, release_data)
    gone = retiring_apis(item, mentions, release_data)
    evidence = [e for f in sorted(mentions.flags) for e in facts.flag(f, set(mentions.runs))]
    evidence += [e for g in sorted(mentions.gates) for e in facts.gate(g)]
    evidence += [
        f"{use.where} uses {use.api_version} {use.kind}"
        for use in facts.uses or ()
        if ((use.api_version, use.kind) in gone if gone else use.api_version in mentions.apis)
    ]
    evidence += _runtime_evidence(item.text, facts)
    if evidence:
        return "applies", tuple(dict.fromkeys(evidence))
    if why := _review_reason(item, mentions, {api for api, _ in gone}, facts, release_data):
        return "needs review", (why,)
    reasons = [f"no component sets --{f}" for f in sorted(mentions.flags)]
    reasons += [f"no component sets the feature gate {g}" for g in sorted(mentions.gates)]
    reasons += [f"no manifest has an object of {api}" for api in sorted({api for api, _ in gone})]
    return "does not apply", tuple(reasons)


def _irrelevance_reason(item: ReleaseNote, facts: Facts) -> str | None:
    """Return the reason to dismiss a release note if it is about software that this cluster does
    not use, or None otherwise."""
    text, state = item.text, facts.state
    if _KUBEADM.match(text) and (why := _without_kubeadm(facts)):
        return why
    if (
        _WINDOWS.search(text)
        and state
        and facts.nodes_read
        and not _NOT_ONLY_WINDOWS.search(text)
        and all(n.os_image and "windows" not in n.os_image.lower() for n in state.nodes)
    ):
        return "applies only to Windows, and no node runs Windows"
    if _CLIENT_GO.match(text) and item.category not in URGENT:
        return "applies only to developers who use this Go library, not to the cluster"
    return None


def _without_kubeadm(facts: Facts) -> str | None:
    """Return the evidence that kubeadm did not create this cluster, or None if it may have.

    kubeadm always runs the API server as a static pod, so a cluster whose API servers are all
    systemd units is not managed by it.
    """
    hosts = facts.state.hosts if facts.state else ()
    servers = [h.component("kube-apiserver") for h in hosts if "control-plane" in h.roles]
    if not servers or any(server.pod or not server.selected_version for server in servers):
        return None
    return "kubeadm does not manage this cluster: every API server is a systemd unit"


def _runtime_evidence(text: str, facts: Facts) -> list[str]:
    """Return the nodes that use cgroup v1, containerd 1.x or IPVS, if the release note mentions
    that technology."""
    state, out = facts.state, []
    if state is None:
        return []
    if re.search(r"\bcgroups? ?v1\b", text, re.I):
        out += [f"{h.name} has cgroup v1" for h in state.hosts if h.cgroup_version == 1]
    if match := re.search(r"containerd[^.]{0,40}?\b(?:v?1\.(\d)|1\.x)", text, re.I):
        minor = match[1]
        start = f"containerd://1.{minor}" if minor else "containerd://1."
        out += [f"{n.name} runs {n.runtime}" for n in state.nodes if n.runtime.startswith(start)]
    if re.search(r"\bipvs\b", text, re.I):
        modes = {u.host: m.flag for u in facts.all_configurations if (m := u.proxy_mode())}
        flags = {h.name: h.component("kube-proxy").flags for h in state.hosts}
        flags |= {host: (flag,) for host, flag in modes.items()}
        out += [
            f"kube-proxy on {h} runs in ipvs mode" for h in flags if "--proxy-mode=ipvs" in flags[h]
        ]
    return out


def _review_reason(
    item: ReleaseNote, mentions: Mentions, gone: set[str], facts: Facts, release_data: ReleaseData
) -> str | None:
    """Return the reason why a release note needs manual review even though nothing in the cluster
    was found to match it.

    Return None if everything that the note mentions was checked, so that the note can be dismissed.
    """
    no_ssh = any(use.from_api for use in facts.in_use or ())
    if item.category in (*URGENT, "security", "breaking"):
        if not RULES.keys().isdisjoint(item.prs):
            return (
                "pawl cannot check this note without SSH, because the API does not show kubelet "
                "flags or host files; check your machine template"
                if no_ssh
                else "pawl could not read the settings that decide this note; review it manually"
            )
        return "pawl has no rule for this note; review it manually"
    if mentions.others:
        return f"the note mentions names that pawl cannot check: {', '.join(mentions.others[:5])}"
    if not (mentions.flags or mentions.gates or mentions.apis):
        return "the note mentions no flag, feature gate or API that pawl can check"
    if mentions.apis and not gone:
        return f"the release data lists no matching removal for {', '.join(sorted(mentions.apis))}"
    if gone and facts.uses is None:
        return f"objects were not checked for {', '.join(sorted(gone))} (use --manifests)"
    if gone and facts.uses_unread:
        return f"{len(facts.uses_unread)} of the manifests could not be read"
    is_read = facts.flags_read if mentions.flags else facts.settings_read
    if (mentions.flags or mentions.gates) and not is_read(
        *_affected_components(mentions, release_data)
    ):
        hint = "no SSH access" if no_ssh else "use --config"
        return (
            f"the host configuration was not fully read ({hint}), so these settings were "
            "not checked: "
            + ", ".join([f"--{f}" for f in sorted(mentions.flags)] + sorted(mentions.gates))
        )
    if "kubectl" in mentions.components or not mentions.flags <= {
        row.flag for row in release_data.flags
    }:
        return "the note mentions flags of command-line tools"
    if unseen := facts.unread_components(_affected_components(mentions, release_data)):
        return f"the settings of {', '.join(unseen)} were not read"
    if re.search(r"in-tree|volume plugin|\bmode\b", item.text):
        return (
            "the release note describes changes beyond the flags and feature gates that it mentions"
        )
    if mentions.gates and not _GATE.search(item.text.replace("--feature-gates", "")):
        return (
            f"the note covers the behavior of {', '.join(sorted(mentions.gates))}, not only the "
            "gate"
        )
    defaults = [
        g for g in sorted(mentions.gates) if _default_changes(release_data.by_gate[g], item)
    ]
    if (
        defaults
        or _DEFAULT.search(item.text)
        or not (mentions.apis or _FLAG_OR_GATE_REMOVAL.search(item.text))
    ):
        return "the note changes a default, not only a flag or feature gate"
    return None


def _affected_components(mentions: Mentions, release_data: ReleaseData) -> set[str]:
    """Return the Kubernetes components that accept the flags and feature gates that a release note
    mentions.

    A removed gate prevents every component that supported it from starting, including components
    that the note does not mention.
    """
    flags = {row.component for row in release_data.flags if row.flag in mentions.flags}
    gates = {
        component for gate in mentions.gates for component in release_data.by_gate[gate].components
    }
    return (flags & mentions.runs or flags) | gates


def _default_changes(gate: FeatureGate, item: ReleaseNote) -> bool:
    """Return whether a feature gate's default changes in the Kubernetes minor version that the
    release note belongs to."""
    major, minor = minor_sort_key(item.version)
    before, now = gate.at((major, minor - 1)), gate.at((major, minor))
    return bool(before and now and before.default != now.default)


def evaluate_notes(
    items: Iterable[ReleaseNote],
    facts: Facts,
    release_data: ReleaseData,
    acknowledgements: Iterable[Acknowledgement] = (),
) -> tuple[EvaluatedNote, ...]:
    """Evaluate each release note and attach its acknowledgement, if it has one."""
    acks = {a.item: a for a in acknowledgements}
    out = []
    for item in items:
        verdict, evidence = evaluate_note(item, facts, release_data)
        ack = acks.get(item.id)
        acknowledgement = (
            f"{ack.by} on {ack.at}" + (f": {ack.note}" if ack.note else "") if ack else ""
        )
        out.append(
            EvaluatedNote(
                item=item,
                verdict=verdict,
                evidence=evidence,
                acknowledged=acknowledgement,
                advisory=audience(item) or "",
                enforced_by=(enforcing_check(item, facts) or "") if verdict == "applies" else "",
            )
        )
    return tuple(out)

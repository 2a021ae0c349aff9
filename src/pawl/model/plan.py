"""The plan: immutable data with a digest, reviewed by a person, run by nobody else's rules.

`Plan.digest` is the SHA-256 of the canonical JSON (sorted keys, no spaces) of everything in the
plan but the digest itself. An approval names this digest, so a changed plan never runs silently.
"""

from __future__ import annotations

import hashlib
import shlex
from contextlib import suppress
from typing import Literal

import msgspec

from pawl.model.accept import Waiver
from pawl.model.actions import AnyAction
from pawl.model.binaries import Binaries
from pawl.model.findings import Finding
from pawl.model.graceful_stop import GracefulStop
from pawl.model.names import OptionalName, OptionalVersion
from pawl.model.planned_change import PlannedChange
from pawl.model.release_notes import Judged
from pawl.model.settings.pace import Pace

Phase = Literal["preflight", "etcd", "control-plane", "nodes", "add-ons", "landed"]
SecondsFrom = Literal["table", "pods", "runs", "setting", "itself"]
"""Where a predicted time comes from (`pawl.rules.predict`)."""
SCHEMA = 17
KEEP = "keep"
"""The value that replaces an etcd version to leave etcd unchanged."""


class Exit(msgspec.Struct, frozen=True, kw_only=True):
    """The way back that is open once this step is done: the one that `pawl rollback` takes then.

    `name` is its kind ("old-binary", "old-nodes", "old-add-on", "downgrade", "downgrade-cancel",
    "upgrade", "best-effort", "snapshot"; "none" where there is none), `how` a sentence. Both come
    from `pawl.planning.ways_back`.
    """

    name: str
    how: str


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """One guarded step. `id` is stable across re-plans of the same work ("etcd/swap/etcd-1").

    `seconds` is the predicted time, `disruption` a sentence on who notices, `why` why here.
    `approval` names the extra approval that must stand before it starts ("" for none).
    """

    id: str
    phase: Phase
    action: AnyAction
    after: tuple[str, ...] = ()
    why: str = ""
    risk: str = ""
    disruption: str = ""
    seconds: float = 0.0
    seconds_from: SecondsFrom = "table"
    exit: Exit = Exit(name="none", how="")
    approval: str = ""


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """What was asked for: exact releases; empty where a part stays as it is."""

    kubernetes: OptionalVersion = ""
    etcd: OptionalVersion = ""
    etcd_strategy: Literal["in-place", "replace"] = "in-place"
    control_plane_strategy: Literal["in-place", "replace"] = "in-place"
    node_strategy: Literal["in-place", "replace"] = "in-place"
    two_step: bool = True
    only: tuple[Literal["etcd", "control-plane", "nodes"], ...] = ()
    pool: OptionalName = ""
    allow_untested: bool = False
    """Whether the target may be a minor that the release data does not cover."""
    etcd_choice: Literal["kubeadm", "keep"] | msgspec.UnsetType = msgspec.UNSET
    """"kubeadm" if pawl chose `etcd` by default, and "keep" if the operator opted out of that."""

    @property
    def requested(self) -> dict[str, str]:
        """Return the versions by product as the operator stated them, without defaults."""
        etcd = {"kubeadm": "", "keep": KEEP}.get(self.etcd_choice or "", self.etcd)
        return {p: v for p, v in (("kubernetes", self.kubernetes), ("etcd", etcd)) if v}

    @property
    def options(self) -> str:
        """Return the options by which `pawl plan` is asked for it again."""
        strategies = {
            "etcd": self.etcd_strategy,
            "control-plane": self.control_plane_strategy,
            "nodes": self.node_strategy,
        }
        etcd = self.etcd or self.requested.get("etcd", "")
        given = [("--to", self.kubernetes), ("--etcd", etcd), ("--pool", self.pool)]
        given += [("--only", part) for part in self.only]
        given += [("--strategy", f"{p}={how}") for p, how in strategies.items() if how == "replace"]
        words = [word for option, value in given if value for word in (option, value)]
        words += ["--allow-untested"] if self.allow_untested else []
        return shlex.join([*words, *([] if self.two_step else ["--single-step"])])


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """What the plan was computed from. `fingerprint` is the SHA-256 of the plan-relevant facts."""

    taken_at: float
    fingerprint: str
    versions: dict[str, tuple[str, ...]]
    members: dict[str, str] = {}
    """etcd's member ids by host: they must be the same at the end, unless a member was rebuilt."""
    disks: dict[str, str] = {}
    """`Host.etcd_data` by host: a machine that is made anew must come back with the same."""
    leaders: dict[str, str] = {}
    """The leading host by component (`pawl.planning.as_planned`)."""
    cordoned: dict[str, bool] = {}
    """For every node, whether it was cordoned."""
    pool_sizes: dict[str, int] = {}
    """The number of machines in each pool, which the final step checks."""

    @property
    def releases(self) -> dict[str, str]:
        """Return the releases that ran, by product as in `Target`; of several the oldest."""
        named = {"kubernetes": "kube-apiserver", "etcd": "etcd"}
        return {p: self.versions[c][0] for p, c in named.items() if self.versions.get(c)}


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """The run that a rollback plan reverts, and the last step of that run that it keeps."""

    run: str
    kept: str


class LeftOut(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A look that was not taken ("scan", "hosts", "changelog" …), and why."""

    what: str
    why: str


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """An ordered, acyclic list of steps. Steps run one at a time in list order unless `after`
    allows more; `after` names only earlier steps.

    What was known when it was made is part of it, and of its digest: `findings` (waived ones too),
    the `waivers` that were used, every urgent release note on the way with its verdict and who
    has acknowledged it, the binaries that were `asked`, and what was `left_out`.
    """

    schema: int = SCHEMA
    cluster: str
    target: Target
    source: Source
    origin: Origin | None = None
    data_version: int = 0
    """The version of the release data that the planner used."""
    findings: tuple[Finding, ...] = ()
    waivers: tuple[Waiver, ...] = ()
    notes: tuple[Judged, ...] = ()
    asked: tuple[str, ...] = ()
    left_out: tuple[LeftOut, ...] = ()
    temporary_changes: tuple[PlannedChange, ...] = ()
    """All that is loosened while workloads move; nothing else is."""
    pace: Pace = Pace()
    """How fast they may move."""
    binaries: tuple[Binaries, ...] = ()
    """Every file that it installs or may go back to, by its SHA-256; none in a plan that was made
    from a saved state, which is for a review and cannot be run."""
    restarts: dict[str, int] = {}
    """How often each kind of static pod is restarted, on the machine where that is most."""
    graceful_stops: dict[str, GracefulStop] = {}
    """What the manifests of API servers get while they are away for a restart, by host."""
    api_away: int = 0
    """How often nobody answers API requests for some seconds: never with several control planes."""
    steps: tuple[Step, ...] = ()
    digest: str = ""

    @property
    def releases(self) -> dict[str, str]:
        """Return the releases to which it leads, by product."""
        found = {"kubernetes": self.target.kubernetes, "etcd": self.target.etcd}
        return {product: release for product, release in found.items() if release}

    def step(self, step_id: str) -> Step:
        for s in self.steps:
            if s.id == step_id:
                return s
        raise KeyError(step_id)

    def accepts(self, code: str, subject: str, uid: str = "") -> bool:
        """Return whether the plan waives a finding about exactly this object.

        If the finding named a UID, a new object of the same name is not covered.
        """
        return any(
            f.waived and (f.code, f.subject) == (code, subject) and f.uid in ("", uid)
            for f in self.findings
        )

    def after(self, step_id: str) -> Step:
        """Return the step that stands behind this one, the first behind ""."""
        ids = ["", *(s.id for s in self.steps)]
        return self.steps[ids.index(step_id)]

    @property
    def goes_back(self) -> bool:
        """Return whether the plan rolls another one back: gates and packs must not stop it."""
        return any(s.id.startswith("back/") for s in self.steps)

    def sealed(self) -> Plan:
        """Return the plan with its digest filled in.

        Numbers are converted to their declared types first (1 becomes 1.0), so that the digest
        survives a round trip through JSON. Invalid values are left for `decode` to reject.
        """
        plan = self
        with suppress(msgspec.ValidationError):
            plan = msgspec.json.decode(msgspec.json.encode(self), type=Plan)
        return msgspec.structs.replace(plan, digest=digest_of(plan))


def digest_of(plan: Plan) -> str:
    """Return the SHA-256 (hex) of the plan's canonical JSON without its digest."""
    bare = msgspec.structs.replace(plan, digest="")
    return hashlib.sha256(msgspec.json.encode(bare, order="sorted")).hexdigest()


def encode(plan: Plan) -> bytes:
    return msgspec.json.format(msgspec.json.encode(plan, order="sorted"), indent=2) + b"\n"


def decode(data: bytes, *, past: bool = False) -> Plan:
    """Decode and verify the digest. Raises ValueError that says what is wrong and where.

    `past`: to tell what was run. Another pawl's schema is read as far as it is the same; its digest
    covers what this one does not know."""
    try:
        plan = msgspec.json.decode(data, type=Plan)
    except msgspec.DecodeError as error:  # ValidationError carries the path
        raise ValueError(f"not a plan that this pawl can run: {error}") from error
    if past and plan.schema != SCHEMA:
        return plan
    if plan.schema != SCHEMA:
        raise ValueError(f"plan schema {plan.schema}, this pawl reads schema {SCHEMA}")
    if plan.digest != digest_of(plan):
        raise ValueError(
            f"the plan was changed after it was made: its digest says {plan.digest[:12]}, "
            f"its content is {digest_of(plan)[:12]}"
        )
    return plan

"""The plan: an immutable description of an upgrade, identified by its digest.

`Plan.digest` is the SHA-256 checksum of the plan's canonical JSON (sorted keys, no spaces),
excluding the digest itself. An approval refers to this digest, so a modified plan cannot run
without a new approval.
"""

import hashlib
import shlex
from collections.abc import Iterable
from contextlib import suppress
from typing import Annotated, Literal

import msgspec

from pawl.core.model.actions import AnyAction, Finalization, RepairMachine, StageBinaries
from pawl.core.model.binaries import Binaries
from pawl.core.model.changes import AnnouncedChange
from pawl.core.model.commands import command, suggestion
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.effect_descriptions import STEP_TITLES
from pawl.core.model.facts.cluster import ClusterState, Host, Node
from pawl.core.model.facts.groups import PlannedGroup
from pawl.core.model.facts.indexed import indexed
from pawl.core.model.findings import Finding
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.json_input import decode_json
from pawl.core.model.lenient import convert_known
from pawl.core.model.names import Name, OptionalName, OptionalVersion
from pawl.core.model.pawl_version import __version__
from pawl.core.model.planned_change import PlannedChange
from pawl.core.model.redaction import redact_messages
from pawl.core.model.release_notes import EvaluatedNote
from pawl.core.model.rollout import DEFAULT_STAGING, PoolConcurrency, Slot, StagingLimit
from pawl.core.model.settings.hooks import HookConfig, RebootPolicy
from pawl.core.model.settings.pace import Pace
from pawl.core.model.upgrade_record import Part, PreviousVersions
from pawl.core.model.version import Version
from pawl.core.model.waivers import Waiver

Phase = Literal["preflight", "etcd", "control-plane", "nodes", "add-ons", "verify"]
EstimateSource = Literal["default", "pods", "runs", "fixed"]
"""The source of a step's time estimate (see `pawl.core.scheduling.predict`)."""
ApiClients = Literal["api endpoint", "api new"]
API_CLIENTS: dict[ApiClients, str] = {
    "api endpoint": "clients of api.endpoint",
    "api new": "some new API connections",
}
"""The clients that an API server restart affects behind a proxy without a readiness check, keyed by
the probe that represents them."""
SCHEMA = 24
"""The version of the plan format. Raise it if another version of pawl could misinterpret a step, or
an event that affects the state of a run."""
SCHEMA_WITHOUT_KIND = 23
"""The last format without `Plan.kind`. It differs in nothing else, so its plans still run."""
PlanKind = Literal["upgrade", "rollback", "repair", "rollback-repair"]
"""What a plan does. An "upgrade" includes maintenance. A "repair" starts components that are down
on the patch release of an upgrade, and a "rollback-repair" on the versions of a rollback."""
PawlVersion = Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z.+]{0,64}\Z")]
KEEP = "keep"
"""The keyword that an operator passes instead of an etcd version to leave etcd unchanged."""


class RollbackPath(msgspec.Struct, frozen=True, kw_only=True):
    """Describes how `pawl rollback` would revert the upgrade after a given step has completed.

    `name` is "old-binary", "old-nodes", "old-add-on", "downgrade", "downgrade-cancel", "upgrade",
    "best-effort", "previous-minor", "snapshot" or "none". `description` describes it in a sentence.
    Both come from `pawl.core.planning.rollback`.
    """

    name: str
    description: str


class Estimate(msgspec.Struct, frozen=True, kw_only=True):
    """The basis and the range of a step's estimated duration, in seconds.

    Attributes:
        default: The duration before the cluster's measured pace is applied.
        waits: The part of `default` that settings determine, such as a load balancer's delays.
        low: The fast end of the range.
        high: The slow end of the range.
    """

    default: float
    waits: float = 0.0
    low: float = 0.0
    high: float = 0.0


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """One step of a plan.

    Attributes:
        id: An ID, such as "etcd/upgrade/etcd-1", that is the same in every plan for this work.
        after: The IDs of the steps that must complete first.
        slot: The concurrency limits, if the step may run at the same time as other nodes' steps.
        staging: The concurrency limit of a staging step, unless it is the default.
        why: The reason for the step and its position.
        disruption: The expected user impact.
        seconds: The estimated duration.
        estimate: Its range. Use `scheduling.predict.estimate_of`, because not every step has one.
        rollback: The rollback that is available after the step.
        approval: The additional approval that the step requires, or "".
    """

    id: str
    phase: Phase
    action: AnyAction
    after: tuple[str, ...] = ()
    slot: Slot | msgspec.UnsetType = msgspec.UNSET
    staging: StagingLimit | msgspec.UnsetType = msgspec.UNSET
    why: str = ""
    risk: str = ""
    disruption: str = ""
    seconds: float = 0.0
    estimate_source: EstimateSource = "default"
    estimate: Estimate | msgspec.UnsetType = msgspec.UNSET
    rollback: RollbackPath = RollbackPath(name="none", description="")
    approval: str = ""

    @property
    def staging_limit(self) -> StagingLimit | None:
        """Return the concurrency limit if the step stages binaries, or else None."""
        return (self.staging or DEFAULT_STAGING) if isinstance(self.action, StageBinaries) else None

    @property
    def is_finalization(self) -> bool:
        return isinstance(self.action, Finalization)

    @property
    def approval_label(self) -> str:
        """Return "Finalization" or "Point of no return" for such a step, or an empty string."""
        return self.action.label if isinstance(self.action, Finalization) else ""


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade that the operator requested. The Kubernetes, etcd and containerd versions are
    exact releases, or "" to leave that product unchanged."""

    kubernetes: OptionalVersion = ""
    etcd: OptionalVersion = ""
    containerd: OptionalVersion = ""
    two_step: bool = True
    only: tuple[Part, ...] = ()
    pool: OptionalName = ""
    allow_untested: bool = False
    """Whether the plan may upgrade to a minor version that pawl's data about Kubernetes and etcd
    releases does not cover."""
    etcd_choice: Literal["kubeadm", "keep"] | msgspec.UnsetType = msgspec.UNSET
    """How the etcd target was chosen: "kubeadm" if pawl defaulted to kubeadm's etcd version, and
    "keep" if the operator opted out of that default."""
    hooks: tuple[Name, ...] = ()
    """The hooks to run once on every node, even if its kubelet does not change."""
    reboot: RebootPolicy | None = None
    """Whether to reboot every host, or None to apply `policy.reboot` to the drained nodes."""
    renew_certificates: bool = False
    defragment_etcd: bool = False
    nodes: tuple[Name, ...] | msgspec.UnsetType = msgspec.UNSET
    """The names of the only nodes or hosts to change, if the operator selected any."""
    confirm_nodes: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether each node needs its own approval."""
    emulate: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether a rollback only reverts the controllers and returns the API servers to emulation."""
    previous: PreviousVersions | msgspec.UnsetType = msgspec.UNSET
    """For a rollback, the versions of the add-ons and the other components."""

    def includes(self, part: str) -> bool:
        """Return whether `only` selects this part of the cluster, such as "nodes"."""
        return not self.only or part in self.only

    def reverts_node(self, version: Version) -> bool:
        """Return whether a rollback changes a kubelet or kube-proxy of this version. It keeps an
        older minor version, and a release that ran before the upgrade."""
        release = Version.parse(self.kubernetes)
        if version.minor_line != release.minor_line:
            return version > release
        return version != release and not (self.previous and str(version) in self.previous.kubelets)

    @property
    def selection(self) -> list[str]:
        """Describe the pool and the nodes that the plan is limited to. Empty if it has no limit."""
        pool = [f"pool {self.pool}"] if self.pool else []
        return [*pool, *(f"node {name}" for name in self.nodes or ())]

    def selects(self, pool: str, *names: str) -> bool:
        """Return whether the plan includes the member of a pool that has one of these names.
        Without names, return whether it includes the whole pool."""
        return self.pool in ("", pool) and (not self.nodes or any(n in self.nodes for n in names))

    def selects_node(self, node: Node, state: ClusterState) -> bool:
        return self.selects(state.pool_of(node), node.name, node.host)

    def selects_host(self, host: Host, state: ClusterState) -> bool:
        node = state.node_on(host.name)
        return self.selects(host.maintenance_pool, host.name, node.name if node else "")

    @property
    def requested(self) -> dict[str, str]:
        """Return the Kubernetes and etcd versions that the operator explicitly requested, omitting
        versions that pawl chose by default."""
        etcd = {"kubeadm": "", "keep": KEEP}.get(self.etcd_choice or "", self.etcd)
        return {p: v for p, v in (("kubernetes", self.kubernetes), ("etcd", etcd)) if v}

    @property
    def maintains_nodes(self) -> bool:
        """Return whether hooks, reboots or a runtime upgrade were requested, for which nodes are
        drained even if their kubelet does not change."""
        return bool(self.hooks or self.containerd) or self.reboot in ("if-required", "always")

    def reboots(self, host: Host) -> bool:
        """Return whether the requested reboot applies to a host in its current state."""
        return self.reboot == "always" or (
            self.reboot == "if-required" and bool(host.awaits_reboot)
        )

    @property
    def command(self) -> str:
        """Return the command that creates a plan for this target."""
        return command(t"pawl plan {self.options:raw}")

    @property
    def options(self) -> str:
        """Return the `pawl plan` command-line options that request this upgrade."""
        etcd = self.etcd or self.requested.get("etcd", "")
        given = [("--to", self.kubernetes), ("--etcd", etcd), ("--pool", self.pool)]
        given += [("--containerd", self.containerd)]
        given += [("--reboot", self.reboot or ""), *(("--hook", name) for name in self.hooks)]
        given += [("--only", part) for part in self.only]
        given += [("--node", name) for name in self.nodes or ()]
        words = [word for option, value in given if value for word in (option, value)]
        words += ["--confirm-nodes"] if self.confirm_nodes else []
        words += ["--emulate"] if self.emulate else []
        words += ["--allow-untested"] if self.allow_untested else []
        words += ["--renew-certificates"] if self.renew_certificates else []
        words += ["--defragment-etcd"] if self.defragment_etcd else []
        return shlex.join([*words, *([] if self.two_step else ["--single-step"])])


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster state that a plan was computed from.

    `fingerprint` is the SHA-256 checksum of the parts of that state that affect the plan.
    """

    taken_at: float
    fingerprint: str
    versions: dict[str, tuple[str, ...]]
    uid: str | msgspec.UnsetType = msgspec.UNSET
    """The UID of the kube-system namespace, if pawl is permitted to read it."""
    members: dict[str, str] = {}
    """The etcd member IDs by host. They must not change during the upgrade, unless a member is
    rebuilt."""
    etcd_cluster: str | msgspec.UnsetType = msgspec.UNSET
    """etcd's cluster ID, if the members are stacked in machine groups. Each replacement then
    changes one of the `members`."""
    disks: dict[str, str] = {}
    """The identity of each host's etcd data disk (`Host.etcd_data`). A recreated machine must have
    the same data disk."""
    leaders: dict[str, str] = {}
    """Maps each leader-elected component to the host that was its leader when the plan was made
    (see `pawl.core.planning.as_planned`)."""
    cordoned: dict[str, bool] = {}
    """For every node, whether it was cordoned when the plan was made."""
    placement: dict[str, tuple[str, str, str]] = {}
    """The host, pool and zone of every node."""
    pool_sizes: dict[str, int] = {}
    """The number of machines in each node pool when the plan was made. The plan's final step checks
    that no pool has shrunk."""
    groups: dict[str, PlannedGroup] | msgspec.UnsetType = msgspec.UNSET

    def group(self, name: str) -> PlannedGroup:
        return (self.groups or {}).get(name, PlannedGroup())

    @property
    def releases(self) -> dict[str, str]:
        """Return the oldest running versions of Kubernetes and etcd, keyed by product name."""
        named = {"kubernetes": "kube-apiserver", "etcd": "etcd"}
        return {p: self.versions[c][0] for p, c in named.items() if self.versions.get(c)}


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """Marks a plan as a rollback, and identifies the upgrade that it reverts."""

    run: str = ""
    """The ID of the upgrade's run, or "" if pawl has no record of the upgrade."""
    plan: str = ""
    """The digest of the plan that the rollback ends, if that plan is still in progress."""
    snapshot: str = ""
    """If the plan prepares a restore, the ID of the step that took the snapshot."""
    from_minor: OptionalVersion = ""
    """The minor version that the API servers stop serving, if the upgrade was finalized."""


class SkippedCheck(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """A group of checks that was not run, such as "scan" or "changelog", and the reason."""

    name: str
    why: str

    def __str__(self) -> str:
        return f"Not checked: {self.name} ({self.why})"


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """An upgrade plan: an ordered list of steps whose dependencies contain no cycles.

    Steps run one at a time in list order, unless their `after` dependencies allow concurrency.
    `after` refers only to earlier steps.

    The digest also covers the evidence at planning time: all `findings`, the `waivers` that were
    used, every urgent release note with its verdict and acknowledgement (`notes`), the binaries
    that validated the flags (`validated_by`), and the checks that were skipped (`skipped_checks`).
    """

    schema: int = SCHEMA
    pawl_version: PawlVersion = __version__
    """The version of pawl that made the plan."""
    kind: PlanKind = "upgrade"
    cluster: str
    target: Target
    source: Source
    origin: Origin | None = None
    data_version: int = 0
    """The version of the release data that the planner used."""
    findings: tuple[Finding, ...] = ()
    waivers: tuple[Waiver, ...] = ()
    notes: tuple[EvaluatedNote, ...] = ()
    validated_by: tuple[str, ...] = ()
    skipped_checks: tuple[SkippedCheck, ...] = ()
    temporary_changes: tuple[PlannedChange, ...] = ()
    """All temporary changes that the run may make to workloads while it moves their pods."""
    rolling_restarts: tuple[str, ...] = ()
    """The Deployments ("namespace/Kind/name") that move by a rolling restart, not by eviction."""
    downtime: tuple[AnnouncedDowntime, ...] = ()
    """The application outages that the drains are expected to cause."""
    hooks: tuple[HookConfig, ...] = ()
    """The definitions of the hooks that the steps run."""
    pace: Pace = Pace()
    """The rate limits for moving pods off the nodes that are drained."""
    concurrency: tuple[PoolConcurrency, ...] = ()
    """The concurrency limit of each worker pool, for display. The steps' slots enforce it."""
    probe_load: tuple[str, ...] = ()
    """The test traffic that the prober sends during the run, for display."""
    binaries: tuple[Binaries, ...] = ()
    """The checksums of every file that the plan installs or may roll back to. A plan made from a
    saved state has none, so it can be reviewed but not run."""
    restarts: dict[str, int] = {}
    """The highest number of restarts of each static pod on any one host."""
    graceful_stops: dict[str, GracefulStop] = {}
    """The settings to add to each host's API server manifest during its restart."""
    api_outages: int = 0
    """The number of brief Kubernetes API outages that the plan causes. It is 0 if there are several
    control plane nodes."""
    api_downtime: dict[str, float] = {}
    """The predicted seconds of API downtime, by the ID of the step that causes it."""
    client_downtime: dict[ApiClients, dict[str, float]] | msgspec.UnsetType = msgspec.UNSET
    """Like `api_downtime`, for the steps that affect only some clients."""
    kubespray_inventory: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The YAML lines that Kubespray's inventory needs after the run, for display."""
    next_expiry: str | msgspec.UnsetType = msgspec.UNSET
    """The first certificate expiry after the run, for display."""
    changes: tuple[AnnouncedChange, ...] | msgspec.UnsetType = msgspec.UNSET
    """The objects and files that the steps change, with their diffs."""
    steps: tuple[Step, ...] = ()
    digest: str = ""

    @property
    def releases(self) -> dict[str, str]:
        """Return the target version of each product that the plan upgrades."""
        found = {"kubernetes": self.target.kubernetes, "etcd": self.target.etcd}
        return {product: release for product, release in found.items() if release}

    def step(self, step_id: str) -> Step:
        found: Step | None = indexed(self, "steps").find("id", step_id)
        if found is None:
            raise KeyError(step_id)
        return found

    def title_of(self, step_id: str) -> str:
        """Return a step's name in progress output, or its ID if the plan has no such step. Unlike
        the ID, the name is not unique."""
        step: Step | None = indexed(self, "steps").find("id", step_id)
        if step is None or step.action.kind not in STEP_TITLES:
            return step_id
        change = "rollback" if self.is_rollback else "upgrade"
        return STEP_TITLES[step.action.kind].format(step.action, change=change)

    def with_title(self, step_id: str, message: str) -> str:
        """Replace the step's ID at the start of a message with its title."""
        first, _, rest = message.partition(" ")
        return f"{self.title_of(step_id)} {rest}" if first == step_id else message

    def accepts(self, code: str, subject: str, uid: str = "") -> bool:
        """Return whether the plan contains a waiver for the finding with this code on exactly this
        object.

        If the finding named a UID, a new object of the same name is not covered.
        """
        return any(
            f.waived and (f.code, f.subject) == (code, subject) and f.uid in ("", uid)
            for f in self.findings
        )

    @property
    def is_rollback(self) -> bool:
        """Return whether this is a rollback plan. Metric checks and other verification checks never
        block a rollback."""
        return self.kind in ("rollback", "rollback-repair")

    @property
    def is_repair(self) -> bool:
        """Return whether the plan runs while the control plane is down (`planning.repair`)."""
        return self.kind in ("repair", "rollback-repair")

    @property
    def replaces_without_api(self) -> bool:
        """Return whether the plan is a repair that replaces machines without the Lease."""
        return self.is_repair and isinstance(self.steps[-1].action, RepairMachine)

    def announcing(self, changes: Iterable[AnnouncedChange]) -> Plan:
        """Return the plan with additional changes. Those without a diff are omitted."""
        announced = (*(self.changes or ()), *(change for change in changes if change.diff))
        return msgspec.structs.replace(self, changes=announced or msgspec.UNSET)

    def changes_of(self, step_id: str) -> dict[str, tuple[str, ...]]:
        """Return the announced diffs of one step, by object or file."""
        return {c.subject: c.diff for c in self.changes or () if c.step == step_id}

    def with_digest(self) -> Plan:
        """Return the plan with its messages redacted and its digest filled in.

        Numbers are converted to their declared types first (1 becomes 1.0), so that the digest
        survives a round trip through JSON. Invalid values are left for `decode` to reject.
        """
        described = ("findings", "skipped_checks", "steps", "hooks")
        redacted = {name: redact_messages(getattr(self, name)) for name in described}
        plan = msgspec.structs.replace(self, **redacted)
        with suppress(msgspec.ValidationError):
            plan = decode_json(msgspec.json.encode(plan), Plan)
        return msgspec.structs.replace(plan, digest=digest_of(plan))


class ForeignPlan(Plan, frozen=True, kw_only=True):
    """A plan that another version of pawl stored in a different format.

    It lacks the steps and fields that this version does not know, so it must not be run or stored
    again. Its run can be displayed, aborted and rolled back. Only `decode` creates such a plan,
    after it has verified the digest over the stored JSON.
    """

    pawl_version: PawlVersion = ""

    def refusal(self, run: str = "") -> str:
        """Return why the plan or its unfinished run cannot be executed, and the next commands."""
        creator = f"pawl {self.pawl_version or '0.4.0 or earlier'}"
        cause = f"was made by {creator}, whose plan format (schema {self.schema}) is different"
        command = "pawl rollback" if self.is_rollback else self.target.command
        if not run:
            return f"Plan {self.digest[:12]} {cause}. Create a new plan with `{command}`."
        return suggestion(
            t"This version of pawl cannot resume run {run}: its plan {cause}. Revert the "
            t"run's temporary changes with `pawl runs abort {run}`, then plan the remaining "
            t"work with `{command:raw}`."
        )


_KIND_PREFIXES = (
    ("rollback/repair/", "rollback-repair"),
    ("rollback/", "rollback"),
    ("repair/", "repair"),
)


def digest_of(plan: Plan) -> str:
    """Return the SHA-256 (hex) of the plan's canonical JSON without its digest."""
    if isinstance(plan, ForeignPlan):  # Encoding it again would not reproduce the stored JSON.
        return plan.digest
    return _checksum(msgspec.structs.replace(stored_form(plan), digest=""))


def _checksum(content: object) -> str:
    return hashlib.sha256(msgspec.json.encode(content, order="sorted")).hexdigest()


def encode(plan: Plan) -> bytes:
    return msgspec.json.format(msgspec.json.encode(stored_form(plan), order="sorted")) + b"\n"


def stored_form(plan: Plan) -> Plan:
    """Return the plan to encode, which has only the fields of its schema."""
    if plan.schema > SCHEMA_WITHOUT_KIND:
        return plan
    return msgspec.structs.replace(plan, kind=msgspec.UNSET)


def decode(data: bytes, *, allow_other_schema: bool = False) -> Plan:
    """Decode a plan and verify its digest.

    Args:
        data: The plan as JSON.
        allow_other_schema: Return a `ForeignPlan` if the plan has another schema version, or if
            this version's types cannot represent it exactly.

    Raises:
        ValueError: The plan is malformed, was modified, or has a format that is not allowed.
    """
    problem = None
    try:
        plan = _with_kind(decode_json(data, Plan))
        if plan.schema in (SCHEMA_WITHOUT_KIND, SCHEMA) and plan.digest == digest_of(plan):
            return plan
    except msgspec.DecodeError as error:  # ValidationError carries the path
        problem = f"not a plan that this version of pawl can run: {error}"
    try:
        foreign = _decode_foreign(data)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise ValueError(problem or str(error)) from error
    if allow_other_schema:
        return foreign
    raise ValueError(problem if problem and foreign.schema == SCHEMA else foreign.refusal())


def _with_kind[AnyPlan: Plan](plan: AnyPlan) -> AnyPlan:
    """Derive the kind of a plan whose format records it only in the IDs of its steps."""
    if plan.schema > SCHEMA_WITHOUT_KIND:
        return plan
    last = plan.steps[-1].id if plan.steps else ""
    kind = next((kind for prefix, kind in _KIND_PREFIXES if last.startswith(prefix)), "upgrade")
    return msgspec.structs.replace(plan, kind=kind)


def _decode_foreign(data: bytes) -> ForeignPlan:
    """Verify a plan's digest over its stored JSON, and decode the parts that this version knows."""
    stored = decode_json(data, dict[str, object])
    recorded, actual = str(stored.get("digest")), _checksum(stored | {"digest": ""})
    if recorded != actual:
        raise ValueError(
            f"the plan was changed after it was made: its recorded digest is {recorded[:12]}, "
            f"but the digest of its content is {actual[:12]}"
        )
    plan: ForeignPlan = _with_kind(convert_known(stored, ForeignPlan))
    # A step that depended on an omitted step now depends on the step before it.
    steps: dict[str, Step] = {}
    for step in plan.steps:
        previous = next(reversed(steps), "")
        after = (name if name in steps else previous for name in step.after)
        steps[step.id] = msgspec.structs.replace(step, after=tuple(filter(None, after)))
    return msgspec.structs.replace(plan, steps=tuple(steps.values()))

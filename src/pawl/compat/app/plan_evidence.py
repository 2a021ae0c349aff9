"""What `pawl plan` finds out before it plans: hosts, binaries, release notes, scan, inventory.

All of it is reading. What fails is named by the part that failed and becomes a finding; what was
left out, by an option or by a setting, is named in the plan.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

import anyio
from msgspec.structs import replace

from pawl.compat.changelog.facts import ApiFacts, Facts
from pawl.compat.changelog.judge import judged
from pawl.compat.changelog.shipped import Shipped, urgent
from pawl.compat.inuse.complaint_source import blame
from pawl.compat.knowledge.store import Knowledge
from pawl.compat.lint.finding import LintFinding
from pawl.compat.lint.waive import Waiver as LintWaiver
from pawl.compat.ports.inventory import Inventoried
from pawl.compat.ports.scan import AuditLogs, Scanned
from pawl.engine.tools import Tools
from pawl.model import accept
from pawl.model.dates import iso_date
from pawl.model.errors import PawlError, StepFailed, Unreachable
from pawl.model.facts import etcd_flags, images
from pawl.model.facts.add_ons import release_of
from pawl.model.facts.cluster import ClusterState, Unread
from pawl.model.findings import Finding
from pawl.model.plan import LeftOut, Target
from pawl.model.release_notes import URGENT, Acknowledgement, Item
from pawl.model.settings.config import Config
from pawl.model.settings.layout import WORKER
from pawl.model.version import Minor, Version
from pawl.moves.forecast import DrainForecast, forecast_drains, nodes_to_drain
from pawl.rules import skew
from pawl.rules.add_ons import behind, going_along
from pawl.rules.checks import FlagComplaint
from pawl.rules.checks.in_use import CONTROL_PLANE
from pawl.rules.kubeadm_manifests import KubeadmConfig
from pawl.rules.plan_evidence import PlanEvidence

if TYPE_CHECKING:
    from pawl.compat.inventory.facts import InventoryFacts, WorkloadFact
    from pawl.compat.ports.inuse import Oracle, Reading
    from pawl.ports.hosts import Runtime

LOOKS = ("scan", "hosts", "binaries", "changelog", "inventory")
NOT_HERE = "it is neither on the hosts nor in the cache of this machine"


@dataclass(frozen=True, slots=True)
class Found:
    evidence: PlanEvidence
    complaints: tuple[FlagComplaint, ...] = ()


class Looked(Tools, Scanned, Inventoried, Protocol):
    """What a look needs of a cluster, beside what the engine works with."""

    @property
    def oracle(self) -> Oracle: ...

    async def readings(self) -> tuple[Reading, ...]:
        """Return what all hosts have in use."""
        ...

    async def api_facts(self) -> ApiFacts:
        """Return what single release notes ask the API for."""
        ...


@dataclass
class Look:
    """Looks at one cluster for one plan. `left_out` maps a look to the reason."""

    session: Looked
    knowledge: Knowledge
    left_out: Mapping[str, str] = field(default_factory=dict)
    lint_waivers: tuple[LintWaiver, ...] = ()
    """Waivers by rule, for what the scan finds."""
    _seen: tuple[tuple[Reading, ...], PlanEvidence] | None = field(default=None, init=False)

    async def __call__(
        self, state: ClusterState, target: Target, releases: Mapping[str, str]
    ) -> Found:
        """`releases` says which release a minor in between means, for the binaries to ask.

        A second call, when the binaries are there, asks them alone: the cluster is read once."""
        if not target.kubernetes:
            return Found(PlanEvidence(), await self._staged(state, target, ()))
        if self._seen is None:
            readings = () if "hosts" in self.left_out else await self.session.readings()
            self._seen = readings, await self._read(state, target, readings)
        readings, evidence = self._seen
        staged = await self._staged(state, target, readings)
        asked, not_asked, said = await self._binaries(
            readings, target, passed(state, target, releases)
        )
        return Found(
            replace(evidence, asked=asked, not_asked=not_asked),
            tuple(dict.fromkeys((*staged, *said))),
        )

    async def _read(
        self, state: ClusterState, target: Target, readings: Sequence[Reading]
    ) -> PlanEvidence:
        """Return all that is found out without the target's binaries."""
        uses = tuple(r.use for r in readings)
        shipped = urgent(self.knowledge, oldest(state, target), Version.parse(target.kubernetes))
        items, missing, newer = self._with_cached(shipped, state, target)
        api = await self.session.api_facts() if items else ApiFacts()
        in_use = uses if "hosts" not in self.left_out else None
        notes = judged(items, Facts(state, None, in_use, api), self.knowledge, self._acknowledged())
        wanted = "changelog" not in self.left_out
        moves = await self._moves(state, target)  # before the scan: it needs values of ConfigMaps
        scan, scan_unread, kubeadm = await self._scan(state, target)
        addons, addons_unread = await self._inventory(state, target)
        return PlanEvidence(
            uses=uses,
            notes=notes if wanted else (),
            notes_unread=tuple(
                f"The notes of Kubernetes {minor} are not known."
                for minor in (missing if wanted else ())
                if self.knowledge.known(minor)  # otherwise PAWL-K003 or PAWL-K007 reports it
            ),
            notes_newer=tuple(
                f"The notes of {span} are newer than what is shipped and were not read."
                for span in (newer if wanted else ())
            ),
            moves=moves,
            scan=scan,
            scan_unread=scan_unread,
            kubeadm=kubeadm,
            inventory=addons,
            inventory_unread=addons_unread,
            left_out=tuple(
                LeftOut(what=what, why=self.left_out[what])
                for what in LOOKS
                if what in self.left_out
            ),
        )

    async def _moves(self, state: ClusterState, target: Target) -> DrainForecast | None:
        """Predict what draining the nodes will need; where facts are unread, say which."""
        if not nodes_to_drain(state, target):
            return None
        try:
            facts = await self.session.workloads.read()
        except Unreachable as error:
            return DrainForecast(unread=(Unread(source="workloads", why=str(error)),))
        policy = self.session.config.policy
        return forecast_drains(
            facts, state, target, pace=policy.pace, patience=policy.timeouts.eviction
        )

    async def _scan(
        self, state: ClusterState, target: Target
    ) -> tuple[tuple[Finding, ...], tuple[Unread, ...], KubeadmConfig | None]:
        """Scan what the API's objects, managers, releases and clients use, for this target. Where
        that is left out, kubeadm's configuration is judged alone; it is returned too."""
        minor = self.knowledge.covered_up_to(str(Minor.parse(target.kubernetes)))
        if minor is None:
            return (), (), None  # an unknown minor is a finding of its own
        from pawl.compat.app import kubeadm_config
        from pawl.compat.app.scanning import scanned
        from pawl.compat.scan.rules import plan_findings, plan_unread

        lost: tuple[Finding, ...] = ()
        found: tuple[LintFinding, ...] = ()
        unread: tuple[Unread, ...] = ()
        kept: KubeadmConfig | None = None
        by_kubeadm = self.session.config.layout.kind == "kubeadm"
        try:
            if by_kubeadm and "kubelet" in parts(target):
                text = await self.session.kube.kubeadm_config()
                lost, kept = tuple(kubeadm_config.lost(text)), kubeadm_config.parsed(text)
                found = tuple(kubeadm_config.judged(text, self.knowledge, minor))
            if "scan" not in self.left_out:
                report = await scanned(self.session, state, self.knowledge, minor)
                found, unread = report.findings, plan_unread(report)
        except (StepFailed, Unreachable) as error:
            return (), (Unread(source="the API", why=str(error)),), None
        found = accept.mark(found, self.lint_waivers, iso_date(state.taken_at))[0]
        return (*lost, *plan_findings(found)), unread, kept

    async def _inventory(
        self, state: ClusterState, target: Target
    ) -> tuple[tuple[Finding, ...], tuple[Unread, ...]]:
        """Check whether the installed add-ons work with each hop to this target."""
        covered = self.knowledge.covered_up_to(str(Minor.parse(target.kubernetes)))
        if "inventory" in self.left_out or covered is None:
            return (), ()
        minor = Minor.parse(covered)
        from pawl.compat.app.tables import addon_table
        from pawl.compat.inventory.inventory import plan_findings, take

        addons = addon_table(self.session.config.findings.addons)
        try:
            facts = await self.session.inventory_source(None, AuditLogs(), clients=False).read()
        except PawlError as error:
            return (), (Unread(source="the API", why=str(error)),)
        facts = as_upgraded(facts, state, target, self.session.config)
        span = skew.api_range(state)
        start = min(span[0], minor) if span else minor
        found = take(
            facts, to=str(minor), knowledge=self.knowledge, addons=addons, start=str(start)
        )
        return plan_findings(found), found.unread

    async def _staged(
        self, state: ClusterState, target: Target, readings: Sequence[Reading]
    ) -> tuple[FlagComplaint, ...]:
        found = await ask_staged(state, target, self.session.runtime)
        uses = {r.use.host: r.use for r in readings}
        return tuple(
            FlagComplaint(
                c.host,
                c.component,
                c.version,
                c.complaint,
                blame(uses[c.host], c.component, c.complaint) if c.host in uses else "",
            )
            for c in found
        )

    async def _binaries(
        self, readings: Sequence[Reading], target: Target, versions: Sequence[str]
    ) -> tuple[tuple[str, ...], tuple[Unread, ...], tuple[FlagComplaint, ...]]:
        if "binaries" in self.left_out or not readings:
            return (), (), ()
        wanted = [
            (component, version)
            for version in versions
            for component in parts(target)
            if any(component in r.use.components for r in readings)
        ]
        return await ask(self.session.oracle, readings, wanted, target.kubernetes)

    def _with_cached(
        self, shipped: Shipped, state: ClusterState, target: Target
    ) -> tuple[tuple[Item, ...], tuple[str, ...], tuple[str, ...]]:
        """Add the release notes that the table lacks from CHANGELOG files in the cache.

        Returns:
            The notes, and the remaining gaps as in `Shipped.missing` and `Shipped.newer`.
        """
        if not shipped.missing and not shipped.newer:
            return shipped.items, (), ()
        from pawl.compat.adapters.manifests import changelogs
        from pawl.compat.changelog.parse import between, releases

        to = Version.parse(target.kubernetes)
        last, texts = str(to.minor_line), {}
        for minor in sorted({*shipped.missing, last}):
            cached = changelogs.cache_directory() / f"CHANGELOG-{minor}.md"
            text = cached.read_text(encoding="utf-8") if cached.is_file() else ""
            needed = to if minor == last else Version.parse(f"{minor}.0")
            if any(version == needed for version, _ in releases(text)):
                texts[minor] = text
        known = {i.id for i in shipped.items}
        more = between(texts.values(), oldest(state, target), to)
        return (
            (*shipped.items, *(i for i in more if i.category in URGENT and i.id not in known)),
            tuple(minor for minor in shipped.missing if minor not in texts),
            () if last in texts else shipped.newer,
        )

    def _acknowledged(self) -> tuple[Acknowledgement, ...]:
        from pawl.adapters.store import acknowledgements

        return acknowledgements.InJournal(self.session.journal).known()


def as_upgraded(
    facts: InventoryFacts, state: ClusterState, target: Target, config: Config
) -> InventoryFacts:
    """Return the facts with the releases of add-ons that the plan installs before the first hop."""
    new = {
        own.workload: own.release
        for own in going_along(target, config)
        if own.when == "before" and behind(own, state)
    }

    def upgraded(w: WorkloadFact) -> WorkloadFact:
        workload = f"{w.namespace}/{w.kind}/{w.name}"
        release = new.get(workload)
        if release is None:
            return w
        old = release_of(state.add_on(workload))
        containers = (
            replace(c, image=images.image_of(c.image, release))
            if images.version_of(c.image) == old
            else c
            for c in w.containers
        )
        return replace(w, containers=tuple(containers))

    return replace(facts, workloads=tuple(map(upgraded, facts.workloads)))


def parts(target: Target) -> tuple[str, ...]:
    """Return the components that the plan takes to a new release."""
    only = target.only
    return (CONTROL_PLANE if not only or "control-plane" in only else ()) + (
        WORKER if not only or "nodes" in only else ()
    )


def oldest(state: ClusterState, target: Target) -> Version:
    """Return the oldest running release among what the plan changes: its notes start there."""
    running = [v for a in state.api_servers if (v := a.version)]
    if not target.only or "nodes" in target.only:
        running += [v for n in state.nodes if (v := n.kubelet)]
    known = [Version.parse(v) for v in running]
    return min(known, default=Version.parse(target.kubernetes))


def passed(state: ClusterState, target: Target, releases: Mapping[str, str]) -> tuple[str, ...]:
    """Return the releases that the control plane passes: one for each minor, then the target."""
    to = Version.parse(target.kubernetes)
    minor = oldest(state, target).minor_line + 1
    found: list[str] = []
    while minor < to.minor_line:
        if release := releases.get(str(minor)):
            found.append(release)
        minor = minor + 1
    return (*found, str(to))


async def ask(
    oracle: Oracle, readings: Sequence[Reading], wanted: Iterable[tuple[str, str]], target: str
) -> tuple[tuple[str, ...], tuple[Unread, ...], tuple[FlagComplaint, ...]]:
    """(asked, not asked, complaints). Of releases on the way those at hand are asked; that one of
    the target is not at hand is told."""
    asked: list[str] = []
    missing: list[Unread] = []
    said: list[FlagComplaint] = []

    async def one(component: str, version: str) -> None:
        try:
            answer = await oracle.ask(readings, component, version)
        except Unreachable as error:
            missing.append(Unread(source=f"{component} {version}", why=str(error)))
            return
        if answer is not None:
            asked.append(f"{component} {version}")
            said.extend(answer)
        elif version == target:
            missing.append(Unread(source=f"{component} {version}", why=NOT_HERE))

    async with anyio.create_task_group() as group:
        for component, version in wanted:
            group.start_soon(one, component, version)
    return (
        tuple(sorted(asked)),
        tuple(sorted(missing, key=lambda m: m.source)),
        tuple(sorted(said, key=_order)),
    )


def _order(complaint: FlagComplaint) -> tuple[str, ...]:
    return (complaint.host, complaint.component, complaint.version, complaint.complaint)


async def ask_staged(
    state: ClusterState, target: Target, runtime: Runtime
) -> tuple[FlagComplaint, ...]:
    """Ask target binaries on the hosts whether they accept the flags in use.

    The run asks again before anything stops, also where there was no answer.
    """
    found: list[FlagComplaint] = []

    async def one(host: str, component: str, version: str, flags: tuple[str, ...]) -> None:
        with suppress(Unreachable):
            said = await runtime.accepts_flags(host, component, version, flags)
            found.extend(FlagComplaint(host, component, version, each) for each in said)

    async with anyio.create_task_group() as group:
        for host in state.hosts:
            for it in host.installed:
                component = it.component
                version = target.etcd if component == "etcd" else target.kubernetes
                # Only what was compared there is run: what else has that name, nobody knows.
                ready = bool(it.ready.get(version))
                if host.reachable and version and ready and it.chosen not in ("", version):
                    in_use = it.flags
                    if component == "etcd":
                        in_use = etcd_flags.for_validation(version, state.members, it)
                    group.start_soon(one, host.name, component, version, in_use)
    return tuple(sorted(found, key=_order))

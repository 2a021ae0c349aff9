"""The evidence that `pawl plan` collects before planning, using scripted ports."""

import dataclasses
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.check.changelog import notes_between, urgent_notes
from pawl.app.check.plan_evidence import (
    PreflightCollector,
    PreflightResult,
    components_to_upgrade,
    upgrade_path,
)
from pawl.app.check.waivers import acknowledge
from pawl.app.planning.passes import ChecksumPinner
from pawl.app.planning.plan import skipped_checks
from pawl.check.adapters.manifests import changelogs
from pawl.check.changelog.facts import ApiFacts
from pawl.check.inventory.facts import Container, InventoryFacts, WorkloadFact
from pawl.check.ports.scan import FactSink
from pawl.check.scan.facts import (
    ClientCalls,
    RunningVersion,
    ScanFact,
    ServedResource,
    UnavailableSource,
)
from pawl.cli.commands.plan import refusal_code
from pawl.cli.goal import parse_goal
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import ConfigError, Refused, Unreachable
from pawl.core.model.facts import edits
from pawl.core.model.facts.add_ons import CLOUD_CONTROLLER_UNIT, unit_add_ons
from pawl.core.model.facts.cluster import ClusterState, Controller, Installed, Unread
from pawl.core.model.facts.host_config import FlagRejection, FlagUse, HostUse
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plan import Plan, Target
from pawl.core.model.release_notes import Acknowledgement, ReleaseNote
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config, FindingsConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.version import Minor, Version
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.preflight import checks
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import default_release_data
from pawl.simulator.journal import MemoryJournal
from support.cluster_states import cluster, config
from support.computed_plans import computed_plan
from support.fake_releases import closed_port, release_server

TARGET = Target(kubernetes="1.37.0")
EMPTY_INVENTORY = InventoryFacts(server="1.36.1")
API = ApiFacts(log_readers=("Group system:masters",), dynamic_resources=False)


def use(host: str, component: str, *flags: str) -> HostUse:
    return HostUse(
        host=host,
        selinux="disabled",
        flags=tuple(
            FlagUse(component=component, flag=f, path="/x.env", line=n)
            for n, f in enumerate(("--v=2", *flags), 1)
        ),
    )


@dataclass
class ScriptedSession:
    """A fake session whose ports return the values of these fields."""

    state: ClusterState
    changes: dict[str, HostUse] = field(default_factory=dict)
    answers: dict[str, tuple[FlagRejection, ...] | None] = field(default_factory=dict)
    api: ApiFacts = API
    scanned: tuple[ScanFact, ...] = ()
    depends: InventoryFacts = EMPTY_INVENTORY
    addons: tuple[str, ...] = ()
    upgraded: tuple[AddOnConfig, ...] = ()
    validated: list[str] = field(default_factory=list)
    read_hosts: bool = False
    scans: int = 0
    running: Workloads = field(default_factory=Workloads)
    journal: MemoryJournal = field(default_factory=MemoryJournal)
    kubeadm: str | None = None
    """The stored kubeadm configuration, or None if kubeadm did not create the cluster."""

    @property
    def kube(self) -> ScriptedSession:
        return self

    async def kubeadm_config(self) -> str:
        return self.kubeadm or ""

    async def eviction_denial(self, pod: str) -> str:
        return ""

    @property
    def flag_validator(self) -> ScriptedSession:
        return self

    runtime = flag_validator

    @property
    def workloads(self) -> FakeWorkloadReader:
        return FakeWorkloadReader(self.running)

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        self.read_hosts = True
        return tuple(
            HostConfigSnapshot(
                use=self.changes.get(h.name)
                or use(h.name, "kubelet" if "worker" in h.roles else "kube-apiserver")
            )
            for h in config(self.state).hosts
            if {"control-plane", "worker"} & set(h.roles)
        )

    async def validate(
        self, readings: Sequence[HostConfigSnapshot], component: str, version: str
    ) -> tuple[FlagRejection, ...] | None:
        self.validated.append(f"{component} {version}")
        if component == "kube-proxy":
            raise Unreachable("no answer")
        return self.answers.get(component, ())

    async def flag_errors(self, *_: object) -> tuple[str, ...]:
        return ()

    async def api_facts(self) -> ApiFacts:
        return self.api

    @property
    def config(self) -> Config:
        plain = replace(config(self.state), add_ons=self.upgraded)
        if self.kubeadm is not None:
            plain = replace(plain, layout=LayoutConfig(kind="kubeadm"))
        return replace(plain, findings=replace(plain.findings, addons=self.addons))

    def scan_source(self, *_: object) -> Facts:
        self.scans += 1
        return Facts(self.scanned)

    def inventory_source(self, *_: object, clients: bool) -> FakeInventorySource:
        assert not clients, "API clients are the scan's responsibility"
        return FakeInventorySource(self.depends)


@dataclass
class FakeWorkloadReader:
    """A reader of these workloads."""

    facts: Workloads

    async def read(self) -> Workloads:
        return self.facts


@dataclass
class Facts:
    """A scan that finds these facts."""

    facts: tuple[ScanFact, ...]

    async def read(self, take: FactSink) -> None:
        take((RunningVersion(minor="1.36"), *self.facts))


@dataclass
class FakeInventorySource:
    """An inventory that finds these facts."""

    facts: InventoryFacts

    async def read(self) -> InventoryFacts:
        return self.facts


def make_collector(session: ScriptedSession, **without: str) -> PreflightCollector:
    return PreflightCollector(session, default_release_data(), without)  # type: ignore[arg-type]


def found(session: ScriptedSession, target: Target = TARGET, **without: str) -> PreflightResult:
    async def scenario() -> PreflightResult:
        return await make_collector(session, **without)(session.state, target, {})

    return anyio.run(scenario)


def planned(session: ScriptedSession, pin: ChecksumPinner | None = None, **without: str) -> Plan:
    async def scenario() -> Plan:
        return await computed_plan(
            parse_goal(to="1.37.0"),
            config(session.state),
            session.state,
            check_compatibility=make_collector(session, **without),
            pin=pin,
        )

    return anyio.run(scenario)


def cluster_findings(plan: Plan) -> list[Finding]:
    """Return the findings other than the known problems of Kubernetes 1.37.0 itself."""
    return [f for f in plan.findings if (f.code, f.subject) != ("PAWL-K011", "Kubernetes 1.37.0")]


def test_clean_cluster_is_planned_with_every_note_evaluated(
    tmp_path: Path,
) -> None:
    upgrade_plan = planned(ScriptedSession(cluster()))
    assert [j.verdict for j in upgrade_plan.notes] == ["does not apply"] * 4
    assert upgrade_plan.validated_by == ("kube-apiserver 1.37.0", "kubelet 1.37.0")
    assert upgrade_plan.skipped_checks == ()
    assert cluster_findings(upgrade_plan) == []


def test_same_facts_give_the_same_digest(tmp_path: Path) -> None:
    assert planned(ScriptedSession(cluster())).digest == planned(ScriptedSession(cluster())).digest


def test_removed_gate_on_one_api_server_rejects_the_plan(tmp_path: Path) -> None:
    gate = use("cp-2", "kube-apiserver", "--feature-gates=SidecarContainers=true")
    with pytest.raises(Refused, match=r"PAWL-U001 kube-apiserver on cp-2 \(cp-2:/x.env:2\)"):
        planned(ScriptedSession(cluster(), changes={"cp-2": gate}))


def test_flag_rejected_by_a_binary_rejects_the_plan(tmp_path: Path) -> None:
    output = FlagRejection("cp-1", "kube-apiserver", "1.37.0", "unknown flag: --x", "cp-1:/x.env:1")
    with pytest.raises(Refused, match=r"PAWL-C010 .*cp-1:/x.env:1.*unknown flag: --x"):
        planned(ScriptedSession(cluster(), answers={"kube-apiserver": (output,)}))


def test_unavailable_or_unresponsive_binary_is_reported(tmp_path: Path) -> None:
    both = use("worker-1", "kubelet").flags + use("worker-1", "kube-proxy").flags
    changes = {"worker-1": HostUse(host="worker-1", flags=both, selinux="disabled")}
    session = ScriptedSession(cluster(), changes=changes, answers={"kubelet": None})
    upgrade_plan = planned(session)
    assert [f.subject for f in upgrade_plan.findings if f.code == "PAWL-U013"] == [
        "kube-proxy 1.37.0",
        "kubelet 1.37.0",
    ]


def test_binary_fetched_for_the_plan_is_then_used_for_validation() -> None:
    session = ScriptedSession(cluster(), answers={"kubelet": None})

    async def pin(_: Plan, state: ClusterState) -> tuple[ClusterState, tuple[Binaries, ...]]:
        session.answers["kubelet"] = ()
        return state, ()

    upgrade_plan = planned(session, pin=pin)
    assert "kubelet 1.37.0" in upgrade_plan.validated_by
    assert cluster_findings(upgrade_plan) == []
    assert session.scans == 1, "the cluster must not be scanned again"


def test_unread_host_makes_the_result_incomplete(tmp_path: Path) -> None:
    unread_host = HostUse(host="cp-1", unread=(Unread(source="configuration", why="timed out"),))
    logs = replace(use("worker-1", "kubelet"))
    session = ScriptedSession(cluster(), changes={"cp-1": unread_host, "worker-1": logs})
    with pytest.raises(Refused) as caught:
        planned(session)
    codes = {r.split(" ", 1)[0] for r in caught.value.reasons}
    assert codes == {"PAWL-U012"}, "release notes are evaluated once the host can be read"
    unread = [finding(code, "x", "y", "z") for code in (Code.CONFIG_UNREAD, Code.STATE_UNREAD)]
    assert refusal_code(Refused(["a host printed (PAWL-E001)."], unread)) == 3
    assert refusal_code(caught.value) == 3


def test_acknowledgement_unblocks_the_plan_and_is_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    enforcing = replace(use("worker-1", "kubelet"), selinux="enforcing")
    session = ScriptedSession(cluster(), changes={"worker-1": enforcing})
    with pytest.raises(Refused, match=r"PAWL-K001 .*139956-df661c.*enforcing on worker-1"):
        planned(session)
    done = Acknowledgement(item="139956-df661c", by="Ada", at="2026-11-24", note="volumes checked")
    monkeypatch.chdir(tmp_path)
    acknowledge(Path(session.config.findings.waivers), done)
    upgrade_plan = planned(session)
    assert "Ada on 2026-11-24: volumes checked" in [j.acknowledged for j in upgrade_plan.notes]


def test_plan_warns_when_a_service_account_can_read_kubelet_logs() -> None:
    readers = ApiFacts(log_readers=("ServiceAccount argocd/server",), dynamic_resources=False)
    upgrade_plan = planned(ScriptedSession(cluster(), api=readers))
    assert [f.subject for f in upgrade_plan.findings if f.code == "PAWL-K006"] == [
        "release note 139837-2d15c9 (1.37.0)"
    ]


OLD = "networking.k8s.io/v1beta1"
CALLED = (
    ServedResource(api_version=OLD, kind="ServiceCIDR", resource="servicecidrs"),
    ClientCalls(
        host="cp-1",
        user="system:serviceaccount:velero:velero",
        agent="velero/v1.9",
        api_version=OLD,
        resource="servicecidrs",
        verbs=("list",),
        last="2026-09-21T13:00:00Z",
        removed="1.37",
    ),
)


def test_client_of_a_removed_api_rejects_the_plan_with_its_user_agent(tmp_path: Path) -> None:
    with pytest.raises(Refused, match=r"PAWL-S001 .*velero/v1.9 calls it") as caught:
        planned(ScriptedSession(cluster(), scanned=CALLED))
    assert refusal_code(caught.value) == 2
    assert planned(ScriptedSession(cluster(), scanned=CALLED), scan="--no-scan").skipped_checks


def untested(session: ScriptedSession) -> Plan:
    """Plan for the first minor after the release data."""
    newest = Minor.parse(default_release_data().newest)
    passed = [f"1.{n}=1.{n}.0" for n in range(37, newest.minor + 1)]
    goal = parse_goal(to=f"{newest + 1}.0", release=passed, allow_untested=True)
    state = session.state
    return anyio.run(
        partial(
            computed_plan, goal, config(state), state, check_compatibility=make_collector(session)
        )
    )


def test_untested_minor_keeps_the_checks_for_known_removals() -> None:
    with pytest.raises(Refused, match=r"PAWL-S001 .*velero"):
        untested(ScriptedSession(cluster(), scanned=CALLED))
    removed = use("cp-1", "kube-apiserver", "--insecure-port=0")
    with pytest.raises(Refused, match=r"PAWL-U003 .*insecure-port"):
        untested(ScriptedSession(cluster(), changes={"cp-1": removed}))
    with pytest.raises(Refused, match="PAWL-H014"):
        untested(ScriptedSession(cluster(), kubeadm=""))


@pytest.mark.parametrize("reported_by", ["release data", "API server"])
def test_announced_removal_blocks_an_untested_plan(reported_by: str) -> None:
    data = default_release_data()
    target = str(Minor.parse(data.newest) + 1)
    in_data = reported_by == "release data"
    announced = (row for row in data.apis if row.announced >= target and not row.default_served)
    api = next(row for row in announced if (row.announced == target) == in_data)
    removed = "" if in_data else target
    call = replace(CALLED[1], api_version=api.api_version, resource=api.resource, removed=removed)
    with pytest.raises(Refused, match=f"PAWL-S001 .*{api.name} is removed in {target}"):
        untested(ScriptedSession(cluster(), scanned=(call,)))


def publish_note(directory: Path, release: str) -> None:
    minor = Minor.parse(release)
    note = "## Urgent Upgrade Notes\n\n- Rotate every widget before upgrading."
    (directory / f"CHANGELOG-{minor}.md").write_text(f"# v{release}\n\n{note}\n\n# v{minor}.0\n")


def test_untested_minor_reads_release_notes_from_a_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PAWL_CHANGELOGS", str(tmp_path))
    newest = Minor.parse(default_release_data().newest)
    (tmp_path / f"CHANGELOG-{newest}.md").write_text(f"# v{newest}.0\n")
    state = cluster()
    linux = replace(state, nodes=tuple(replace(n, os_image="Debian") for n in state.nodes))
    session = ScriptedSession(linux, api=dataclasses.replace(API, legacy_features={}))
    [unread] = [f for f in untested(session).findings if f.code == "PAWL-K002"]
    assert f"CHANGELOG-{newest}.md, CHANGELOG-{newest + 1}.md from" in unread.remedy
    publish_note(tmp_path, f"{newest + 1}.0")
    with pytest.raises(Refused, match=r"PAWL-K001 .*Rotate every widget"):
        untested(ScriptedSession(cluster()))


@pytest.mark.anyio
async def test_final_notes_replace_only_the_notes_that_they_repeat(tmp_path, monkeypatch):
    def note(pr: int) -> ReleaseNote:
        return ReleaseNote(
            id=f"{pr}-x", version="1.99.0-rc.0", section="s", category="urgent", text="t", prs=(pr,)
        )

    async def read(to: str) -> tuple[list[tuple[str, int]], tuple[str, ...], tuple[str, ...]]:
        versions = Version.parse("1.98.0"), Version.parse(to)
        notes = await urgent_notes(data, *versions, download=False)
        return [(i.version, i.prs[0]) for i in notes.items], notes.missing, notes.newer

    data = SimpleNamespace(notes=(note(111), note(222)), notes_until={"1.99": "1.99.0-rc.1"})
    monkeypatch.setenv("PAWL_CHANGELOGS", str(tmp_path))
    early = [("1.99.0-rc.0", 111), ("1.99.0-rc.0", 222)]
    assert await read("1.99.0-rc.1") == (early, (), ())
    assert await read("1.99.0") == (early, (), ("the releases after 1.99.0-rc.1",))
    assert await read("1.100.0") == (early, ("1.99", "1.100"), ())
    final = "# v1.99.0\n\n## Urgent Upgrade Notes\n\n- Rotate every widget. (#222, @a)\n"
    (tmp_path / "CHANGELOG-1.99.md").write_text(final)
    assert await read("1.99.0") == ([early[0], ("1.99.0", 222)], (), ())


def test_plan_downloads_and_caches_notes_that_are_newer_than_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read(release: str, **without: str) -> tuple[bool, bool]:
        """Return whether the plan has the new note, and whether it reports unread notes."""
        seen = found(ScriptedSession(cluster()), Target(kubernetes=release), **without).evidence
        return any("widget" in note.item.text for note in seen.notes), bool(seen.notes_newer)

    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))
    publish_note(tmp_path, "1.37.90")
    with release_server(tmp_path) as url:
        monkeypatch.setenv("PAWL_CHANGELOGS", url)
        assert read("1.37.0") == read("1.37.90", changelog="--no-changelog") == (False, False)
        assert not changelogs.cache_directory().exists()
        assert read("1.37.90") == (True, False)
        publish_note(tmp_path, "1.37.91")
        assert read("1.37.91") == (True, False)
    monkeypatch.setenv("PAWL_CHANGELOGS", closed_port())
    assert read("1.37.91") == (True, False)
    assert read("1.37.92") == (True, True)
    # The command that acknowledges a note must find it too.
    assert any("widget" in item.text for item in notes_between("1.36", "1.37").items)


@pytest.mark.parametrize(("days", "warns"), [(60, False), (61, True)])
def test_outdated_release_data_is_a_warning(days: int, warns: bool) -> None:
    as_of = datetime.fromisoformat(f"{default_release_data().as_of}T12:00:00+00:00").timestamp()
    state = replace(cluster(), taken_at=as_of + days * 86_400)
    facts = checks.Facts(state=state, target=TARGET, config=config(state), evidence=PlanEvidence())
    assert [f.is_blocking for f in checks.run(facts) if f.code == "PAWL-K008"] == [False] * warns


KUBEADM = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n"


@pytest.mark.parametrize(
    ("kept", "code"),
    [
        ("apiVersion: kubeadm.k8s.io/v1beta3\nkind: ClusterConfiguration\n", "PAWL-S008"),
        (f"{KUBEADM}featureGates: {{PublicKeysECDSA: true}}\n", "PAWL-U001"),
        (f"{KUBEADM}apiServer: {{extraArgs: [{{name: cloud-provider, value: x}}]}}\n", ""),
        ("", "PAWL-H014"),
        ("kind: [", "PAWL-H014"),
    ],
)
def test_kubeadm_config_is_checked_even_without_a_scan(kept: str, code: str) -> None:
    session = ScriptedSession(cluster(), kubeadm=kept)
    output = found(session, scan="--no-scan").evidence.scan
    assert [f.code for f in output if f.is_blocking] == [code] * bool(code)
    assert code != "PAWL-S008" or "kubeadm config migrate" in output[0].remedy
    nothing = found(session, Target(kubernetes="1.37.0", only=("control-plane",)), scan="no")
    assert nothing.evidence.scan == ()


@pytest.mark.parametrize(("current", "refused"), [("1.33.4", False), ("1.34.3", True)])
def test_old_kubeadm_api_version_is_accepted_if_the_plan_converts_it(
    current: str, refused: bool
) -> None:
    """From 1.33 the nodes pass through 1.36, whose kubeadm rewrites v1beta3 as v1beta4."""
    state = cluster()
    servers = tuple(replace(s, version=current, emulation_version=None) for s in state.api_servers)
    session = ScriptedSession(
        replace(state, api_servers=servers), kubeadm=KUBEADM.replace("4", "3")
    )
    findings = found(session, scan="--no-scan").evidence.scan
    assert [f.code for f in findings] == ["PAWL-S008"] * refused


def test_partial_scan_makes_the_result_incomplete(tmp_path: Path) -> None:
    hole = UnavailableSource(where="live/secrets", why="forbidden")
    with pytest.raises(Refused, match="PAWL-S000 scan of live/secrets") as caught:
        planned(ScriptedSession(cluster(), scanned=(hole,)))
    assert refusal_code(caught.value) == 3


@pytest.mark.parametrize(
    "entry",
    [
        "{code: PAWL-S001, where: 'clients/*', owner: ada, expires: 2099-01-31, reason: b}",
        "{rule: api-removed, owner: ada, expires: 2099-01-31, reason: b}",
    ],
)
def test_finding_of_the_scan_is_waived_by_code_or_by_rule(tmp_path: Path, entry: str) -> None:
    file = tmp_path / "waivers.yaml"
    file.write_text(f"waivers:\n- {entry}\n")
    accepted, by_rule = waivers.load(file)
    session = ScriptedSession(cluster(), scanned=CALLED)

    async def scenario() -> Plan:
        collector = PreflightCollector(session, default_release_data(), {}, by_rule)  # type: ignore[arg-type]
        goal = parse_goal(to="1.37.0")
        return await computed_plan(
            goal, session.config, session.state, check_compatibility=collector, accepted=accepted
        )

    (finding,) = cluster_findings(anyio.run(scenario))
    assert (finding.code, finding.severity) == ("PAWL-S001", "blocker")
    assert finding.waived == "waived by ada until 2099-01-31: b"


def runs(image: str, server: str = "1.36.1", **more: Any) -> InventoryFacts:
    one = WorkloadFact(
        kind="Deployment",
        namespace="apps",
        name="thing",
        containers=(Container(name="c", image=image),),
    )
    return InventoryFacts(server=server, workloads=(one,), **more)


ROWS = """\
- name: thing
  description: a thing
  images: [example/thing]
  rows:
  - {line: "1", oldest: "1.30", newest: "1.36", basis: required, breaks: true, source: its notes,
     as_of: 2026-11-01}
  - {line: "2", oldest: "1.35", newest: "1.37", source: its README, as_of: 2026-11-01}
"""


def with_rows(tmp_path: Path, facts: InventoryFacts) -> ScriptedSession:
    file = tmp_path / "addons.yaml"
    file.write_text(ROWS)
    return ScriptedSession(cluster(), depends=facts, addons=(str(file),))


def test_incompatible_add_on_rejects_the_plan_and_names_a_release(tmp_path: Path) -> None:
    with pytest.raises(Refused) as caught:
        planned(with_rows(tmp_path, runs("example/thing:1.4.0")))
    (reason,) = caught.value.reasons
    assert reason == (
        "PAWL-A001 Deployment apps/thing: hop 1.36 to 1.37: thing 1 works only with 1.30 to 1.36; "
        "2 is compatible with 1.35 to 1.37 (its notes, 2026-11-01). Upgrade the add-on to 2 before "
        "the Kubernetes upgrade from 1.36 to 1.37. To accept the risk instead, run "
        "`pawl check waive PAWL-A001 'Deployment apps/thing' --reason TEXT`."
    )
    assert refusal_code(caught.value) == 2
    moved = planned(with_rows(tmp_path, runs("example/thing:2.0.1")))
    assert cluster_findings(moved) == []
    left = planned(with_rows(tmp_path, runs("example/thing:1.4.0")), inventory="--no-inventory")
    assert [left.name for left in left.skipped_checks] == ["inventory"]


def test_add_on_is_checked_at_the_version_that_the_plan_installs_before_the_hop(
    tmp_path: Path,
) -> None:
    image, workload = "example/thing:1.4.0", "apps/Deployment/thing"
    session = with_rows(tmp_path, runs(image))
    seen = AddOn(workload=workload, images=(("c", image),))
    session.state = replace(session.state, add_ons=(seen,))
    own = AddOnConfig(workload=workload, version="2.0.1", install=("x",), dry_run=("-n",))
    session.upgraded = (own,)
    assert cluster_findings(planned(session)) == []
    session.upgraded = (replace(own, when="after"),)
    with pytest.raises(Refused, match="PAWL-A001"):
        planned(session)


AWS_CCM = "example/provider-aws/cloud-controller-manager:v1.35.1"
PER_HOP = AddOnConfig(
    workload="apps/Deployment/thing",
    versions={"1.36": "1.36.2", "1.37": "1.37.3"},
    when="after",
    install=("x",),
    dry_run=("-n",),
)


@pytest.mark.parametrize(
    ("image", "upgrade", "expected"),
    [
        (AWS_CCM, None, "would run version 1.35.1 when the API servers reach 1.37"),
        ("example/cloud-provider-gcp/cloud-controller-manager:v35.0.0", None, "reach 1.37"),
        (AWS_CCM, replace(PER_HOP, versions={"1.37": "1.37.3"}), "reach 1.37"),
        (AWS_CCM, replace(PER_HOP, versions={}, version="1.37.3"), "reach 1.37"),
        (AWS_CCM, replace(PER_HOP, when="before"), "1.36.2 while the API servers run 1.35"),
        (AWS_CCM, replace(PER_HOP, versions={"1.36": "1.37.3"}), "while the API servers run 1.36"),
    ],
)
def test_cloud_controller_skew_is_a_blocker(
    image: str, upgrade: AddOnConfig | None, expected: str
) -> None:
    session = ScriptedSession(cluster(kubernetes="1.35.2"), depends=runs(image))
    session.upgraded = (upgrade,) if upgrade else ()
    (blocker,) = [f for f in found(session).evidence.inventory if f.is_blocking]
    assert (blocker.code, blocker.subject) == ("PAWL-A011", "Deployment apps/thing")
    assert expected in blocker.message


@pytest.mark.parametrize("image", [AWS_CCM, "example/cluster-autoscaler:v1.35.0"])
def test_add_on_with_a_version_for_each_hop_has_no_findings(image: str) -> None:
    session = ScriptedSession(cluster(kubernetes="1.35.2"), depends=runs(image))
    assert found(session).evidence.inventory
    session.upgraded = (PER_HOP,)
    assert found(session).evidence.inventory == ()


@pytest.mark.parametrize(
    ("image", "release"),
    [
        (AWS_CCM.replace("35", "36"), "1.37 after"),
        ("x/amazon-k8s-cni:v1.19.0-eksbuild.1", "1.20, then 1.21, then 1.22, then 1.23"),
    ],
)
def test_plan_recommends_a_release_of_the_aws_add_ons(image: str, release: str) -> None:
    (advice,) = cluster_findings(planned(ScriptedSession(cluster(), depends=runs(image))))
    assert advice.remedy.startswith(f"Upgrade the add-on to {release}")


def test_recommended_calico_path_includes_an_intermediate_release() -> None:
    """Calico documents upgrades to 3.33 only from 3.31 and 3.32."""
    calico = runs("images.example/calico/node:v3.30.3", server="1.35.6")
    session = ScriptedSession(cluster(kubernetes="1.35.6"), depends=calico)

    async def scenario() -> Plan:
        goal = parse_goal(to="1.37.0", release=["1.36=1.36.8"])
        collector = make_collector(session, changelog="not needed")
        return await computed_plan(
            goal, session.config, session.state, check_compatibility=collector
        )

    advice = " ".join(f.remedy for f in cluster_findings(anyio.run(scenario)))
    assert re.search(r"3\.3[12]\b.*3\.33", advice), advice


def test_unrecognized_cloud_controller_is_reported_without_blocking() -> None:
    flags = ("--cloud-provider=external",)
    state = edits.installed(cluster(), "cp-1", "kube-controller-manager", flags=flags)
    session = ScriptedSession(state, depends=runs("x/hcloud-cloud-controller-manager:v1.26.0"))
    assert [f.code for f in cluster_findings(planned(session))] == ["PAWL-A003"]


def test_cloud_controller_unit_is_upgraded_by_its_install_command() -> None:
    state, name = cluster(kubernetes="1.35.2"), "cloud-controller-manager"
    unit = Installed(
        component=name, state="up", selected_version="1.35.1", running_version="1.35.1"
    )
    hosts = tuple(
        replace(h, installed=(*h.installed, unit)) if h.name == "cp-1" else h for h in state.hosts
    )
    controller = Controller(component=name, host="cp-1", version="1.35.1", healthy=True)
    state = replace(state, hosts=hosts, controllers=(*state.controllers, controller))
    session = ScriptedSession(replace(state, add_ons=unit_add_ons(hosts)))

    async def scenario() -> Plan:
        goal = parse_goal(to="1.37.0", release=["1.36=1.36.0"])
        collector = make_collector(session, changelog="not needed")
        return await computed_plan(
            goal, session.config, session.state, check_compatibility=collector
        )

    with pytest.raises(Refused) as refused:
        anyio.run(scenario)
    assert [f.code for f in refused.value.blockers] == ["PAWL-A011"]
    session.upgraded = (replace(PER_HOP, workload=CLOUD_CONTROLLER_UNIT),)
    kinds = [step.action.kind for step in anyio.run(scenario).steps if name in step.id]
    assert kinds == ["install-add-on", "soak"] * 2


def test_each_hop_has_its_own_verdict(tmp_path: Path) -> None:
    session = with_rows(tmp_path, runs("example/thing:1.4.0"))
    session.state = cluster(kubernetes="1.35.2")
    (finding,) = found(session).evidence.inventory
    assert (finding.code, finding.minor) == ("PAWL-A001", "1.37")
    unknown = with_rows(tmp_path, runs("example/thing:0.9.0"))
    unknown.state = session.state
    later, goal = found(unknown).evidence.inventory
    assert (later.code, later.minor) == ("PAWL-A001", "1.37")
    assert (goal.code, goal.severity, goal.minor) == ("PAWL-A003", "info", "1.36")
    assert goal.remedy == "Upgrade the add-on to 1 before the Kubernetes upgrade from 1.35 to 1.36."


def test_waived_add_on_finding_is_in_the_plan_and_its_digest(
    tmp_path: Path,
) -> None:
    file = tmp_path / "waivers.yaml"
    file.write_text(
        "waivers:\n- {code: PAWL-A001, subject: 'Deployment apps/*', owner: ada, "
        "expires: 2099-01-31, reason: it is replaced in the same window}\n"
    )
    accepted = waivers.load(file).by_code
    session = with_rows(tmp_path, runs("example/thing:1.4.0"))

    async def scenario() -> Plan:
        goal = parse_goal(to="1.37.0")
        return await computed_plan(
            goal,
            session.config,
            session.state,
            check_compatibility=make_collector(session),
            accepted=accepted,
        )

    upgrade_plan = anyio.run(scenario)
    (finding,) = cluster_findings(upgrade_plan)
    assert (finding.code, finding.severity, finding.minor) == ("PAWL-A001", "blocker", "1.37")
    assert finding.waived.startswith("waived by ada until 2099-01-31")
    assert upgrade_plan.waivers == accepted
    bare = replace(upgrade_plan, findings=(), waivers=(), digest="").with_digest()
    assert bare.digest != upgrade_plan.digest


def test_partial_inventory_makes_the_result_incomplete(tmp_path: Path) -> None:
    hole = (Unread(source="role bindings", why="forbidden"),)
    session = ScriptedSession(cluster(), depends=InventoryFacts(server="1.36.1", unread=hole))
    with pytest.raises(Refused, match="PAWL-A000 inventory of role bindings") as caught:
        planned(session)
    assert refusal_code(caught.value) == 3


def test_skipped_checks_are_listed_and_not_run(tmp_path: Path) -> None:
    session = ScriptedSession(cluster())
    without = {
        "hosts": "--no-hosts",
        "changelog": "--no-changelog",
        "scan": "--no-scan",
        "inventory": "--no-inventory",
    }
    upgrade_plan = planned(session, **without)
    assert {(left.name, left.why) for left in upgrade_plan.skipped_checks} == set(without.items())
    assert not session.read_hosts
    assert session.validated == []
    assert upgrade_plan.notes == ()


def test_settings_and_options_can_skip_checks() -> None:
    plain = config(cluster())
    assert skipped_checks((), plain) == {}
    off = replace(plain, findings=FindingsConfig(skip=("scan",)))
    assert skipped_checks(("hosts",), off) == {
        "scan": "findings.skip in pawl.yaml",
        "hosts": "--no-hosts",
    }


def test_etcd_only_plan_skips_kubernetes_checks(tmp_path: Path) -> None:
    session = ScriptedSession(cluster())
    assert found(session, Target(etcd="3.6.14")).evidence.notes == ()
    assert not session.read_hosts


def test_upgrade_path_includes_every_intermediate_release() -> None:
    state = cluster(kubernetes="1.34.2")
    path = upgrade_path(state, TARGET, {"1.35": "1.35.4", "1.36": "1.36.1"})
    assert path == ("1.35.4", "1.36.1", "1.37.0")
    assert components_to_upgrade(replace(TARGET, only=("nodes",))) == ("kubelet", "kube-proxy")
    assert "kubelet" not in components_to_upgrade(replace(TARGET, only=("control-plane",)))


def test_waiver_file_may_be_missing_but_not_invalid(tmp_path: Path) -> None:
    file: Any = tmp_path / "waivers.yaml"
    assert waivers.load(file) == ((), ())
    file.write_text(
        "waivers:\n- {code: PAWL-U003, owner: ada, expires: 2027-01-31, reason: new image}\n"
    )
    assert waivers.load(file).by_code[0].expires == "2027-01-31"
    file.write_text("waivers:\n- {code: PAWL-E001, owner: a, expires: 2027-01-31, reason: b}\n")
    with pytest.raises(ConfigError, match="cannot be waived"):
        waivers.load(file)


def blocking_notes(minor: int, **without: str) -> list[int]:
    """Return the pull requests of the notes that block a stock cluster's upgrade from 1.`minor`."""
    session = ScriptedSession(cluster(kubernetes=f"1.{minor}.0"))
    session.api = ApiFacts(log_readers=(), dynamic_resources=False, proxies=(), legacy_features={})
    result = found(session, Target(kubernetes=f"1.{minor + 1}.99"), **without)
    return [note.item.prs[0] for note in result.evidence.notes if note.blocks]


@pytest.mark.parametrize("minor", range(24, 37))
def test_stock_cluster_needs_no_acknowledgment(minor: int) -> None:
    assert blocking_notes(minor) == []


def test_note_about_removed_apis_blocks_without_a_scan() -> None:
    assert blocking_notes(24, scan="skipped") == [108797]


def test_evidence_contains_containerd_deprecations_and_kube_proxy_daemonsets() -> None:
    worker = HostUse(host="worker-1", runtime_deprecations=("runtime-v1",))
    api = ApiFacts(proxies=(use("DaemonSet", "kube-proxy", "--proxy-mode=ipvs"),))
    session = ScriptedSession(cluster(), changes={"worker-1": worker}, api=api)
    assert worker in found(session, Target(containerd="2.2.1")).evidence.uses
    assert found(session).evidence.proxies == api.proxies

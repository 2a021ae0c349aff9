"""The files that a plan stages on each host, when it does so, and when they are removed."""

from collections.abc import Collection
from contextlib import nullcontext
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine.dependencies import with_dependencies
from pawl.core.engine.package_trust import with_host_verification
from pawl.core.model.actions import (
    BackupEtcd,
    Finalization,
    RenewCertificates,
    StageBinaries,
    UpgradeApiServer,
)
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.errors import Refused
from pawl.core.model.events import StepDone, StepStarted
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.packages import Capability, PackageInfo, parse_capabilities, resolve
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.model.version import Version
from pawl.core.planning.planner import plan as make_plan
from pawl.core.ports.artifacts import Artifact, ArtifactFile, ArtifactProgress, SignedIndex
from pawl.core.steps.cleanup import unneeded_versions
from pawl.simulator.cluster import SimCluster
from pawl.simulator.hosts import SimRuntime
from pawl.simulator.machine import release_checksums
from support.sim.harness import build_plan, run_plan, virtual

TARGET = Target(kubernetes="1.37.0")
KUBELET = Binaries(component="kubelet", version="1.37.0", files={"kubeadm.deb": "a"})


def packages(requires: str) -> dict[str, PackageInfo]:
    return {
        "kubeadm.deb": PackageInfo(requires=(parse_capabilities(requires),)),
        "tools.deb": PackageInfo(provides=parse_capabilities("tools = 1.30-1"), optional=True),
    }


@pytest.mark.parametrize(
    ("requires", "installed", "is_selected"),
    [
        ("tools (>= 1.30)", "tools = 1.9-1", True),
        ("tools (>= 1.30)", "tools = 1.30~rc1-1", True),
        ("tools (>= 1.30)", "tools = 1.31-1", False),
        ("tools (>= 1.30)", "tools = 1:0.1-1", False),
        ("tools:any", "", True),
        ("tools | other", "other", False),
        ("tools = 1.30", "tools = 1.30-1", True),
    ],
)
def test_dependency_is_selected_only_if_needed(
    requires: str, installed: str, is_selected: bool
) -> None:
    selected, missing = resolve(packages(requires), parse_capabilities(installed))
    assert ("tools.deb" in selected, missing) == (is_selected, ())


@virtual
async def test_dependency_is_pinned_only_for_the_hosts_that_need_it() -> None:
    class MixedRuntime(SimRuntime):
        async def capabilities(
            self, host: str, package_format: str, names: Collection[str]
        ) -> tuple[Capability, ...]:
            return parse_capabilities("tools = 1.29" if host == "worker-1" else "tools = 1.31")

    cluster, hosts = SimCluster(kubeadm=True), ("worker-1", "worker-2")
    session = cluster.session()
    files = tuple(
        ArtifactFile(name=name, path=Path(), sha256="a", size=1, package=package)
        for name, package in packages("tools >= 1.30").items()
    )
    artifact = Artifact(component="kubelet", version=Version(1, 37, 0), files=files, source="")
    runtime = MixedRuntime(session.process, session.hosts)
    rows = await with_dependencies(KUBELET, artifact, hosts, cluster.state(), runtime)
    pinned = [
        set(
            approved_checksums(
                rows, HostComponent(host=host, component="kubelet", version="1.37.0")
            )
        )
        for host in hosts
    ]
    assert pinned == [{"kubeadm.deb", "tools.deb"}, {"kubeadm.deb"}]


@virtual
async def test_missing_dependency_blocks_the_plan_and_withdrawn_package_warns() -> None:
    cluster = SimCluster(kubeadm=True)
    missing = replace(KUBELET, missing_dependencies=("conntrack",))
    with pytest.raises(Refused, match=r"PAWL-H031.*conntrack"):
        make_plan(cluster.state(), TARGET, cluster.config, binaries=[missing])
    saved = replace(KUBELET, version="1.36.0", hosts=("worker-1",), withdrawn=True)
    plan = make_plan(cluster.state(), TARGET, cluster.config, binaries=[saved])
    assert "PAWL-H044" in {finding.code for finding in plan.findings}


@virtual
async def test_workers_are_staged_before_the_point_of_no_return() -> None:
    for kubeadm in (False, True):
        actions = [step.action for step in build_plan(SimCluster(kubeadm=kubeadm), TARGET).steps]
        point = next(i for i, action in enumerate(actions) if isinstance(action, Finalization))
        worker = StageBinaries(host="worker-1", component="kubelet", version="1.37.0")
        assert worker in actions[:point]
        assert not any(isinstance(action, StageBinaries) for action in actions[point:])


@virtual
async def test_only_workers_are_staged_during_the_first_restarts() -> None:
    policy = PolicyConfig(approvals=(), soak=SoakConfig(control_plane=1.0, node=1.0))
    cluster = SimCluster(kubeadm=True, elections=None, policy=policy, workers=2)
    plan = build_plan(cluster, TARGET)
    assert (await run_plan(cluster, plan)).outcome == "done"
    order = [(type(e), getattr(e, "step", "")) for e in cluster.journal.entries]

    def span(kind: type, part: str = "") -> list[int]:
        ids = [s.id for s in plan.steps if isinstance(s.action, kind) and part in s.id]
        return sorted(order.index((event, i)) for i in ids for event in (StepStarted, StepDone))

    first, *_, last = span(UpgradeApiServer)
    assert span(StageBinaries, "kube-apiserver")[-1] < first
    assert first < span(StageBinaries, "worker")[0] < last < span(StageBinaries, "kubelet/cp")[0]
    staging = {s.id for s in plan.steps if "/stage/kubelet/" in s.id}
    assert staging <= {a for s in plan.steps if isinstance(s.action, BackupEtcd) for a in s.after}


@virtual
async def test_slow_staging_of_a_worker_delays_no_step_on_the_control_plane() -> None:
    class SlowWorkers(SimRuntime):
        async def stage(self, host, *arguments):
            await anyio.sleep(1000.0 if host.startswith("worker") else 0.0)
            await super().stage(host, *arguments)

    policy = PolicyConfig(approvals=(), soak=SoakConfig(control_plane=1.0, node=1.0))
    cluster = SimCluster(kubeadm=True, elections=None, policy=policy, workers=1)
    for name in ("cp-1", "cp-2", "cp-3"):
        expiry = cluster.world.now + 100 * 86_400.0
        cluster.world.hosts[name].certificates = {"/etc/kubernetes/pki/apiserver.crt": expiry}
    plan = build_plan(cluster, TARGET)
    assert any(isinstance(step.action, RenewCertificates) for step in plan.steps)
    session = cluster.session()
    session.runtime = SlowWorkers(session.process, session.hosts)
    assert (await run_plan(cluster, plan, session=session)).outcome == "done"
    done = [e.step for e in cluster.journal.entries if isinstance(e, StepDone)]
    restarts = [s.id for s in plan.steps if isinstance(s.action, UpgradeApiServer)]
    staged = done.index("control-plane/1.37.0/stage/kubelet/worker-1")
    assert max(map(done.index, restarts)) < staged


@virtual
async def test_run_removes_versions_that_are_older_than_its_rollback() -> None:
    cluster = SimCluster(policy=PolicyConfig(approvals=(), soak=SoakConfig(etcd=1.0)))
    plan = build_plan(cluster, Target(etcd="3.6.14", only=("etcd",)))
    staged = cluster.world.hosts["etcd-1"].staged["etcd"]
    staged.update({version: release_checksums("etcd", version) for version in ("3.5.9", "3.7.1")})
    result = await run_plan(cluster, plan)
    assert (result.outcome, sorted(staged)) == ("done", ["3.5.33", "3.6.14", "3.7.1"])


def test_rollback_removes_the_reverted_version_but_no_foreign_or_previous_files() -> None:
    staged = dict.fromkeys(("backup", "1.35.0", "1.36.0", "1.37.0", "1.38.0"), KUBELET.files)
    kubelet = Installed(
        component="kubelet", selected_version="1.36.0", staged=staged | {"1.30.0": {}}
    )
    assert unneeded_versions(kubelet, {"1.36.0", "1.37.0"}, reverted=True) == ["1.37.0"]


@pytest.mark.parametrize(
    ("trusting", "hosts", "is_verified"),
    [
        ("cp-2", ("cp-1", "cp-2", "worker-1"), True),
        ("worker-1", ("cp-1", "worker-1"), False),
        ("worker-2", ("worker-1", "worker-2"), True),
        ("", ("worker-1",), False),
    ],
)
@virtual
async def test_packages_block_the_plan_unless_a_host_trusts_them(
    trusting: str, hosts: tuple[str, ...], is_verified: bool
) -> None:
    class Verifying(SimRuntime):
        async def signature_error(self, host: str, *signed: object) -> str | None:
            return None if host == trusting else "NO_PUBKEY"

    cluster = SimCluster(kubeadm=True, workers=2, workloads=False)
    session, state = cluster.session(), cluster.state()
    artifact = Artifact(
        component="kubelet",
        version=Version(1, 37, 0),
        files=(ArtifactFile(name="kubeadm.deb", path=Path(), sha256="a", size=1),),
        source="",
        needs_host_key=True,
        signed_index=SignedIndex(b"InRelease"),
    )
    runtime, progress = Verifying(session.process, session.hosts), list[ArtifactProgress]()
    rows = await with_host_verification([KUBELET], artifact, hosts, state, runtime, progress.append)
    assert any("NO_PUBKEY" in each.text for each in progress) is not is_verified
    with nullcontext() if is_verified else pytest.raises(Refused, match="PAWL-H046 kubelet"):
        make_plan(state, TARGET, cluster.config, binaries=rows)

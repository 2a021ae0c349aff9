"""Upgrade paths of add-ons across Kubernetes versions, and add-ons that are Helm releases."""

from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.helm_charts import preview_charts, with_charts
from pawl.app.planning.plan import plan, plan_with_state
from pawl.core.model.actions import InstallAddOn
from pawl.core.model.errors import Refused
from pawl.core.model.events import unannounced_changes
from pawl.core.model.facts.add_ons import at_release
from pawl.core.model.facts.charts import RevertedEdit
from pawl.core.model.plan import Plan, Target
from pawl.core.model.version import Minor
from pawl.core.planning import overview, render
from pawl.core.release_data.store import default_release_data
from pawl.core.report import markdown, report
from pawl.core.report.runbook import render_runbook
from pawl.core.rules.add_ons import schedules
from pawl.simulator import dry_run
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.virtual import run_virtual
from support.sim.add_ons import (
    ADD_ONS_ONLY,
    CILIUM,
    RELEASES,
    add_release,
    new_cluster,
    with_add_ons,
)
from support.sim.harness import (
    Crash,
    CrashAtEachEffect,
    build_plan,
    plan_with_checksums,
    resume,
    run_plan,
    virtual,
)
from support.sim.rollback import KillAt, planned_rollback


async def plan_to_1_34(cluster: SimCluster) -> Plan:
    state = await with_charts(cluster.session(), cluster.state(), None)
    between = {"1.32": "1.32.0", "1.33": "1.33.0"}
    return plan_with_checksums(state, Target(kubernetes="1.34.0"), cluster.config, releases=between)


def installed(cluster: SimCluster) -> list[str]:
    return [c.target.split()[1] for c in cluster.world.changes if c.verb == "install-add-on"]


@virtual
async def test_old_add_ons_stay_supported_from_1_31_to_1_34() -> None:
    vendor_ranges = {
        "cilium": {17: (29, 32), 18: (30, 33), 19: (32, 35)},
        "cert-manager": {14: (24, 31), 15: (25, 32), 16: (25, 32),
                         17: (29, 33), 18: (29, 33), 19: (31, 35)},
        "longhorn": {7: (30, 32), 8: (31, 33), 9: (31, 33), 10: (30, 33), 11: (32, 35)},
    }  # fmt: skip
    cluster = new_cluster()
    for name, versions in RELEASES.items():
        add_release(cluster, name, available=versions.removeprefix("1.16.5"))
    upgrade = await plan_to_1_34(cluster)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why

    lines, kubernetes = {name: min(ranges) for name, ranges in vendor_ranges.items()}, 31
    for change in cluster.world.changes:
        if change.verb == "install-add-on":
            name, version = change.target.rpartition("/")[2].split()
            lines[name] += 1
            assert version.startswith(f"1.{lines[name]}.")
        elif change.verb == "switch" and "kube-apiserver" in change.target:
            kubernetes = int(change.target.split(".")[-2])
        for name, line in lines.items():
            oldest, newest = vendor_ranges[name][line]
            assert oldest <= kubernetes <= newest, change
    assert kubernetes == 34
    assert installed(cluster)[-1] == "1.11.2"  # Longhorn 1.11.3 requires Kubernetes 1.34.
    assert "PAWL-A012" not in {f.code for f in upgrade.findings}
    runbook = render_runbook(upgrade, lambda *_: "", None).replace("\\", "")
    assert "Add-on path: before Kubernetes 1.32: cert-manager 1.15.5" in runbook


@virtual
async def test_plan_reports_where_no_supported_path_exists() -> None:
    cluster = new_cluster()
    add_release(cluster, "cilium", available="1.17.9 1.18.3 1.20.2")
    upgrade = await plan_to_1_34(cluster)
    (gap,) = [f for f in upgrade.findings if f.code == "PAWL-A012"]
    assert "runs Cilium 1.18.3 on Kubernetes 1.34, which" in gap.message
    assert not any("1.20.2" in step.id for step in upgrade.steps)


@virtual
async def test_plan_rejects_a_command_that_skips_a_minor_version() -> None:
    cluster = with_add_ons(new_cluster(), replace(CILIUM, version="1.20.2"))
    cluster.world.add_ons[CILIUM.workload].images = (("main", "mirror/cilium/cilium:v1.17.9"),)
    with pytest.raises(Refused, match=r"would skip 1\.18, 1\.19"):
        build_plan(cluster, Target(kubernetes="1.31.0"))


@pytest.mark.parametrize(
    ("release", "expected"),
    [
        ({"available": "1.16.5 1.18.3"}, "would skip 1.17"),
        ({"available": "1.17.9"}, "has the appVersion 1.18.3"),
        ({"pins_image": True}, "image tag in its Helm values"),
        ({"status": "pending-upgrade", "revision": 4}, "helm rollback -n system cilium 4"),
        ({"status": "failed", "available": "1.18.3"}, "with the status failed"),
    ],
)
def test_plan_rejects_an_impossible_helm_upgrade(release: dict[str, Any], expected: str) -> None:
    async def scenario() -> Plan:
        add_release(cluster := new_cluster(), "cilium", "1.18.3", **release)
        return await plan(cluster.session(), ADD_ONS_ONLY)

    with pytest.raises(Refused, match=expected):
        run_virtual(scenario())


@virtual
async def test_rollback_reverts_one_minor_version_at_a_time_and_keeps_longhorn() -> None:
    cluster, crash = new_cluster(), CrashAtEachEffect()
    add_release(cluster, "longhorn", "1.8.2")
    cilium = add_release(cluster, "cilium", "1.18.3")
    cilium.chart_crds = {"41.17.9": ("a.cilium.io",), "41.18.3": ("a.cilium.io", "b.cilium.io")}
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    assert ("CRD updates", "1 for cilium 1.17.9, 1 for cilium 1.18.3") in overview.key_facts(
        upgrade
    )
    assert any("cannot be downgraded" in f.message for f in upgrade.findings)
    for process in count():
        with suppress(Crash):
            await run_plan(cluster, upgrade, hook=crash, holder=f"process-{process}")
            break
    session = cluster.session("back")
    back = await planned_rollback(session)
    assert any(f.code == "PAWL-B010" and "longhorn" in f.subject for f in back.findings)
    assert (await run_plan(cluster, back, holder="back", run="run-back")).outcome == "done"
    assert installed(cluster) == ["1.17.9", "1.18.3", "1.8.2", "1.17.9", "1.16.5"]
    assert cilium.crds == {"a.cilium.io", "b.cilium.io"}
    summary = markdown.render(
        report.build(back, cluster.journal.events("run-back"), None), summary=True
    )
    for text in (overview.text(back), summary.replace("\\", "")):
        assert "longhorn: stays at 1.8.2" in text


@virtual
async def test_gitops_release_pauses_until_its_chart_is_committed() -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium", owner="Flux")
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    result = await run_plan(cluster, upgrade, wait=False)
    assert result.outcome == "paused"
    assert "Commit chart version 41.17.9" in result.why
    cilium.images = at_release(cilium.images, "1.17.9")
    resume(cluster)
    assert ((await run_plan(cluster, upgrade)).outcome, installed(cluster)) == ("done", [])


@virtual
async def test_upgrade_and_rollback_announce_the_outage_of_a_workload_that_is_recreated() -> None:
    cluster, controller = new_cluster(), "system/Deployment/controller"
    for name in ("controller", "unchanged"):
        cluster.world.pods.deployments.append(Deployment("system", name, 1, surges=False))
    cluster.world.pods.settle()
    add_release(cluster, "cilium", "1.17.9", workloads=(controller,))
    add_release(cluster, "cert-manager", "1.14.7", workloads=("system/Deployment/unchanged",))
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    assert (await run_plan(cluster, upgrade)).outcome == "done"
    for each in (upgrade, await planned_rollback(cluster.session("back"))):
        assert [(d.workload, d.add_on) for d in each.downtime] == [
            (controller, "system/Release/cilium")
        ]
        line = dict(overview.key_facts(each))["App downtime"]
        assert line.startswith(controller)
        assert line.endswith("per version change")


@virtual
async def test_newly_published_chart_does_not_invalidate_a_plan() -> None:
    cluster = new_cluster()
    helm = add_release(cluster, "cilium").helm
    stored = await plan(cluster.session(), ADD_ONS_ONLY)
    assert helm
    assert helm.charts
    helm.charts["1.17.10"] = "41.17.10"
    again, _ = await plan_with_state(cluster.session(), ADD_ONS_ONLY, as_of=stored)
    assert again.steps == stored.steps


def test_dry_run_simulates_a_helm_upgrade() -> None:
    async def scenario() -> Any:
        add_release(cluster := new_cluster(), "cilium", owner="Argo CD")
        add_release(cluster, "longhorn", "1.8.2").chart_crds = {"41.8.2": ("a.longhorn.io",)}
        return await plan(cluster.session(), ADD_ONS_ONLY), cluster.state(), cluster.config

    result, changes, _ = dry_run.simulate_run(*run_virtual(scenario()))
    assert result.outcome == "done", result.why
    assert "system/Release/cilium 1.17.9" in [change.target for change in changes]


@pytest.mark.parametrize(("is_own", "outcome"), [(True, "done"), (False, "failed")])
@virtual
async def test_only_pawls_own_killed_helm_upgrade_is_repeated(is_own: bool, outcome: str) -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium")
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    if is_own:
        with pytest.raises(Crash):
            await run_plan(cluster, upgrade, hook=KillAt("", "install-add-on"))
    assert cilium.helm
    cilium.images = at_release(cilium.images, "1.17.9")
    cilium.helm = replace(cilium.helm, version="1.16.5", status="pending-upgrade")
    result = await run_plan(cluster, upgrade, holder="next")
    assert (result.outcome, cilium.helm.is_pending) == (outcome, not is_own), result.why


@virtual
async def test_plan_rejects_a_chart_that_requires_a_later_kubernetes_version() -> None:
    cluster = new_cluster()
    required = add_release(cluster, "cilium").kube_versions
    required["41.17.9"] = ">=1.31.0-0"
    await plan(cluster.session(), ADD_ONS_ONLY)
    required["41.17.9"] = ">=1.32.0-0"
    with pytest.raises(Refused, match=r"PAWL-A005 .* on Kubernetes 1\.31"):
        await plan(cluster.session(), ADD_ONS_ONLY)


@virtual
async def test_chart_is_installed_while_its_kube_version_allows_it() -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium", available="1.18.3 1.19.4")

    async def next_hop() -> str:
        steps = (await plan_to_1_34(cluster)).steps
        start = [s.action.kind for s in steps].index("install-add-on")
        return next(s.id for s in steps[start:] if s.action.kind == "upgrade-api-server")

    assert "/1.34.0/" in await next_hop()
    cilium.kube_versions["41.19.4"] = "<1.33.0-0"
    assert "/1.33.0/" in await next_hop()


@virtual
async def test_plan_rejects_a_chart_that_fails_in_a_later_hop() -> None:
    cluster = new_cluster()
    add_release(cluster, "cilium", available="1.18.3 1.19.4").unknown.add("1.19.4")
    goal = Goal(kubernetes="1.34.0", etcd="keep", releases={"1.32": "1.32.0", "1.33": "1.33.2"})
    with pytest.raises(
        Refused, match=r"A014 .* 41\.19\.4 on Kubernetes 1\.33\.2: the chart rejects"
    ):
        await plan(cluster.session(), goal, without=["inventory"])


@virtual
async def test_irreversible_add_on_needs_an_approval_after_the_reversible_ones() -> None:
    own = replace(CILIUM, workload="storage/DaemonSet/longhorn", version="1.8.2")
    cluster = with_add_ons(new_cluster(), own)
    cluster.world.add_ons[own.workload].images = (("main", "longhornio/longhorn-manager:v1.7.3"),)
    add_release(cluster, "cilium")
    policy = replace(cluster.config.policy, approvals=("control-plane-finalize",))
    cluster.config = replace(cluster.config, policy=policy)
    result = await run_plan(cluster, await plan(cluster.session(), ADD_ONS_ONLY), wait=False)
    assert "Point of no return needs the approval add-on-longhorn-1.8.2" in result.why
    assert installed(cluster) == ["1.17.9"]


@pytest.mark.parametrize(
    ("workloads", "upgraded"),
    [
        (("system/Deployment/manager",), "1.17.9 1.15.5 1.16.5 1.17.4"),
        ((), "1.15.5 1.16.5 1.17.4 1.17.9"),  # The next release may need its CRDs.
    ],
)
@virtual
async def test_new_storage_version_of_a_crd_is_a_point_of_no_return(
    workloads: tuple[str, ...], upgraded: str
) -> None:
    cluster = new_cluster()
    manager = add_release(cluster, "cert-manager", "1.17.4", workloads=workloads)
    manager.new_stored_versions = {"41.16.5": {"orders.example.com": ("v2",)}}
    add_release(cluster, "cilium")
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    assert any("orders.example.com (v2)" in f.message for f in upgrade.findings)
    ids = [step.id for step in upgrade.steps]
    (point,) = [index for index, name in enumerate(ids) if name.endswith("point-of-no-return")]
    assert ids[point + 1] == "add-ons/cert-manager-1.16.5/install"
    assert (await run_plan(cluster, upgrade)).outcome == "done"
    assert installed(cluster) == upgraded.split()

    back = await planned_rollback(cluster.session("back"))
    assert "cert-manager: stays at 1.16.5" in overview.text(back)
    assert (await run_plan(cluster, back, holder="back", run="run-back")).outcome == "done"
    assert installed(cluster)[4:] == ["1.16.5", "1.16.5"]  # one step for each add-on


@pytest.mark.parametrize("status", ["failed", "pending-upgrade"])
@virtual
async def test_rollback_reverts_an_unfinished_helm_upgrade(status: str) -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium")
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    with pytest.raises(Crash):
        await run_plan(cluster, upgrade, hook=KillAt("", "install-add-on"))
    assert cilium.helm
    cilium.images = at_release(cilium.images, "1.17.9")
    cilium.helm = replace(cilium.helm, version="1.16.5", status=status)
    back = await planned_rollback(cluster.session("back"))
    result = await run_plan(cluster, back, holder="back", run="run-back")
    assert result.outcome == "done", result.why
    assert (installed(cluster)[-1], cilium.helm.status) == ("1.16.5", "deployed")


@pytest.mark.parametrize(
    ("chart", "available", "expected"),
    [
        ("unknown", "1.1.0 1.2.0 1.2.5 1.4.1 2.0.0 2.1.0", "1.2.5 1.4.1 2.0.0 2.1.0"),
        ("tigera-operator", "3.28.0 3.29.7 3.30.7 3.31.7", "3.29.7 3.31.7"),
    ],
)
@virtual
async def test_release_skips_a_minor_version_only_if_its_vendor_allows_it(
    chart: str, available: str, expected: str
) -> None:
    add_release(cluster := new_cluster(), chart, expected.split()[-1], available)
    steps = (await plan(cluster.session(), ADD_ONS_ONLY)).steps
    assert [s.action.new for s in steps if isinstance(s.action, InstallAddOn)] == expected.split()


@virtual
async def test_command_skips_a_minor_version_only_with_a_max_step(tmp_path: Path) -> None:
    cluster = with_add_ons(new_cluster(), replace(CILIUM, version="1.19.0"))
    with pytest.raises(Refused, match=r"(?s)would skip 1\.18 .*waive PAWL-A012"):
        await plan(cluster.session(), ADD_ONS_ONLY)
    file = tmp_path / "addons.yaml"
    file.write_text("- {name: a, description: a, images: [cilium], upgrades: {max_step: 2}}")
    findings = replace(cluster.config.findings, addons=(str(file),))
    cluster.config = replace(cluster.config, findings=findings)
    result = await run_plan(cluster, await plan(cluster.session(), ADD_ONS_ONLY))
    assert (result.outcome, installed(cluster)) == ("done", ["1.19.0"]), result.why


@virtual
async def test_chart_is_rendered_for_the_apis_at_its_installation() -> None:
    add_release(cluster := new_cluster(), "cilium", available="1.18.3 1.19.4")
    session = cluster.session()
    state = await with_charts(session, cluster.state(), None)
    upgrades = list(schedules(state, Target(kubernetes="1.34.0"), cluster.config))
    previews, _ = await preview_charts(session, upgrades, Minor(1, 31), [], default_release_data())
    (chart,) = [preview.chart for preview in previews.values()]
    assert "flowcontrol.apiserver.k8s.io/v1beta3/FlowSchema" in chart.removed_apis  # in 1.32
    assert "networking.k8s.io/v1/ServiceCIDR" in chart.added_apis  # in 1.33
    assert "resource.k8s.io/v1/DeviceClass" not in chart.added_apis  # in 1.34


EDIT = RevertedEdit(subject="Deployment/agent", diff=("- spec.replicas: 5",), is_manual=True)


@virtual
async def test_manual_edit_that_helm_would_revert_stops_the_plan_and_the_step() -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium")
    cilium.chart_diffs = {"41.17.9": {EDIT.subject: EDIT.diff}}  # The edit looks like this change.
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    cilium.edits = (EDIT,)
    with pytest.raises(Refused, match=r"A018 .* overwrite Deployment/agent \(spec.replicas\)"):
        await plan(cluster.session(), ADD_ONS_ONLY)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, installed(cluster)) == ("failed", [])
    assert "edited after the plan" in result.why
    cilium.edits = (replace(EDIT, is_manual=False),)
    assert (await run_plan(cluster, upgrade)).outcome == "done"


@virtual
async def test_only_the_fields_that_the_plan_did_not_announce_are_reported() -> None:
    cluster, image = new_cluster(), ('- spec.image: "a"', '+ spec.image: "b"')
    cilium = add_release(cluster, "cilium")
    cilium.chart_diffs = {"41.17.9": {"DaemonSet/agent": image}}
    cilium.chart_crds = {"41.17.9": ("a.cilium.io",)}
    upgrade = await plan(cluster.session(), ADD_ONS_ONLY)
    assert dict(overview.key_facts(upgrade))["Changes"] == "3 objects"
    assert image[1] in render.text(upgrade)
    cilium.chart_diffs = {"41.17.9": {"DaemonSet/agent": (*image, "- spec.volumes: []")}}
    assert (await run_plan(cluster, upgrade, run="run")).outcome == "done"
    (change,) = unannounced_changes(cluster.journal.events("run"))
    assert (change.subject, change.diff) == ("DaemonSet/agent", ("- spec.volumes: []",))


@virtual
async def test_rollback_plan_renders_the_previous_chart() -> None:
    cluster = new_cluster()
    cilium = add_release(cluster, "cilium")
    assert (await run_plan(cluster, await plan(cluster.session(), ADD_ONS_ONLY))).outcome == "done"
    cilium.edits = (EDIT,)
    back = await planned_rollback(cluster.session("back"))
    assert {c.subject: c.diff for c in back.changes or ()}[EDIT.subject] == EDIT.diff
    assert "PAWL-A018" in {f.code for f in back.findings}
    cilium.unknown.add("1.16.5")
    with pytest.raises(Refused, match=r"(?s)rolled back to chart 41\.16\.5.*from pawl\.yaml"):
        await planned_rollback(cluster.session("back"))

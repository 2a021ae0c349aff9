"""By default, a plan prints only what needs a decision or an action."""

import functools
import re

import pytest
from msgspec.structs import replace

from pawl.cli.commands.plan import format_plan
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.findings import Code, Finding, Severity, Subject, Trait, finding
from pawl.core.model.plan import Plan, Target
from pawl.core.model.planned_change import PlannedChange
from pawl.output.wrapping import wrap
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.sim.harness import plan_with_drain_forecast

REDIS, LEGACY = "pawl-lab/StatefulSet/redis", "shop/Deployment/legacy"
FINDINGS = (
    finding(
        Code.KUBEADM_FLAG_DRIFT,
        "ConfigMap kube-system/kubeadm-config",
        "lacks these flags or has different values: kube-apiserver on cp-1, cp-2, cp-3 "
        "--audit-policy-file, --audit-log-path, --audit-log-maxsize, --audit-log-maxbackup, "
        "--encryption-provider-config. This upgrade keeps them, but new control plane nodes would "
        "not get them, and a manual `kubeadm upgrade` drops them.",
        "Run `kubectl -n kube-system edit configmap kubeadm-config`. Add the flags to each "
        "component's `extraArgs`, and the files that they use to `extraVolumes`.",
    ),
    Obstacle(
        code=Code.PDB_NEVER_ALLOWS,
        about=Subject("PodDisruptionBudget", "legacy", "shop"),
        workload=LEGACY,
        message=f"never allows an eviction of {LEGACY}: it requires 1 of 1 pods to be healthy.",
        remedy="",
        resolution="restart",
        severity=Severity.WARNING,
    ).without_details(),
    finding(
        Code.EVICTION_DOWNTIME,
        REDIS,
        "is down while its only Ready pod moves. Only a Deployment can start a replacement pod "
        "first. Predicted downtime: 17 s per drain.",
        "Notify its users, or run a second replica.",
    ),
    finding(Code.ETCD_DEFAULT_UPGRADE, "etcd", "is upgraded to 3.6.14."),
    finding(Code.ADVISORY_NOTE, "release note 130720-f49dbb", "exposes NodeInfos.", minor="1.34"),
    finding(Code.ADVISORY_NOTE, "release note 131845-f92f01", "renames labels.", minor="1.34"),
)
"""The findings of a real kubeadm cluster with edited manifests. The planner adds PAWL-K011."""


@functools.cache
def quarterly_plan() -> Plan:
    async def make() -> Plan:
        cluster = SimCluster(kubeadm=True, kubernetes="1.33.4", workers=2)
        return plan_with_drain_forecast(cluster, Target(kubernetes="1.34.3", etcd="3.6.14"))

    plan = run_virtual(make())
    (known,) = (f for f in plan.findings if f.code == Code.KNOWN_PROBLEM)
    return replace(
        plan,
        findings=(*FINDINGS, known),
        rolling_restarts=(LEGACY,),
        downtime=(AnnouncedDowntime(workload=REDIS, cause="eviction", seconds=17.0),),
    )


def with_finding(found: Finding) -> Plan:
    return replace(quarterly_plan(), findings=(found,))


def test_plan_of_an_edited_cluster_fits_40_lines_of_80_columns() -> None:
    text = format_plan(quarterly_plan(), "text")
    lines = "\n".join(wrap(line, 80) for line in text.splitlines()).splitlines()
    print(*lines, sep="\n")
    assert len([*lines, "Approve it with: pawl approve DIGEST"]) <= 40
    assert max(map(len, lines)) <= 80
    assert re.findall(r"PAWL-(\w+)", text) == ["H017", "W113", "K011"]
    assert re.fullmatch(
        r"Add --details to see \d+ steps and 4 findings that need no action.", lines[-1]
    )
    for kept in (f"{REDIS} (about 17 s)", f"restart of {LEGACY}", "only an online downgrade"):
        assert kept in text


def test_details_have_everything_that_the_default_omits() -> None:
    plan = quarterly_plan()
    short, full = format_plan(plan, "text"), format_plan(plan, "text", details=True)
    assert all(f.message in full for f in plan.findings)
    assert f"App downtime: {REDIS}" in full
    assert ("kubernetes#" in short, "kubernetes#" in full) == (False, True)


def test_temporary_changes_share_one_line() -> None:
    changes = tuple(PlannedChange(kind="always-allow", workload=name) for name in "abcde")
    text = format_plan(replace(quarterly_plan(), temporary_changes=changes), "text")
    assert text.count("AlwaysAllow") == 1
    assert "a, b, c and 2 more" in text


def test_only_info_is_left_out() -> None:
    for code in Code:
        found = finding(code, "subject", "message.")
        is_shown = code in format_plan(with_finding(found), "text")
        assert is_shown is (code.severity is not Severity.INFO)


def test_waived_blocker_is_shown() -> None:
    found = replace(finding(Code.UNMANAGED_POD, "pod a/b", "is lost."), waived="waived by ana")
    assert "waived by ana" in format_plan(with_finding(found), "text")


@pytest.mark.parametrize(
    "trait", [Trait.LOSES_DATA, Trait.LIMITS_ROLLBACK, Trait.UNREAD, Trait.LASTING]
)
def test_risk_is_never_info(trait: Trait) -> None:
    assert [code for code in Code.having(trait) if code.severity is Severity.INFO] == []


def test_no_warning_in_the_catalog_says_that_it_needs_no_action() -> None:
    needless = [code for code in Code if code.text.remedy.strip().startswith(("No action", "None"))]
    assert {code.severity for code in needless} == {Severity.INFO}

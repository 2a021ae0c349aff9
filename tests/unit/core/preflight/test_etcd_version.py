"""The etcd version that a plan ends with, compared with the target Kubernetes version."""

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import Finalization
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from pawl.core.preflight import checks
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual


def warnings(etcd: str, target: Target, *, kubeadm: bool = True) -> list[str]:
    async def check() -> list[str]:
        cluster = SimCluster(kubeadm=kubeadm, etcd_version=etcd, elections=None)
        facts = checks.Facts(state=cluster.state(), target=target, config=cluster.config)
        return [
            f.sentence() for f in checks.run(facts) if f.code == "PAWL-E025" and not f.is_blocking
        ]

    return run_virtual(check())


def test_outdated_etcd_gets_one_warning_with_every_reason() -> None:
    (warning,) = warnings("3.5.9", Target(kubernetes="1.37.0"))
    for part in (
        "runs 3.5.9",
        "3.5.24 or later",
        "installs etcd 3.7.0",
        "Known bug",
        "--etcd 3.7.",
    ):
        assert part in warning


def test_etcd_target_below_the_kubeadm_default_gets_a_warning() -> None:
    (warning,) = warnings("3.6.8", Target(kubernetes="1.37.0", etcd="3.6.14"))
    assert "runs 3.6.14" in warning


def test_external_etcd_is_compared_with_the_minimum_only() -> None:
    assert warnings("3.5.33", Target(kubernetes="1.37.0"), kubeadm=False) == []
    (warning,) = warnings("3.5.21", Target(kubernetes="1.37.0"), kubeadm=False)
    assert "--etcd 3.5." in warning


def test_current_etcd_gets_no_warning() -> None:
    assert warnings("3.6.14", Target(kubernetes="1.37.0", etcd="3.7.1")) == []


def test_plan_from_3_4_to_3_7_states_which_hop_has_no_online_downgrade() -> None:
    async def losses() -> list[str]:
        cluster = SimCluster(etcd_version="3.4.16", elections=None)
        steps = plan(cluster.state(), Target(etcd="3.7.1"), cluster.config).steps
        return [step.action.consequence for step in steps if isinstance(step.action, Finalization)]

    assert ["no online downgrade" in text for text in run_virtual(losses())] == [True, False, False]


def test_plan_warns_of_failed_writes_only_while_3_4_members_stop() -> None:
    async def sources() -> set[str]:
        cluster = SimCluster(etcd_version="3.4.16", elections=None)
        steps = plan(cluster.state(), Target(etcd="3.6.14"), cluster.config).steps
        return {step.action.source for step in steps if "can fail API requests" in step.disruption}

    assert run_virtual(sources()) == {"3.4.16"}


@pytest.mark.parametrize(
    "change",
    [{"pool": "none"}, {"only": ("nodes",)}, {"kubernetes": "1.39.0"}, {"etcd": "3.4.30"}],
    ids=str,
)
def test_every_refusal_of_the_planner_has_a_code(change: dict[str, object]) -> None:
    async def refuse() -> None:
        cluster = SimCluster(elections=None)
        with pytest.raises(Refused) as refused:
            plan(cluster.state(), replace(Target(kubernetes="1.37.0"), **change), cluster.config)
        codes = {reason.split()[0] for reason in refused.value.reasons}
        assert codes <= set(Code)
        assert any(code.startswith("PAWL-P") for code in codes)

    run_virtual(refuse())

"""A rollback to the previous minor version waits for its findings to be fixed or waived."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.rollback_selection import find_rollback
from pawl.check.adapters.rollback import check_objects
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.rollback.versions import Downgrade
from pawl.core.model.errors import ConfigError, Refused, Unreachable
from pawl.core.model.plan import Plan, Target
from pawl.core.model.waivers import Waiver
from pawl.core.planning import overview, render
from pawl.core.planning.rollback.target import RollbackRequest
from pawl.core.release_data.store import default_release_data
from pawl.simulator.cluster import SimCluster
from pawl.simulator.compat_sources import FixedObjects
from support.sim.harness import RUN, build_plan, run_plan, virtual
from support.sim.rollback import FAST_POLICY

WAIVER = Waiver(
    code="PAWL-B002", subject="DeviceClass gpu*", owner="ada", expires="2999-01-01", reason="unused"
)


def device_class(name: str) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"team": "ml"}}
    return {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "metadata": metadata}


@virtual
async def test_findings_block_the_plan_and_later_ones_stop_the_run(tmp_path: Path) -> None:
    cluster = SimCluster(
        policy=FAST_POLICY, elections=None, kubernetes="1.33.0", workloads=False,
        etcd=1, control_planes=1, workers=2,
    )  # fmt: skip
    file, config = tmp_path / "waivers.yaml", cluster.config
    cluster.config = replace(config, findings=replace(config.findings, waivers=str(file)))
    await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.34.0")))

    async def rollback_plan() -> Plan:
        plan = (await find_rollback(cluster.session(), RollbackRequest(run=RUN))).plan
        assert plan is not None
        return plan

    clean = await rollback_plan()
    assert [f.code for f in clean.findings] == ["PAWL-C029"]
    assert [check.name for check in clean.skipped_checks] == ["rehearsal of the rollback"]
    assert render.rollback_readiness(clean) == "0 findings, but some checks did not run"
    assert "Readiness check  passed" in overview.text(replace(clean, skipped_checks=()))

    def fail() -> None:
        raise Unreachable("timeout")

    session: Any = cluster.session()
    session.sandbox_blocker = fail
    with pytest.raises(Refused, match=r"B006 rehearsal result: .*timeout"):
        await find_rollback(session, RollbackRequest(run=RUN))

    cluster.world.manifests += [device_class(f"gpu{number}") for number in range(6)]
    with pytest.raises(Refused, match=r"B002 DeviceClass gpu5: .* Owner: ml\..*pawl check waive"):
        await rollback_plan()
    waivers.add(file, WAIVER, "2000-01-01")
    plan = await rollback_plan()
    assert plan.waivers == (WAIVER,)
    assert render.rollback_readiness(replace(plan, skipped_checks=())) == "6 findings"

    cluster.world.manifests.append(device_class("late"))
    result = await run_plan(cluster, plan, run="back")
    assert "DeviceClass late" in result.why
    assert "gpu" not in result.why
    assert {a.emulation_version for a in cluster.state().api_servers} == {"1.34"}
    cluster.world.manifests.pop()
    assert (await run_plan(cluster, plan, run="back")).outcome == "done"


def test_data_loss_cannot_be_waived(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be waived"):
        waivers.add(tmp_path / "waivers.yaml", replace(WAIVER, code="PAWL-B001"), "2000-01-01")


@virtual
async def test_unreadable_resource_blocks_the_rollback() -> None:
    class Unavailable(FixedObjects):
        def objects(self, versions: Any) -> Any:
            if versions[0].kind == "Pod":
                raise Unreachable("timeout")
            return super().objects(versions)

    check = ObjectCheck(Downgrade(default_release_data(), "1.34", "1.33"))
    (found,) = await check_objects(Unavailable(), check)
    assert (found.code, found.subject, found.is_blocking) == ("PAWL-B006", "resource pods", True)

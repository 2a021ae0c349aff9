"""An upgrade notices a reboot that becomes pending on the control plane after planning."""

import pytest

from pawl.cli import exit_codes
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import NEW, Drill
from support.sim.harness import virtual

UPGRADE = "upgrade --to 1.34.3 --etcd keep --yes"


def with_late_reboot() -> Drill:
    """Return a cluster whose host cp-3 runs kured, and needs a reboot once cp-1 restarts."""
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)
    drill.settings["policy"]["soak"] = {"etcd": 1, "control_plane": 1, "node": 1}
    world = drill.world
    world.pods.deployments.append(Deployment("a", "kured", 1, kind="DaemonSet", node_name="cp-3"))
    host = world.hosts["cp-3"]
    world.on("after", "stop", "cp-1/kube-apiserver", lambda _: setattr(host, "awaits_reboot", True))
    return drill


@pytest.mark.parametrize("is_waived", [False, True])
@virtual
async def test_run_pauses_until_the_reboot_is_done_or_waived(is_waived: bool) -> None:
    drill = with_late_reboot()
    await drill.wait(60)
    assert await drill.pawl(UPGRADE) == exit_codes.BY_RESULT["paused"], drill.out
    assert "PAWL-H015 host cp-3" in " ".join(drill.out.split())
    state = drill.cluster.state()
    assert [server.version for server in state.api_servers] == ["1.34.3", NEW, NEW]
    assert all(state.is_serving(server.host) for server in state.api_servers)
    if is_waived:
        await drill.pawl("check waive PAWL-H015 'host cp-3' --reason locked")
    else:
        drill.world.hosts["cp-3"].awaits_reboot = False
    assert await drill.pawl("run") == 0, drill.out

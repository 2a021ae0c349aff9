"""An operator who repairs a simulated cluster only by following pawl's printed advice."""

import re
from collections.abc import Callable
from typing import Any

from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import NEW, OLD, Drill

ROLL_BACK = f"rollback --to {OLD} --yes"
MAX_COMMANDS = 8
_RESULT = re.compile(r"^(?:pawl:|Versions after|.{0,12}\b(?:failed|paused):)", re.MULTILINE)
_COMMAND = re.compile(
    r"`pawl ([^`]+)`|^(?: +|continue with: )pawl (?!reverted |did not |has )(.+)$", re.MULTILINE
)


async def small_drill(kubernetes: str = NEW, **shape: Any) -> Drill:
    """Return a cluster with short soaks and one replicated application, `web`."""
    drill = Drill(**({"kubernetes": kubernetes, "workers": 2, "workloads": False} | shape))
    drill.settings["policy"]["soak"] = {"etcd": 40, "control_plane": 2, "node": 1}
    if "etcd" in drill.world.groups:
        drill.settings["etcd"]["endpoints"] = [m.client_url for m in drill.cluster.state().members]
    drill.deploy(Deployment("shop", "web", 2, service=True))
    await drill.wait(600)
    return drill


def first_advice(output: str) -> str:
    """Return the first command after a preview, or in the message with which pawl has stopped."""
    results = list(_RESULT.finditer(output))
    found = _COMMAND.search(output, results[-1].start() if results else 0)
    assert found, "pawl printed no command"
    return found[1] or found[2]


async def follow_advice(drill: Drill, line: str, is_healthy: Callable[[], bool]) -> None:
    """Run a command, and then each first advice, until the cluster is healthy.

    Fails if a command repeats without a change in between, or if a safety invariant breaks.
    """
    tried: set[tuple[str, int]] = set()
    previous, acceptances = "", set[str]()
    for _ in range(MAX_COMMANDS):
        attempt = line, len(drill.world.changes) + len(acceptances)
        assert attempt not in tried, f"the advice repeats without progress: {drill.log}"
        tried.add(attempt)
        code = await drill.pawl(line.replace("--reason REASON", "--reason tested"))
        if is_healthy():
            # The old API server of a repair comes before the nodes, as its plan announces.
            assert [v for v in drill.world.violations if "newer than the oldest" not in v] == []
            return
        if line.startswith(("check waive", "approve", "runs abort")):
            assert code == 0, f"the advice was refused: {drill.log}"
            acceptances.add(line)
            line = "run" if line.startswith("approve") and "--reason" not in line else previous
        else:
            for names in re.findall(r"`kubectl delete node ([^`]+)`", drill.out)[-1:]:
                for name in names.split():
                    del drill.world.nodes[name]
                    drill.world.changed("delete-node", name)
            # If the new version has recovered, pawl offers both directions.
            previous, line = line, first_advice(drill.out.rpartition("To roll back regardless")[2])
            if line == "run" and "failurePolicy to Ignore" in drill.out:
                drill.world.pods.webhooks = ()
    raise AssertionError(f"the cluster is still unhealthy: {drill.log}")


def runs_everywhere(drill: Drill, version: str = OLD) -> bool:
    """Return whether etcd is up, and every Kubernetes component runs this version."""
    names = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet")
    found = {each for name in names for each in drill.versions(name)}
    return found == {version} and "down" not in drill.versions("etcd")

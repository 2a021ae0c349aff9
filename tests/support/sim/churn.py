"""Ordinary changes that application teams and autoscalers make while a simulated upgrade runs."""

import random
from math import inf

from msgspec.structs import replace

from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION
from pawl.core.model.settings.policy import PolicyConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimPod, SimService
from pawl.simulator.kubernetes.pods import DaemonSet, Deployment
from pawl.simulator.world import World
from support.sim.clusters import FAST_POLICY, prepare_node_replacement, prepare_node_upgrade
from support.sim.harness import FULL_UPGRADE, plan_with_drain_forecast, run_plan

CHANGES = ("scale", "park", "roll", "create", "delete", "job", "flap", "kill")


class Churn:
    """Creates applications, one of them broken, and changes a random one every few seconds."""

    def __init__(self, world: World, seed: int) -> None:
        self._world, self._random = world, random.Random(seed)
        self._apps: list[Deployment] = []
        self.changes = 0
        for _ in range(4):
            self._create()
        world.pods.daemons.append(DaemonSet("kube-system", "logs", starts=10.0))
        world.settle()
        for pod in world.pods.pods.values():
            pod.ready_at = 0.0
        world.pods.deployments.append(Deployment("team", "broken", replicas=2, starts=inf))
        world.services.append(SimService("broken", "team/Deployment/broken"))
        world.api_services["v1.abandoned.example.com"] = "ServiceNotFound"
        world.settle()
        world.later(5.0, self._change)

    def _create(self) -> None:
        name, pick = f"app{next(self._world.pods.numbers)}", self._random.choice
        app = Deployment("team", name, pick((1, 2, 4)), starts=pick((2.0, 5.0, 20.0, 90.0)))
        app.surges = pick((True, True, False))
        app.service = True
        if (
            not app.surges
        ):  # With one replica, it cannot move without downtime, which needs consent.
            app.annotations[MOVE_ANNOTATION] = "evict"
        self._apps.append(app)
        self._world.pods.deployments.append(app)
        self._world.services.append(SimService(name, f"team/Deployment/{name}"))

    def _change(self) -> None:
        world, pods, chance = self._world, self._world.pods, self._random
        app = chance.choice(self._apps)
        own = pods.pods_of(app)
        match chance.choice(CHANGES):
            case "scale":
                app.replicas = chance.randint(1, 5)
            case "park":
                app.replicas = 0
            case "roll":
                app.revision += 1
                for pod in () if app.surges else own:
                    pods.end(pod.uid)
            case "create" if len(self._apps) < 6:
                self._create()
            case "delete" if len(self._apps) > 2:  # Its Service is left behind.
                self._apps.remove(app)
                pods.deployments.remove(app)
                for pod in own:
                    pods.end(pod.uid)
            case "job":
                self._run_job()
            case "flap" if own:
                own[0].ready_at = max(own[0].ready_at, world.now + chance.uniform(2, 20))
            case "kill" if own:
                pods.end(own[0].uid)
        self.changes += 1
        world.later(chance.uniform(2, 20), self._change)

    def _run_job(self) -> None:
        world, pods = self._world, self._world.pods
        name = f"job{next(pods.numbers)}"
        for node in [n.name for n in pods.nodes.values() if pods.is_schedulable(n)][:1]:
            pods.pods[name] = SimPod("team", name, name, node, f"Job/{name}", world.now)
            world.later(self._random.uniform(5, 40), lambda: pods.end(name))


async def assert_churn_causes_no_pause(seed: int) -> None:
    """Run a full upgrade, a node upgrade or a node replacement with the default timeouts."""
    cluster = SimCluster(policy=replace(PolicyConfig(), approvals=(), soak=FAST_POLICY.soak))
    prepare = (lambda _: FULL_UPGRADE, prepare_node_upgrade, prepare_node_replacement)[seed % 3]
    churn = Churn(cluster.world, seed)
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, prepare(cluster)))
    assert result.outcome == "done", result.why
    assert churn.changes > 2

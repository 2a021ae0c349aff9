"""Derives the scenario and the faults of a campaign from its seed."""

from dataclasses import dataclass
from random import Random

HOSTS = ("cp-1", "cp-2", "cp-3")
EARLY_ROLLBACK, LATE_ROLLBACK = "rollback before finalization", "rollback after completion"
UPGRADE, ETCD_ONLY = "upgrade", "etcd rollback and upgrade"
SCENARIOS = (*(EARLY_ROLLBACK, UPGRADE, LATE_ROLLBACK) * 2, ETCD_ONLY, UPGRADE)
"""The scenarios of seeds 1 to 8. Later seeds repeat them."""
STEPS = {EARLY_ROLLBACK: 6, UPGRADE: 6, LATE_ROLLBACK: 9, ETCD_ONLY: 7}
"""The number of steps in each scenario that restart an API server or an etcd member."""
KINDS = (
    "full partition",
    "partial partition",
    "one-way partition",
    "power loss",
    "full disk",
    "frozen process",
    "killed pawl",
    "disconnected pawl",
)
PROCESSES = ("etcd", "kube-apiserver", "kubelet", "containerd")


@dataclass(frozen=True)
class Fault:
    """One scheduled fault.

    Attributes:
        step: The index of its step, among those that restart a control plane component.
        effects: The number of changes that this step begins before the fault does.
        hosts: The affected host, and then the other two.
        process: The process to freeze.
    """

    kind: str
    step: int
    effects: int
    seconds: int
    hosts: tuple[str, ...]
    process: str

    def __str__(self) -> str:
        target = {
            "partial partition": f" between {self.hosts[0]} and {self.hosts[1]}",
            "frozen process": f" {self.process} on {self.hosts[0]}",
        }.get(self.kind, "" if self.kind.endswith("pawl") else f" of {self.hosts[0]}")
        return f"step {self.step}, change {self.effects}: {self.kind}{target} for {self.seconds} s"


def schedule(seed: int) -> tuple[str, list[Fault]]:
    """Return a scenario, and one fault of each kind in the order of injection.

    Faults never overlap, so the cluster survives each of them unless pawl stops a component.
    The last step is left free, because a fault can delay those after it.
    """
    random = Random(seed)
    scenario = SCENARIOS[(seed - 1) % len(SCENARIOS)]
    return scenario, [
        Fault(
            kind=kind,
            step=index * (STEPS[scenario] - 1) // len(KINDS),
            effects=random.randint(0, 6),
            seconds=random.randint(10, 40),
            hosts=tuple(random.sample(HOSTS, len(HOSTS))),
            process=random.choice(PROCESSES),
        )
        for index, kind in enumerate(random.sample(KINDS, len(KINDS)))
    ]

"""Which DaemonSets a node lacks, and whose fault that is."""

from __future__ import annotations

from pawl.core.drain.inventory.daemonset_gaps import DaemonSetGap, daemonset_gaps
from pawl.core.drain.inventory.facts import Controller, Node, Pod, PodShape, Toleration, Workloads
from pawl.core.model.facts.cluster import Taint

FRESH = Taint(key="cni.example/not-ready", value="", effect="NoExecute")
NEW = Node(name="new", labels={"gpu": "no"}, taints=(FRESH,))
OLD = (Node(name="a"), Node(name="b"), Node(name="lost", ready=False))


def daemon(name: str, **fields: object) -> Controller:
    everywhere = (Toleration(operator="Exists"),)
    shape = PodShape(tolerations=everywhere, **fields)  # type: ignore[arg-type]
    return Controller(kind="DaemonSet", namespace="ns", name=name, shape=shape)


def pod(c: Controller, node: str, *, ready: bool = True, **fields: object) -> Pod:
    name = f"{c.name}-{node}"
    return Pod(namespace="ns", name=name, node=node, owner=c.key, ready=ready, **fields)  # type: ignore[arg-type]


def facts(*daemons: Controller, pods: list[Pod]) -> Workloads:
    return Workloads(nodes=(NEW, *OLD), controllers=daemons, pods=tuple(pods))


def test_only_what_belongs_on_the_node_is_missed() -> None:
    cni, gpu = daemon("cni"), daemon("gpu", node_selector=(("gpu", "yes"),))
    later = Controller(kind="DaemonSet", namespace="ns", name="later")  # its taint keeps it out yet
    web = Controller(kind="Deployment", namespace="ns", name="web")
    (lack,) = daemonset_gaps(facts(cni, gpu, later, web, pods=[]), "new")
    assert lack == DaemonSetGap(daemon="ns/cni", node="new")
    assert str(lack) == (
        "DaemonSet ns/cni: it has no pod on new yet; 0 of 0 pods on other nodes are Ready"
    )
    assert (lack.fails_everywhere, lack.fails_only_here) == (False, False)
    assert daemonset_gaps(facts(cni, pods=[pod(cni, "new")]), "new") == ()
    assert daemonset_gaps(facts(cni, pods=[]), "gone") == ()


def test_how_it_does_elsewhere_is_counted_on_ready_nodes_that_are_not_new_too() -> None:
    cni = daemon("cni")
    here = pod(cni, "new", ready=False, waiting="CrashLoopBackOff")
    beside = pod(cni, "b", ready=False)
    away = pod(cni, "lost", ready=False)
    (lack,) = daemonset_gaps(facts(cni, pods=[here, pod(cni, "a"), beside, away]), "new")
    assert (lack.ready, lack.others) == (1, 2)
    assert (
        "pod ns/cni-new on new is not Ready (CrashLoopBackOff); 1 of 2 pods on other nodes"
        in str(lack)
    )
    (lack,) = daemonset_gaps(
        facts(cni, pods=[here, pod(cni, "a"), beside]), "new", ignored_nodes=("b",)
    )
    assert lack.fails_only_here
    (lack,) = daemonset_gaps(facts(cni, pods=[here, beside]), "new")
    assert lack.fails_everywhere
    ending = pod(cni, "new", terminating=True)
    assert daemonset_gaps(facts(cni, pods=[ending, pod(cni, "a")]), "new")[0].fails_only_here

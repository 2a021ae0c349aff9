"""Which DaemonSet pods a node is missing, and whether the node or the DaemonSet is at fault."""

from pawl.core.drain.inventory.daemonset_gaps import DaemonSetGap, daemonset_gaps
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.kube.facts import Controller, Node, Pod, PodShape, Toleration, Workloads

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


def test_only_daemonsets_that_target_the_node_are_expected() -> None:
    cni, gpu = daemon("cni"), daemon("gpu", node_selector=(("gpu", "yes"),))
    # excluded by the node's taint for now
    later = Controller(kind="DaemonSet", namespace="ns", name="later")
    web = Controller(kind="Deployment", namespace="ns", name="web")
    (gap,) = daemonset_gaps(facts(cni, gpu, later, web, pods=[]), "new")
    assert gap == DaemonSetGap(daemon="ns/cni", node="new")
    assert str(gap) == (
        "DaemonSet ns/cni: it has no pod on new yet; 0 of 0 pods on other nodes are Ready"
    )
    assert (gap.fails_everywhere, gap.fails_only_here) == (False, False)
    assert daemonset_gaps(facts(cni, pods=[pod(cni, "new")]), "new") == ()
    assert daemonset_gaps(facts(cni, pods=[]), "gone") == ()


def test_comparison_counts_only_ready_existing_nodes() -> None:
    cni = daemon("cni")
    here = pod(cni, "new", ready=False, waiting="CrashLoopBackOff")
    other_pod = pod(cni, "b", ready=False)
    on_lost_node = pod(cni, "lost", ready=False)
    (gap,) = daemonset_gaps(facts(cni, pods=[here, pod(cni, "a"), other_pod, on_lost_node]), "new")
    assert (gap.ready, gap.others) == (1, 2)
    assert (
        "pod ns/cni-new on new is not Ready (CrashLoopBackOff); 1 of 2 pods on other nodes"
        in str(gap)
    )
    (gap,) = daemonset_gaps(
        facts(cni, pods=[here, pod(cni, "a"), other_pod]), "new", ignored_nodes=("b",)
    )
    assert gap.fails_only_here
    (gap,) = daemonset_gaps(facts(cni, pods=[here, other_pod]), "new")
    assert gap.fails_everywhere
    ending = pod(cni, "new", terminating=True)
    assert daemonset_gaps(facts(cni, pods=[ending, pod(cni, "a")]), "new")[0].fails_only_here

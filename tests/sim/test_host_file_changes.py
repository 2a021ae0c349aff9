"""A plan announces the files that its steps change on the hosts."""

from msgspec.structs import replace

from pawl.core.model.facts import edits, kubeadm_flags
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import plan_with_checksums, virtual


def lines_of(plan: Plan, subject: str) -> list[str]:
    return [line for c in plan.changes or () if c.subject == subject for line in c.diff]


@virtual
async def test_plan_announces_the_flags_of_a_unit() -> None:
    cluster = SimCluster(elections=None, kubernetes="1.34.0")
    state = edits.installed(cluster.state(), "cp-1", "kube-apiserver", flags_file="/etc/api.env")
    plan = plan_with_checksums(state, Target(kubernetes="1.35.0"), cluster.config)
    flag = "--emulated-version=1.34"
    assert lines_of(plan, "cp-1:/etc/api.env") == [f"+ {flag}", f"- {flag}"]


@virtual
async def test_plan_announces_each_migration_of_kubeadm_once() -> None:
    cluster = SimCluster(elections=None, kubernetes="1.33.0", kubeadm=True)
    flags = ("--container-runtime-endpoint=unix:///a.sock", "--pod-infra-container-image=pause")
    state = edits.installed(cluster.state(), "cp-1", "kubelet", flags=flags)
    urls = {"kubelet": "https://api.example.com:6443"}
    hosts = [replace(h, api_server_urls=h.api_server_urls | urls) for h in state.hosts]
    plan = plan_with_checksums(
        replace(state, hosts=tuple(hosts)),
        Target(kubernetes="1.35.0"),
        cluster.config,
        releases={"1.34": "1.34.0"},
    )
    assert lines_of(plan, f"cp-1:{kubeadm_flags.FILE}") == [f"- {flag}" for flag in flags]
    assert len(lines_of(plan, f"cp-1:{kubeadm_flags.INSTANCE_CONFIG}")) == 1
    (annotation,) = lines_of(plan, "Node/cp-1")
    assert annotation.startswith(f"- metadata.annotations.{kubeadm_flags.SOCKET_ANNOTATION}")
    kubeconfigs = [c.subject for c in plan.changes or () if c.subject.endswith("kubelet.conf")]
    assert sorted(kubeconfigs) == [f"cp-{n}:{kubeadm_flags.KUBECONFIG}" for n in (1, 2, 3)]

"""After a run, kubeadm-config and the package sources describe the cluster's versions."""

import pytest

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.actions import SetEtcdTag
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Refused
from pawl.core.model.facts import certificates
from pawl.core.model.facts.cluster import Certificate, ClusterState, Host, KubeadmState
from pawl.core.model.plan import Target
from pawl.core.model.version import Version
from pawl.core.planning import render
from pawl.core.rules.etcd_tag import tag_change
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.recovery import ROLL_BACK, small_drill
from support.sim.rollback import roll_back

APT = "/etc/apt/sources.list.d/kubernetes.list"


def cluster(kubernetes: str, etcd: str, tag: str = "", *, recorded: bool = False) -> SimCluster:
    sim = SimCluster(
        kubeadm=True, kubernetes=kubernetes, etcd_version=etcd, workers=2, elections=None
    )
    sim.world.kubeadm_settings = KubeadmState(etcd_tag=tag, is_etcd_tag_recorded=recorded)
    return sim


@pytest.mark.parametrize(
    ("etcd", "tag", "recorded", "target", "default", "expected"),
    [
        ("3.6.5", "", False, Target(kubernetes="1.35.6", etcd="3.6.11"), "", ("3.6.11-0", True)),
        ("3.6.5", "", False, Target(etcd="3.6.11"), "", ("3.6.11-0", True)),
        ("3.6.5", "", False, Target(kubernetes="1.34.9"), "", None),
        ("3.6.5", "", False, Target(kubernetes="1.34.9"), "3.6.5", None),
        ("3.6.11", "", False, Target(kubernetes="1.34.9"), "3.6.5", ("3.6.11-0", True)),
        ("3.7.0", "", False, Target(kubernetes="1.34.9"), "", ("3.7.0-0", True)),
        ("3.6.11", "3.6.11-0", True, Target(kubernetes="1.35.6"), "", None),
        ("3.6.11", "3.6.11-0", True, Target(kubernetes="1.35.6"), "3.6.11", ("", False)),
        ("3.6.11", "3.6.11-0", True, Target(kubernetes="1.37.0", etcd="3.7.0"), "", ("", False)),
        ("3.6.5", "v3.6.5", False, Target(etcd="3.6.14"), "", ("v3.6.14", False)),
        ("3.6.14", "3.6.5-0", False, Target(kubernetes="1.34.9"), "", ("3.6.14-0", False)),
        ("3.6.5", "3.6.14-0", False, Target(kubernetes="1.34.9"), "", None),
        ("3.6.5", "custom", False, Target(etcd="3.6.14"), "", None),
        ("3.7.0", "", False, Target(kubernetes="1.34.9", only=("nodes",)), "", None),
    ],
)
@virtual
async def test_tag_is_set_only_if_kubeadm_would_install_another_etcd(
    etcd: str,
    tag: str,
    recorded: bool,
    target: Target,
    default: str,
    expected: tuple[str, bool] | None,
) -> None:
    state = cluster("1.34.3", etcd, tag, recorded=recorded).state()
    change = tag_change(state, target, Version.parse(default) if default else None)
    assert change == (expected and SetEtcdTag(image_tag=expected[0], is_recorded=expected[1]))


@pytest.mark.parametrize(("days", "is_renewed"), [(364, True), (3000, False)])
@virtual
async def test_renewal_finds_the_certificates_and_never_shortens_them(
    days: int, is_renewed: bool
) -> None:
    sim, path = cluster("1.36.0", "3.6.8"), "/etc/kubernetes/ssl/apiserver.crt"
    sim.world.kubeadm_settings = KubeadmState(certificates="/etc/kubernetes/ssl")
    sim.world.hosts["cp-1"].certificates = {path: sim.world.now + days * 86_400.0}
    upgrade = build_plan(sim, Target(kubernetes="1.36.2"))
    renewed = [c.subject for c in upgrade.changes or () if c.subject.endswith(".crt")]
    assert renewed == [f"cp-1:{path}"] * is_renewed
    expiry = iso_date(sim.world.now + max(days, 365) * 86_400.0)
    assert f"the first one expires on {expiry} ({path} on cp-1)" in render.text(upgrade)


@pytest.mark.parametrize(
    ("configured", "used"),
    [("/srv/pki/", "/srv/pki"), ("", "/etc/kubernetes/pki"), ("/unused", "/etc/kubernetes/pki")],
)
@virtual
async def test_certificates_are_renewed_in_their_own_directory(configured: str, used: str) -> None:
    sim, path = cluster("1.36.0", "3.6.8"), f"{used}/apiserver.crt"
    sim.world.kubeadm_settings = KubeadmState(certificates=configured)
    sim.world.hosts["cp-1"].certificates = {path: sim.world.now + 86_400.0 * 100}
    ended = await run_plan(sim, build_plan(sim, Target(renew_certificates=True)))
    assert ended.outcome == "done", ended.why
    assert sim.world.hosts["cp-1"].certificates[path] > sim.world.now + 86_400.0 * 360


@pytest.mark.parametrize(
    "settings", [KubeadmState(certificates="/srv/pki"), None], ids=["configured", "unreadable"]
)
def test_renewable_certificates_are_found_in_their_own_directory(settings) -> None:
    path = "/srv/pki/apiserver-kubelet-client.crt"
    host = Host(
        name="cp-1",
        address="10.0.0.1",
        certificates=(Certificate(where=path, subject="c", not_after=1.0, is_renewable=True),),
    )
    state = ClusterState(cluster="c", taken_at=0.0, hosts=(host,), kubeadm=settings)
    assert certificates.renewable(host, state) == host.certificates


@virtual
async def test_advice_to_check_the_certificates_names_their_directory() -> None:
    sim = cluster("1.36.0", "3.6.8")
    sim.world.kubeadm_settings = KubeadmState(certificates="/srv/pki")
    for name in ("cp-1", "cp-2", "cp-3"):
        sim.world.hosts[name].certificates = {
            "/srv/pki/company.crt": sim.world.now + 86_400.0 * 500
        }
    with pytest.raises(Refused, match="`sudo kubeadm certs check-expiration --cert-dir=/srv/pki`"):
        await plan(sim.session(), Goal(renew_certificates=True))


@virtual
async def test_recorded_tag_does_not_hold_back_the_default_etcd() -> None:
    sim = cluster("1.36.0", "3.6.11", "3.6.11-0", recorded=True)
    assert (await plan(sim.session(), Goal(kubernetes="1.37.0"))).target.etcd == "3.7.0"


@virtual
async def test_pinned_etcd_that_rejects_kubeadms_flags_blocks_the_plan() -> None:
    sim = cluster("1.35.6", "3.5.33", "3.5.33-0")
    with pytest.raises(Refused, match=r"PAWL-H070 .*imageTag.*--feature-gates.*`--etcd 3.6`"):
        await plan(sim.session(), Goal(kubernetes="1.36.8"))
    advised = await plan(sim.session(), Goal(kubernetes="1.36.8", etcd="3.6"))
    tags = [s.action.image_tag for s in advised.steps if isinstance(s.action, SetEtcdTag)]
    assert tags == [f"{advised.target.etcd}-0"]


@virtual
async def test_outdated_etcd_flag_in_kubeadm_config_blocks_the_plan_until_it_is_renamed() -> None:
    sim, goal = cluster("1.36.0", "3.6.14"), Goal(kubernetes="1.37.0", etcd="3.7.1")
    section = "etcd: {local: {extraArgs: [{name: %s, value: 1h}]}}\n"
    sim.world.kubeadm_sections = section % "experimental-corrupt-check-time"
    with pytest.raises(Refused, match=r"PAWL-H070 .*use --corrupt-check-time=1h"):
        await plan(sim.session(), goal)
    sim.world.kubeadm_sections = section % "corrupt-check-time"
    assert (await plan(sim.session(), goal)).target.etcd == "3.7.1"


@virtual
async def test_upgrade_and_rollback_update_the_tag_and_the_package_sources() -> None:
    sim = cluster("1.33.4", "3.5.33")
    hosts = sim.world.hosts
    for name, minor in (("cp-1", "1.33"), ("worker-1", "1.30"), ("worker-2", "1.35")):
        hosts[name].package_sources = {APT: (minor,)}

    def sources() -> list[str]:
        return [hosts[name].package_sources[APT][0] for name in ("cp-1", "worker-1", "worker-2")]

    target = Target(kubernetes="1.34.3", etcd="3.6.14")
    upgrade = build_plan(sim, target)
    assert upgrade.changes_of("package-sources/1.34").keys() == {f"cp-1:{APT}", f"worker-1:{APT}"}
    assert (await run_plan(sim, upgrade)).outcome == "done"
    assert (sources(), sim.world.kubeadm_settings.etcd_tag) == (
        ["1.34", "1.34", "1.35"],
        "3.6.14-0",
    )
    assert [step.id for step in build_plan(sim, target).steps] == ["verify"]

    await roll_back(sim, kubernetes="1.33.4", etcd="3.5.33")
    assert (sources(), sim.world.kubeadm_settings.etcd_tag) == (
        ["1.33", "1.33", "1.35"],
        "3.5.33-0",
    )


@virtual
async def test_rollback_lowers_the_package_sources_of_a_repaired_kubelet() -> None:
    drill = await small_drill()
    worker = drill.world.hosts["worker-1"]
    worker.package_sources = {APT: ("1.34",)}
    drill.crash("kubelet", "worker-1")
    await drill.wait(120)
    assert await drill.pawl(ROLL_BACK) == 0
    assert worker.package_sources == {APT: ("1.33",)}

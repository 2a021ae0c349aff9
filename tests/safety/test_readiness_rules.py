"""The objects, settings and add-ons that prevent a return to the previous minor version."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.check.release_data import load_addon_table
from pawl.check.adapters.rollback import check_objects
from pawl.check.inventory.facts import Call, Container, InventoryFacts, Release, WorkloadFact
from pawl.check.rollback.components import add_on_findings, new_settings
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.rollback.versions import Downgrade, is_newer, runtime_config
from pawl.check.scan.facts import UnreadableObjects
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse
from pawl.core.model.version import Version
from pawl.core.release_data.rows import Api
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.removed import ComponentUpgrade
from pawl.simulator.compat_sources import FixedObjects

Json = dict[str, Any]
DATA = default_release_data()
LIMITS = {"limits": {"memory": "1Gi"}}


def item(api: str, kind: str, meta: Json | None = None, **spec: Any) -> Json:
    metadata = {
        "name": "a",
        "managedFields": [{"manager": "helm", "apiVersion": api}],
        **(meta or {}),
    }
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}


def workload(**pod: Any) -> Json:
    return item("apps/v1", "Deployment", template={"spec": pod})


def check(new: int, *items: Json, flags: str = "") -> list[str]:
    objects = ObjectCheck(Downgrade(DATA, f"1.{new}", f"1.{new - 1}", flags.split()))
    found = asyncio.run(check_objects(FixedObjects(items), objects))
    return [f"{f.code[5:]} {f.about.part or f.about.kind}" for f in found]


RULE = {"properties": {"a": {"items": {"x-kubernetes-validations": [{"reason": "Forbidden"}]}}}}
CRD = "apiextensions.k8s.io/v1", "CustomResourceDefinition"
APP_ARMOR = {"appArmorProfile": {"type": "Unconfined"}}


@pytest.mark.parametrize(
    ("new", "used", "expected"),
    [
        (25, item("batch/v1", "CronJob", timeZone="UTC"), "B003 timeZone"),
        (26, item("batch/v1", "Job", podFailurePolicy={"rules": [{}]}), "B003 podFailurePolicy"),
        (27, item("v1", "PersistentVolume", accessModes=["ReadWriteOncePod"]), "B003 accessModes"),
        (28, item(*CRD, versions=[{"schema": {"openAPIV3Schema": RULE}}]), "B001 reason"),
        (29, workload(initContainers=[{"restartPolicy": "Always"}]), "B003 restartPolicy"),
        (29, item("flowcontrol.apiserver.k8s.io/v1", "FlowSchema"), "B002 FlowSchema"),
        (30, workload(securityContext=APP_ARMOR), "B001 appArmorProfile"),
        (31, item("v1", "Service", trafficDistribution="PreferClose"), "B003 trafficDistribution"),
        (32, workload(containers=[{"env": [{"name": "a:b"}]}]), "B003 name"),
        (33, workload(hostUsers=False), "B003 hostUsers"),
        (34, workload(resources=LIMITS), "B003 resources"),
        (34, item("resource.k8s.io/v1", "DeviceClass"), "B002 DeviceClass"),
        (35, workload(volumes=[{"image": {"reference": "a"}}]), "B003 image"),
        (36, item("v1", "Service", meta={"name": "1a"}), "B003 metadata"),
        (37, item("autoscaling/v2", "HorizontalPodAutoscaler", minReplicas=0), "B003 minReplicas"),
    ],
)
def test_feature_is_reported_only_for_its_own_version(new: int, used: Json, expected: str) -> None:
    assert check(new, used) == [expected]
    assert check(new + 1, used) == []


@pytest.mark.parametrize("new", range(25, 38))
def test_defaults_and_system_objects_are_not_reported(new: int) -> None:
    container = {"env": [{"name": "A_b.c"}], "securityContext": {"procMount": "Default"}}
    annotated = {"annotations": {"container.apparmor.security.beta.kubernetes.io/a": "unconfined"}}
    system = [{"manager": "kube-apiserver"}, {"manager": "controller", "subresource": "status"}]
    retain = {"whenDeleted": "Retain", "whenScaled": "Retain"}
    assert not check(
        new,
        workload(containers=[container], hostUsers=True, tolerations=[{"operator": "Exists"}]),
        item("apps/v1", "StatefulSet", persistentVolumeClaimRetentionPolicy=retain),
        item("apps/v1", "StatefulSet", updateStrategy={"rollingUpdate": {"maxUnavailable": 1}}),
        item("batch/v1", "Job", podReplacementPolicy="TerminatingOrFailed"),
        item("storage.k8s.io/v1", "CSIDriver", seLinuxMount=False),
        item("v1", "PersistentVolumeClaim", resources={"requests": {"storage": "1Gi"}}),
        item("v1", "Pod", meta=annotated, securityContext=APP_ARMOR),
        item("v1", "Pod", resources=LIMITS) | {"status": {"phase": "Succeeded"}},
        item("networking.k8s.io/v1", "ServiceCIDR", meta={"managedFields": system}),
    )


def test_features_that_flags_enable_in_the_old_version_are_not_reported() -> None:
    used = workload(resources=LIMITS), item("resource.k8s.io/v1beta1", "DeviceClass")
    api = "--runtime-config=resource.k8s.io/v1beta1"
    gates = "--feature-gates=PodLevelResources=true,DynamicResourceAllocation=true"
    assert check(34, *used, flags=api) == ["B003 resources", "B002 DeviceClass"]
    assert check(34, *used, flags=gates) == ["B002 DeviceClass"]
    assert check(34, *used, flags=f"{api} {gates}") == []


def test_injected_field_is_reported_for_the_workload_and_old_revisions_are_not() -> None:
    def owned_by(kind: str) -> Json:
        return {"ownerReferences": [{"kind": kind, "name": "a", "controller": True}]}

    template = {"spec": {"resourceClaims": [{"name": "gpu"}]}}
    revision = item("apps/v1", "ReplicaSet", meta=owned_by("Deployment"), template=template)
    pod = item("v1", "Pod", meta=owned_by("ReplicaSet"), resources=LIMITS)
    objects = ObjectCheck(Downgrade(DATA, "1.34", "1.33"))
    (found,) = asyncio.run(check_objects(FixedObjects([revision, pod, pod]), objects))
    assert found.sentence().startswith("PAWL-B003 Deployment a: has a pod that sets spec.resources")


def test_settings_are_reported_only_if_the_old_version_lacks_them() -> None:
    name = "kube-apiserver"
    flags = """--coordinated-leadership-retry-period=2s --default-not-ready-toleration-seconds=300
        --feature-gates=EnvFiles=false,PodLevelResources=true
        --runtime-config=resource.k8s.io/v1,api/all --enable-admission-plugins=PodTopologyLabels"""
    use = HostUse(
        host="a",
        flags=tuple(FlagUse(component=name, flag=flag, path="f") for flag in flags.split()),
        documents=tuple(
            Document(component=name, role="", path="f", api_version="a/v1", kind=kind)
            for kind in ("AuthenticationConfiguration", "AdmissionConfiguration")
        ),
    )

    def missing(old: str) -> set[str]:
        return {setting for setting, _ in new_settings(ComponentUpgrade(use, name, old, DATA))}

    assert missing("1.34") == set()
    assert missing("1.33") == {
        *("--coordinated-leadership-retry-period", "--runtime-config=resource.k8s.io/v1"),
        *("the feature gate EnvFiles", "a/v1 AuthenticationConfiguration"),
    }
    assert missing("1.32") - missing("1.33") == {"the admission plugin PodTopologyLabels"}


def test_add_on_that_needs_the_new_version_is_reported_unless_the_plan_reverts_it() -> None:
    container = Container(name="a", image="registry.k8s.io/kube-proxy:v1.34.3")
    facts = InventoryFacts(
        workloads=(
            WorkloadFact(kind="DaemonSet", namespace="n", name="a", containers=(container,)),
        ),
        releases=tuple(
            Release(namespace="n", name=v, chart="c", version="1", kube_version=f">={v}.0-0")
            for v in ("1.33", "1.34", "1.35")
        ),
    )

    def blockers(*reverted: str) -> list[str]:
        versions = Version(1, 34, 3), Version(1, 33, 4)
        found = add_on_findings(facts, load_addon_table(()), *versions, reverted)
        return [f.subject for f in found if f.is_blocking]

    assert blockers() == ["DaemonSet n/a", "Helm release n/1.34"]
    assert blockers("n/DaemonSet/a") == ["Helm release n/1.34"]
    facts = replace(facts, workloads=(replace(facts.workloads[0], release="n/1.34"),))
    assert blockers() == ["DaemonSet n/a", "Helm release n/1.34"]
    assert blockers("n/DaemonSet/a") == []


@pytest.mark.parametrize(
    ("name", "flags", "expected"),
    [
        ("kube-proxy", "--proxy-mode=nftables", ["the nftables mode"]),
        ("kube-proxy", "--proxy-mode=nftables --feature-gates=NFTablesProxyMode=true", []),
        ("kube-proxy", "--proxy-mode=nftables --feature-gates=Other=true", ["the nftables mode"]),
        (
            "kube-proxy",
            "--proxy-mode=nftables --feature-gates=NFTablesProxyMode=false",
            ["the nftables mode"],
        ),
        ("kube-proxy", "--proxy-mode=ipvs --feature-gates=Unknown=true --unknown", []),
        ("kubelet", "--enable-admission-plugins=PodTopologyLabels", []),
    ],
)
def test_settings_of_node_components_are_checked(
    name: str, flags: str, expected: list[str]
) -> None:
    use = HostUse(
        host="a", flags=tuple(FlagUse(component=name, flag=f, path="f") for f in flags.split())
    )
    assert [
        found for found, _ in new_settings(ComponentUpgrade(use, name, "1.30", DATA))
    ] == expected


def test_add_on_that_supports_both_versions_is_not_reported() -> None:
    container = Container(name="a", image="registry.k8s.io/kube-proxy:v1.33.4")
    proxy = WorkloadFact(kind="DaemonSet", namespace="n", name="a", containers=(container,))
    versions = Version(1, 34, 3), Version(1, 33, 4)
    own = replace(proxy, name="b", containers=(replace(container, image="example.com/operator:1"),))
    unconstrained = Release(namespace="n", name="a", chart="c", version="1")
    calls = (Call(user="system:serviceaccount:n:default", agent="a", count=1),)
    facts = InventoryFacts(workloads=(proxy, own), releases=(unconstrained,), calls=calls)
    assert list(add_on_findings(facts, load_addon_table(()), *versions, ())) == []


def test_objects_in_a_storage_version_that_the_old_version_lacks_block_the_rollback() -> None:
    flags = ["--runtime-config=resource.k8s.io/v1beta1"]
    flags += ["--feature-gates=DynamicResourceAllocation=true"]
    stored = UnreadableObjects(
        api_version="resource.k8s.io/v1",
        kind="DeviceClass",
        resource="deviceclasses",
        count=1,
        examples=("a",),
    )

    class Stored(FixedObjects):
        async def storage_versions(self, resources: Any) -> Any:
            return [stored for each in resources if stored.api_version in each.versions]

    def codes(*used: str) -> list[str]:
        source = Stored([item("resource.k8s.io/v1beta1", "DeviceClass")])
        objects = ObjectCheck(Downgrade(DATA, "1.34", "1.33", used))
        return [found.code for found in asyncio.run(check_objects(source, objects))]

    assert codes(*flags) == ["PAWL-B001"]
    assert "PAWL-B001" not in codes()


def test_fields_with_a_default_are_known() -> None:
    defaulted = Downgrade(DATA, "1.29", "1.28").defaulted_fields
    assert "podReplacementPolicy" in defaulted
    assert "restartPolicy" not in defaulted
    assert "appArmorProfile" not in defaulted
    assert "maxUnavailable" in Downgrade(DATA, "1.37", "1.23").defaulted_fields
    assert "appArmorProfile" in Downgrade(DATA, "1.30", "1.29").defaulted_fields


def test_finding_distinguishes_a_rejected_value_from_an_ignored_field() -> None:
    def message(new: int, used: Json) -> str:
        objects = ObjectCheck(Downgrade(DATA, f"1.{new}", f"1.{new - 1}"))
        return asyncio.run(check_objects(FixedObjects([used]), objects))[0].message

    assert "1.31 rejects" in message(32, workload(containers=[{"env": [{"name": "a:b"}]}]))
    assert "1.33 can ignore" in message(34, workload(resources=LIMITS))


def test_disabled_api_and_unknown_gate_are_off() -> None:
    flags = ["--runtime-config=a/v1=false,b/v1=true,c/v1", "--other=d/v1"]
    assert runtime_config(flags) == {"a/v1": False, "b/v1": True, "c/v1": True}
    downgrade = Downgrade(DATA, "1.34", "1.33")
    row = next(row for row in downgrade.lost_fields if downgrade.lost_gate(row))
    future = next(g.name for g in DATA.by_gate.values() if g.stages[0].minor == "1.34")
    assert not downgrade.lost_gate(replace(row, gates=("Unknown",)))
    assert Downgrade(DATA, "1.34", "1.33", [f"--feature-gates={future}=true"]).lost_gate(
        replace(row, gates=(future,))
    )


def test_only_current_resources_that_can_lose_something_are_read_in_their_best_version() -> None:
    downgrade = Downgrade(DATA, "1.34", "1.33")
    resources = {(r[0].group, r[0].resource): r for r in downgrade.affected_resources()}
    assert ("", "configmaps") not in resources
    assert ("apiextensions.k8s.io", "customresourcedefinitions") not in resources
    for api in (api for versions in resources.values() for api in versions):
        assert api.what == "object"
        assert not is_newer(api.introduced, "1.34")
        assert not api.removed or is_newer(api.removed, "1.33")
    assert resources["resource.k8s.io", "deviceclasses"][0].version == "v1"
    assert not downgrade.old_serves(DATA.by_api["batch/v1beta1", "CronJob"])


@pytest.mark.parametrize(("status", "expected"), [("True", []), ("False", ["B003 resources"])])
def test_finished_job_is_not_reported(status: str, expected: list[str]) -> None:
    job = item("batch/v1", "Job", template={"spec": {"resources": LIMITS}})
    conditions = [{"type": "Complete", "status": status}]
    assert check(34, job | {"status": {"conditions": conditions}}) == expected


def test_proxy_mode_is_reported_only_for_kube_proxy() -> None:
    flag = FlagUse(component="kube-proxy", flag="--proxy-mode=nftables", path="f")
    upgrade = ComponentUpgrade(HostUse(host="a", flags=(flag,)), "kubelet", "1.30", DATA)
    assert list(new_settings(upgrade)) == []


def owner(kind: str, *, controller: bool = True) -> Json:
    return {"ownerReferences": [{"kind": kind, "name": "b", "controller": controller}]}


TERMINATING = {"deletionTimestamp": "2027-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("kind", "metadata", "subjects"),
    [
        ("Pod", owner("StatefulSet"), ["StatefulSet b"]),
        ("Pod", owner("StatefulSet", controller=False), ["Pod a"]),
        ("Pod", owner("Node"), ["Pod a"]),
        ("Pod", TERMINATING, []),
        ("Deployment", TERMINATING, ["Deployment a"]),
        ("Deployment", owner("Kafka"), ["Deployment a"]),
        ("Deployment", {"managedFields": [{"manager": "a", "apiVersion": "b"}]}, ["Deployment a"]),
    ],
)
def test_field_is_reported_for_the_object_that_must_change(
    kind: str, metadata: Json, subjects: list[str]
) -> None:
    used = item("v1", kind, resources=LIMITS) if kind == "Pod" else workload(resources=LIMITS)
    used["metadata"] |= metadata
    objects = ObjectCheck(Downgrade(DATA, "1.34", "1.33"))
    assert [
        f.subject for f in asyncio.run(check_objects(FixedObjects([used]), objects))
    ] == subjects


NEW_API, BETA_API = (
    DATA.by_api[f"flowcontrol.apiserver.k8s.io/{version}", "FlowSchema"]
    for version in ("v1", "v1beta3")
)
OPTIONAL_API = replace(BETA_API, version="v1beta2", default_served=False)
ALL_APIS = ["--runtime-config=api/all"]


@pytest.mark.parametrize(
    ("versions", "at_risk"),
    [
        ([NEW_API, OPTIONAL_API], [[NEW_API.api_version]]),
        ([NEW_API, BETA_API, OPTIONAL_API], []),
        ([OPTIONAL_API], []),
    ],
)
def test_storage_version_is_checked_only_for_an_optional_api_with_a_new_version(
    versions: list[Api], at_risk: list[list[str]]
) -> None:
    objects = ObjectCheck(Downgrade(DATA, "1.29", "1.28", ALL_APIS))
    objects.add(versions, OPTIONAL_API, item(OPTIONAL_API.api_version, "FlowSchema"))
    assert [list(each.versions) for each in objects.at_risk.values()] == at_risk


def test_old_version_serves_no_api_before_its_introduction_or_its_promotion() -> None:
    assert not Downgrade(DATA, "1.29", "1.28", ALL_APIS).old_serves(NEW_API)
    assert Downgrade(DATA, "1.29", "1.28").old_serves(BETA_API)
    assert not Downgrade(DATA, "1.29", "1.28").old_serves(replace(BETA_API, served_from="1.29"))


def test_writers_of_each_object_are_recorded() -> None:
    objects = ObjectCheck(Downgrade(DATA, "1.34", "1.33"))
    asyncio.run(check_objects(FixedObjects([workload()]), objects))
    assert list(objects.writers.values()) == ["helm"]

"""The shipped release data is complete and matches the schemas that it was extracted from."""

import json
from functools import cache
from typing import Any

import pytest

from pawl.core.model.errors import ConfigError
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_COREDNS, OLDEST_SUPPORTED
from pawl.core.release_data import corefile, queries
from pawl.core.release_data.corrections import decode_corrections
from pawl.core.release_data.rows import Api, minor_sort_key
from pawl.core.release_data.store import ReleaseData, default_release_data
from pawl.core.release_data.table import table
from pawl.core.rules import default_etcd, etcd
from support.paths import ROOT

EXTRACTS = ROOT / "tools" / "release_data" / "extracts"


@cache
def extract(minor: str) -> dict[str, Any]:
    facts: dict[str, Any] = json.loads((EXTRACTS / f"{minor}.json").read_bytes())
    return facts


def served(kind: str, minor: str) -> bool:
    """Return whether a kind is served by default, using the extract rather than the builder's
    code."""
    facts = extract(minor)
    if kind not in facts["kinds"]:
        return False
    group, version, _ = kind.split("/")
    if group in ("apiextensions.k8s.io", "apiregistration.k8s.io"):
        return True
    resource = f"{group}/{version}/{facts['kinds'][kind]['resource']}"
    if resource in facts["served"]["on"]:
        return True
    on = f"{group}/{version}" in facts["served"]["on"]
    return on and resource not in facts["served"]["off"]


def removed_rows() -> list[Api]:
    return [
        r
        for r in default_release_data().apis
        if r.removed
        and r.what != "subresource"
        and minor_sort_key("1.16") <= minor_sort_key(r.removed) <= minor_sort_key("1.37")
    ]


def test_removal_counts_are_exact() -> None:
    rows = removed_rows()
    assert sum(r.default_served for r in rows) == 51
    assert sum(not r.default_served and r.stage == "beta" for r in rows) == 6
    assert sum(r.stage == "alpha" for r in rows) == 44
    assert len(rows) == 51 + 6 + 44


def test_every_removed_kind_is_absent_at_its_minor_and_present_just_before() -> None:
    for row in removed_rows():
        kind = f"{row.group}/{row.version}/{row.kind}"
        before = f"1.{minor_sort_key(row.removed)[1] - 1}"
        if row.default_served:
            assert served(kind, before), f"{kind} was not served by {before}"
            assert not served(kind, row.removed), f"{kind} is still served by {row.removed}"
        else:
            assert kind in extract(before)["kinds"], f"{kind} was not in {before}"
            assert kind not in extract(row.removed)["kinds"], f"{kind} is still in {row.removed}"


def test_second_set_of_schemas_agrees_on_every_removal_since_1_17() -> None:
    """kubernetes-validate is built from other files. It still lists the 1.16 removals in 1.16 and
    1.17."""
    second = json.loads((EXTRACTS / "validate.json").read_bytes())
    for row in removed_rows():
        if minor_sort_key(row.removed) <= (1, 16):
            continue
        minors = second[f"{row.group}/{row.version}/{row.kind}"]
        assert max(minors) == minor_sort_key(row.removed)[1] - 1, row


@pytest.mark.parametrize(
    ("api", "kind", "removed", "replacement", "compatible"),
    [
        ("extensions/v1beta1", "Deployment", "1.16", "apps/v1", False),
        ("apps/v1beta2", "ControllerRevision", "1.16", "apps/v1", True),
        ("extensions/v1beta1", "Ingress", "1.22", "networking.k8s.io/v1", False),
        ("networking.k8s.io/v1beta1", "IngressClass", "1.22", "networking.k8s.io/v1", True),
        ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", "1.22",
         "apiextensions.k8s.io/v1", False),
        ("authentication.k8s.io/v1beta1", "TokenReview", "1.22", "authentication.k8s.io/v1", True),
        ("policy/v1beta1", "PodSecurityPolicy", "1.25", "", None),
        ("events.k8s.io/v1beta1", "Event", "1.25", "events.k8s.io/v1", True),
        ("autoscaling/v2beta2", "HorizontalPodAutoscaler", "1.26", "autoscaling/v2", True),
        ("flowcontrol.apiserver.k8s.io/v1beta1", "FlowSchema", "1.26",
         "flowcontrol.apiserver.k8s.io/v1", True),
        ("resource.k8s.io/v1alpha3", "ResourceClaim", "1.34", "resource.k8s.io/v1", False),
        ("networking.k8s.io/v1beta1", "ServiceCIDR", "1.37", "networking.k8s.io/v1", True),
        ("certificates.k8s.io/v1alpha1", "PodCertificateRequest", "1.35",
         "certificates.k8s.io/v1", False),
    ],
)  # fmt: skip
def test_known_removals(
    api: str, kind: str, removed: str, replacement: str, compatible: bool | None
) -> None:
    row = default_release_data().by_api[api, kind]
    assert (row.removed, row.replacement) == (removed, replacement)
    assert row.field_compatible is compatible


def test_replacement_is_itself_served_at_the_target() -> None:
    """The tag of flowcontrol v1beta1 points to v1beta3, but the right version depends on the
    target."""
    row = default_release_data().by_api["flowcontrol.apiserver.k8s.io/v1beta1", "FlowSchema"]
    replacements = {t: queries.replacement(row, t) for t in ("1.26", "1.29", "1.37")}
    assert {t: a.api.split("/")[1] for t, a in replacements.items() if a} == {
        "1.26": "v1beta3",
        "1.29": "v1",
        "1.37": "v1",
    }
    for removal in removed_rows():
        for target in ("1.22", "1.25", "1.29", "1.37"):
            full = default_release_data().by_api[
                f"{removal.group}/{removal.version}".lstrip("/"), removal.kind
            ]
            if minor_sort_key(removal.removed) <= minor_sort_key(target) and (
                best := queries.replacement(full, target)
            ):
                gv, _, other = best.api.partition(" ")
                gv = gv if "/" in gv else f"/{gv}"
                assert served(f"{gv}/{other or removal.kind}", target), (removal, target)


def test_removed_gates_are_complete_and_exact() -> None:
    removed_items = [
        g
        for g in default_release_data().gates
        if g.removed
        and minor_sort_key("1.20") <= minor_sort_key(g.removed) <= minor_sort_key("1.36")
        and g.components != ("kubeadm",)
    ]
    assert len(removed_items) == 209
    for gate in removed_items:
        before = f"1.{minor_sort_key(gate.removed)[1] - 1}"
        assert gate.name in extract(before)["gates"]
        left = extract(gate.removed)["gates"].get(gate.name, {}).get("packages", [])
        assert set(left) <= {"controller-manager"}, gate.name
    by = default_release_data().by_gate
    assert by["IPv6DualStack"].removed == "1.25"  # the controller managers accepted it until 1.26
    assert "kube-scheduler" not in by["ControllerManagerReleaseLeaderElectionLockOnExit"].components
    assert by["AllowServiceLBStatusOnNonLB"].removed == "1.35"
    assert by["ExperimentalHostUserNamespaceDefaulting"].removed
    assert by["UserNamespacesPodSecurityStandards"].removed


def test_gate_uses_its_flag_name_rather_than_its_constant_name() -> None:
    """The upstream list uses the constant's name for two gates. This is recorded as a
    disagreement."""
    assert "CustomCPUCFSQuotaPeriod" in default_release_data().by_gate
    assert "CPUCFSQuotaPeriod" not in default_release_data().by_gate
    assert any(d["subject"] == "CPUCFSQuotaPeriod" for d in table("disagreements", dict))


@pytest.mark.parametrize(
    ("component", "flag", "removed"),
    [
        ("kube-apiserver", "insecure-port", "1.24"),
        ("kube-apiserver", "service-account-api-audiences", "1.25"),
        ("kube-apiserver", "cloud-provider", "1.33"),
        ("kube-controller-manager", "pod-eviction-timeout", "1.27"),
        ("kube-controller-manager", "concurrent-service-syncs", "1.37"),
        ("kube-scheduler", "policy-config-file", "1.23"),
        ("kubelet", "network-plugin", "1.24"),
        ("kubelet", "container-runtime", "1.27"),
        ("kubelet", "pod-infra-container-image", "1.35"),
        ("kubelet", "containerd", "1.37"),
        ("kube-proxy", "logtostderr", "1.26"),
        ("etcd", "enable-v2", "3.6"),
        ("etcd", "experimental-initial-corrupt-check", "3.7"),
        ("kubelet", "housekeeping-interval", ""),
        ("kube-apiserver", "feature-gates", ""),
    ],
)
def test_known_flags(component: str, flag: str, removed: str) -> None:
    assert default_release_data().by_flag[component, flag].removed == removed


def test_removed_fields_are_found_with_their_minor() -> None:
    found = {(r.minor, r.definition.split(".")[-1], r.field) for r in default_release_data().fields}
    assert {
        ("1.20", "ServiceSpec", "ipFamily"),
        ("1.21", "EphemeralVolumeSource", "readOnly"),
        ("1.22", "ServiceSpec", "topologyKeys"),
        ("1.22", "HTTPIngressPath", "pathType"),
        ("1.25", "ObjectMeta", "clusterName"),
        ("1.28", "NetworkPolicy", "status"),
        ("1.31", "PodResourceClaim", "source"),
        ("1.36", "PodSpec", "workloadRef"),
    } <= found


def test_remaining_tables_contain_known_facts() -> None:
    tables = default_release_data()
    plugins = {p.plugin: p.removed for p in tables.plugins}
    assert plugins["PodSecurityPolicy"] == "1.25"
    assert plugins["SecurityContextDeny"] == "1.30"
    assert plugins["PersistentVolumeLabel"] == "1.31"
    configurations = {(c.group, c.version, c.kind): c.removed for c in tables.configurations}
    removed_items = "kubescheduler.config.k8s.io", "KubeSchedulerConfiguration"
    assert configurations[removed_items[0], "v1beta3", removed_items[1]] == "1.29"
    assert configurations["audit.k8s.io", "v1beta1", "Policy"] == "1.24"
    # kubeadm 1.36 does not know v1, and 1.37 takes it only with --allow-experimental-api.
    best = queries.best_config_version(tables, "kubeadm.k8s.io", "ClusterConfiguration", "1.37")
    assert best == "kubeadm.k8s.io/v1beta4 ClusterConfiguration"
    in_tree = {(i.what, i.name): i.removed for i in tables.in_tree}
    assert in_tree["volume plugin", "kubernetes.io/glusterfs"] == "1.26"
    assert in_tree["volume plugin", "kubernetes.io/rbd"] == "1.31"
    assert in_tree["volume plugin", "kubernetes.io/git-repo"] == "1.33"  # off by default from there
    kernel = [d.requirement for d in tables.requirements if d.on == "kernel"]
    assert {"TCP fin timeout namespaced", "nftables kube proxy", "Memory QoS min"} <= {*kernel}
    releases = {(r.project, r.minor): r for r in tables.releases}
    assert releases["kubernetes", "1.29"].end_of_life == "2025-02-28"
    assert releases["kubernetes", "1.28"].latest == "1.28.15"
    assert all(row.source for row in (*tables.apis, *tables.gates, *tables.flags))


@pytest.mark.parametrize(
    "unknown", [str(Minor.parse(default_release_data().newest) + 1), "1.12", "2.0", "new", ""]
)
def test_unknown_minor_is_rejected(unknown: str) -> None:
    with pytest.raises(ConfigError, match=r"the data covers|minor"):
        queries.require_known_minor(default_release_data(), unknown)


def test_gates_are_read_from_the_flags_in_use() -> None:
    expected = queries.parse_feature_gates(
        ["--v=2", "--feature-gates=GangScheduling=true,NodeSwap=false"]
    )
    assert expected == {"GangScheduling": True, "NodeSwap": False}
    assert queries.parse_feature_gates(["--feature-gates=kube:NodeSwap=true"]) == {"NodeSwap": True}


def test_removed_flags_in_use_are_found() -> None:
    removed_items = queries.removed_flags_in_use(
        default_release_data(), "kubelet", ["--containerd=/x", "--v=2"], "1.37"
    )
    assert [f.flag for f in removed_items] == ["containerd"]
    assert not queries.removed_flags_in_use(
        default_release_data(), "kubelet", ["--containerd=/x"], "1.36"
    )


GATE = {"name": "G", "components": ["kubelet"], "source": "us",
        "stages": [{"minor": "1.20", "stage": "beta", "default": True}]}  # fmt: skip
RELEASE = {"project": "kubernetes", "minor": "1.36", "source": "us"}
FIELD = {"minor": "1.37", "change": "removed", "definition": "d", "field": "x", "type": "string",
         "source": "us"}  # fmt: skip


def test_user_corrections_change_add_and_drop_rows() -> None:
    extra = decode_corrections(
        {
            "apis": [
                {"group": "acme.example", "version": "v1alpha1", "kind": "Widget",
                 "removed": "1.36", "replacement": "acme.example/v1", "field_compatible": True,
                 "source": "acme's release notes 3.0"},
                {"group": "batch", "version": "v1beta1", "kind": "CronJob", "removed": "1.24",
                 "source": "our fork"},
            ],
            "drop": ["gates NodeSwap"],
        },
        "own.yaml",
    )  # fmt: skip
    tables = ReleaseData(extra)
    assert tables.by_api["acme.example/v1alpha1", "Widget"].removed == "1.36"
    assert tables.by_api["batch/v1beta1", "CronJob"].removed == "1.24"
    assert "NodeSwap" not in tables.by_gate
    best = queries.replacement(tables.by_api["acme.example/v1alpha1", "Widget"], "1.37")
    assert best is not None
    assert best.api == "acme.example/v1"
    with pytest.raises(ConfigError, match=r"own\.yaml"):
        decode_corrections({"apis": [{"group": "x"}]}, "own.yaml")


@pytest.mark.parametrize(
    ("data", "error"),
    [
        ({"drop": ["gates NodeSwop"]}, "no such row; did you mean 'gates NodeSwap'?"),
        ({"drop": ["gates NodeSwap", "apis"]}, "drop 'apis': table apis has no such"),
        ({"drop": ["plugins PodPreset"]}, "unknown table 'plugins'; expected one of apis, gates"),
        ({"gates": [{**GATE, "source": " "}]}, "$.gates[0].source: must not be empty"),
        (
            {"gates": [{**GATE, "stages": []}]},
            "$.gates[0].stages: a feature gate needs at least one stage",
        ),
        ({"gates": [GATE, GATE]}, "gates G: is defined 2 times"),
        ({"releases": [{**RELEASE, "released": "soon"}]}, "released: 'soon' is not a date"),
        ({"releases": [{**RELEASE, "latest": "1.99"}]}, "latest: '1.99' is not a release"),
        (
            {"fields": [{**FIELD, "where": {"v1/Pod": ["spec.x"]}}]},
            "'v1/Pod' is not a group/version",
        ),
    ],
)
def test_ineffective_or_harmful_correction_is_rejected(data: dict[str, Any], error: str) -> None:
    """Every table is validated, even one that the command never reads, such as gates for lint."""
    with pytest.raises(ConfigError) as refused:
        decode_corrections(data, "own.yaml")
    assert "own.yaml" in str(refused.value)
    assert error in str(refused.value)


@pytest.mark.parametrize("word", ["1.37.x", "1.37.", "1.37.2.3", "١.٣٧", "1.-37", "1.37-rc.1"])
def test_invalid_minor_is_rejected_rather_than_rounded(word: str) -> None:
    with pytest.raises(ConfigError, match="is not a Kubernetes minor"):
        queries.require_known_minor(default_release_data(), word)
    assert queries.require_known_minor(default_release_data(), " v1.36.2+k3s1 ") == "1.36"


def test_correction_with_invalid_minor_is_rejected_with_its_path() -> None:
    row = {"group": "x", "version": "v1", "kind": "A", "source": "us"}
    assert decode_corrections({"apis": [{**row, "removed": "1.36"}]}, "own.yaml")
    stages = [{"minor": "1.2.3", "stage": "beta", "default": True}]
    gate = {"name": "G", "components": ["kubelet"], "source": "us", "stages": stages}
    with pytest.raises(ConfigError) as refused:
        decode_corrections({"apis": [row, {**row, "removed": "soon"}], "gates": [gate]}, "own.yaml")
    assert "$.apis[1].removed: 'soon'" in str(refused.value)
    assert "$.gates[0].stages[0].minor" in str(refused.value)


def test_every_supported_minor_has_the_rows_that_the_checks_need() -> None:
    data = default_release_data()
    released = {Minor.parse(row.minor) for row in data.releases}
    coredns = {release.version for release in corefile.shipped().releases}
    for minor in map(Minor.parse, data.source_releases):
        if minor < OLDEST_SUPPORTED:
            continue
        assert minor in released or "-" in data.source_releases[str(minor)], minor
        assert KUBEADM_COREDNS[minor] in coredns, minor
        assert default_etcd.required(data, default_etcd.MINIMUM, minor), minor
        default = default_etcd.required(data, default_etcd.DEFAULT, minor)
        assert default, minor
        assert default.minor_line in released, minor
        assert default.minor_line in {rule.source_minor for rule in etcd.rules().downgrades}, minor

"""Urgent release notes: the shipped table, its coverage, and notes that facts can manual."""

import dataclasses

import pytest
from msgspec.structs import replace

from pawl.check.changelog.applicability import evaluate_note, evaluate_notes
from pawl.check.changelog.decisions import RULES, decide
from pawl.check.changelog.facts import ApiFacts, Facts
from pawl.check.changelog.shipped import urgent
from pawl.core.documents.trees import from_yaml
from pawl.core.formats.host_config.documents import api_references
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse, Setting, Variable
from pawl.core.model.findings import Code, finding
from pawl.core.model.release_notes import URGENT, ReleaseNote, Verdict
from pawl.core.model.version import Version
from pawl.core.model.version_table import NEWEST_TESTED
from pawl.core.preflight.checks.notes import note_findings
from pawl.core.release_data.store import default_release_data
from pawl.core.release_data.table import table
from support.cluster_states import cluster

TABLES = default_release_data()


def notes(since: str, to: str) -> tuple[ReleaseNote, ...]:
    return urgent(TABLES, Version.parse(since), Version.parse(to)).items


def test_every_tested_minor_has_its_notes() -> None:
    assert {f"1.{n}" for n in range(16, NEWEST_TESTED.minor + 1)} <= TABLES.notes_until.keys()
    assert all(row["text"] and row["source"] for row in table("notes", dict))
    others = [row for row in TABLES.notes if row.category not in URGENT]
    assert all(RULES.keys() & {*row.prs} for row in others)
    assert {row.category for row in others} == {"breaking"}


def test_notes_of_a_hop_are_those_of_its_changelog() -> None:
    assert {i.prs[0] for i in notes("1.36.0", "1.37.0")} == {139956, 138572, 117119, 139837}
    assert notes("1.37.0", "1.37.1") == ()
    assert notes("1.37.0", "1.36.0") == ()
    # The notes of each minor on the way, once.
    both = notes("1.35.0", "1.37.0")
    assert len(both) == len(notes("1.35.0", "1.36.999")) + 4


def test_minor_upgrade_skips_notes_of_later_patches_of_the_running_minor() -> None:
    assert [i.prs for i in notes("1.36.0", "1.36.7")] == [(143214,)]
    assert (143214,) not in [i.prs for i in notes("1.36.0", "1.37.0")]


def test_table_coverage_is_reported() -> None:
    def reach(since: str, to: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
        found = urgent(TABLES, Version.parse(since), Version.parse(to))
        return found.missing, found.newer

    assert reach("1.36.0", "1.37.1") == ((), ())
    read = Version.parse(TABLES.notes_until["1.37"]).patch
    first, second = f"1.37.{read + 1}", f"1.37.{read + 2}"
    assert reach("1.36.0", second) == ((), (f"{first} to {second}",))
    assert reach(first, second) == ((), (second,))
    assert reach("1.97.0", "1.99.0") == (("1.98", "1.99"), ())
    assert reach("1.99.0", "1.99.1") == ((), ("1.99.1",))


def running_os(os_image: str):
    state = cluster()
    return replace(state, nodes=tuple(replace(n, os_image=os_image) for n in state.nodes))


def facts_of(*changes: tuple[str, dict[str, object]], **of_all: object) -> Facts:
    """Return facts for a fully read cluster. `changes` are (host, HostUse fields) pairs."""
    state = running_os("Debian GNU/Linux 12")
    uses = []
    for host in state.hosts:
        if not {"control-plane", "worker"} & set(host.roles):
            continue
        component = "kubelet" if "worker" in host.roles else "kube-apiserver"
        plain = FlagUse(component=component, flag="--v=2", path="/x.env", line=1)
        use = replace(HostUse(host=host.name, flags=(plain,), selinux="disabled"), **of_all)
        for name, fields in changes:
            if name == host.name:
                fields = dict(fields)
                fields["flags"] = (*use.flags, *fields.get("flags", ()))  # type: ignore[misc]
                use = replace(use, **fields)
        uses.append(use)
    api = ApiFacts(
        log_readers=("Group system:masters",),
        dynamic_resources=False,
        proxies=(),
        legacy_features={},
    )
    return Facts(state, None, tuple(uses), api, scan=())


def flag(text: str, component: str = "kubelet") -> dict[str, object]:
    return {"flags": (FlagUse(component=component, flag=text, path="/x.env", line=2),)}


def setting(name: str, value: str) -> dict[str, object]:
    made = Document(
        component="kubelet",
        role="config",
        path="/k.yaml",
        settings=(Setting(key=name, value=value, line=5),),
    )
    return {"documents": (made,)}


def item(pr: int) -> ReleaseNote:
    return ReleaseNote(
        id=f"{pr}-x", version="1.37.0", section="s", category="urgent", text="t", prs=(pr,)
    )


def variable(value: str) -> dict[str, object]:
    name = "KUBE_PROXY_NFTABLES_SKIP_KERNEL_VERSION_CHECK"
    return {"variables": (Variable(component="kube-proxy", name=name, value=value, path="/x"),)}


def using(feature: str) -> Facts:
    return dataclasses.replace(facts_of(), api=ApiFacts(legacy_features={feature: ["Pod a/b"]}))


def calling_removed_api(minor: str) -> Facts:
    return dataclasses.replace(
        facts_of(), scan=(finding(Code.API_REMOVED, "a", "b", "c", minor=minor),)
    )


APPLIES: list[tuple[int, Facts]] = [
    (108797, calling_removed_api("1.25")), (111973, calling_removed_api("1.26")),
    (111618, using("flocker")), (111619, using("quobyte")), (111620, using("storageos")),
    (112015, using("glusterfs")), (67782, using("cinder")), (115838, using("aws-ebs")),
    (116255, using("IPv6DualStack")), (118143, using("cephfs")), (118552, using("rbd")),
    (67782, facts_of(("worker-1", flag("--cloud-provider=openstack")))),
    (115838, facts_of(("cp-1", flag("--cloud-provider=aws", "kube-controller-manager")))),
    (139956, facts_of(("worker-1", {"selinux": "permissive"}))),
    (138572, facts_of(("cp-2", flag("--runtime-config=scheduling.k8s.io/v1alpha2=true",
                                 "kube-apiserver")))),
    (138572, facts_of(("cp-1", flag("--runtime-config=api/alpha=true", "kube-apiserver")))),
    (117119, facts_of(("worker-2", setting("eventRecordQPS", "0")))),
    (117119, facts_of(("worker-2", flag("--event-qps=0")))),
    (122082, facts_of(("worker-1", flag("--keep-terminated-pod-volumes=true")))),
    (126108, facts_of(("cp-1", flag("--feature-gates=RecoverVolumeExpansionFailure=true",
                                 "kube-apiserver")))),
    (126108, facts_of(("worker-1", setting("featureGates.RecoverVolumeExpansionFailure", "true")))),
    (133779, facts_of(("worker-1", flag("--pod-infra-container-image=pause:3.10")))),
    (136423, facts_of(("cp-1", flag("--flex-volume-plugin-dir=/opt", "kube-controller-manager")))),
    (130401, facts_of(("worker-1", variable("")))),
    (131411, facts_of(*(("cp-1", flag(f"--{name}=/pki/ca.crt", "kube-apiserver"))
                     for name in ("client-ca-file", "requestheader-client-ca-file")))),
    (141741, facts_of(("cp-1", flag("--feature-gates=PodSchedulingReadiness=true",
                                 "kube-scheduler")))),
    (141789, facts_of(("worker-1", setting("featureGates.SeparateTaintEvictionController",
                                        "true")))),
    (143221, using("fileKeyRef")), (144030, Facts(running_os("Windows Server 2025 Datacenter"))),
    (136478, facts_of(("cp-1", flag("--audit-log-path=/var/log/audit.log", "kube-apiserver")))),
]  # fmt: skip


@pytest.mark.parametrize(("pr", "facts"), APPLIES, ids=[str(pr) for pr, _ in APPLIES])
def test_note_applies_with_its_location_as_evidence(pr: int, facts: Facts) -> None:
    verdict, evidence = evaluate_note(item(pr), facts, TABLES)
    assert verdict == "applies"
    assert evidence


@pytest.mark.parametrize("pr", sorted(RULES))
def test_note_does_not_apply_where_facts_rule_it_out(pr: int) -> None:
    verdict, evidence = evaluate_note(item(pr), facts_of(), TABLES)
    assert verdict == "does not apply"
    assert len(evidence) == 1


@pytest.mark.parametrize("pr", sorted(RULES))
def test_incomplete_facts_decide_nothing(pr: int) -> None:
    manual_review: Verdict = "needs review"
    unread = facts_of(unread=(Unread(source="/x", why="permission denied"),))
    incomplete = Facts(cluster(), None, unread.in_use, ApiFacts())
    assert decide(item(pr), incomplete) is None
    assert decide(item(pr), Facts(cluster())) is None
    assert evaluate_note(item(pr), Facts(cluster()), TABLES)[0] == manual_review
    # One host that was not read at all.
    facts = facts_of()
    short = Facts(cluster(), None, (facts.in_use or ())[1:], ApiFacts())
    assert decide(item(pr), short) is None


@pytest.mark.parametrize(
    ("last", "verdict"), [(2**32 - 2, "does not apply"), (2**32 - 1, "applies")]
)
def test_id_range_note_applies_only_to_an_unmappable_range(last: int, verdict: str) -> None:
    decision = RULES[143214](facts_of(last_subordinate_id=last))
    assert decision is not None
    assert decision[0] == verdict


def test_subjects_that_can_read_node_logs_are_listed() -> None:
    api = ApiFacts(log_readers=("Group system:masters", "User ana"))
    verdict, evidence = evaluate_note(item(139837), Facts(cluster(), api=api), TABLES)
    assert (verdict, evidence) == ("applies", ("User ana may read nodes/log",))


@pytest.mark.parametrize(
    ("host", "fields"),
    [
        ("cp-1", flag("--authorization-mode=Node,RBAC,Webhook", "kube-apiserver")),
        ("cp-1", flag("--authorization-config=/authorizers.yaml", "kube-apiserver")),
        ("worker-1", flag("--authorization-mode=AlwaysAllow")),
        ("worker-1", setting("authorization.mode", "AlwaysAllow")),
    ],
)
def test_log_access_needs_manual_review_with_non_rbac_authorizers(
    host: str, fields: dict[str, object]
) -> None:
    assert evaluate_note(item(139837), facts_of((host, fields)), TABLES)[0] == "needs review"
    plain = flag("--authorization-mode=Node,RBAC", "kube-apiserver")
    assert evaluate_note(item(139837), facts_of(("cp-1", plain)), TABLES)[0] == "does not apply"


def test_cgroup_v1_and_dynamic_resource_notes_apply() -> None:
    facts = facts_of()
    assert facts.state is not None
    old = tuple(replace(h, cgroup_version=1) for h in facts.state.hosts)
    v1 = Facts(replace(facts.state, hosts=old), None, facts.in_use)
    assert evaluate_note(item(134298), v1, TABLES)[0] == "applies"
    devices = Facts(facts.state, api=ApiFacts(dynamic_resources=True))
    assert evaluate_note(item(134947), devices, TABLES)[0] == "applies"


def test_kube_proxy_variable_is_looked_up_in_its_daemonset() -> None:
    def verdict(*proxies: HostUse, read: bool = True) -> Verdict:
        api = ApiFacts(proxies=proxies if read else None)
        return evaluate_note(
            item(130401), Facts(facts_of().state, None, facts_of().in_use, api), TABLES
        )[0]

    daemons = HostUse(host="DaemonSet kube-system/kube-proxy")
    assert verdict(daemons) == "does not apply", "a standard kubeadm cluster must not be blocked"
    assert verdict(replace(daemons, **variable(""))) == "applies"
    assert verdict(read=False) == "needs review"


@pytest.mark.parametrize("minor", range(32, NEWEST_TESTED.minor + 1))
def test_unmodified_kubeadm_cluster_needs_no_acknowledgement(minor: int) -> None:
    pause = FlagUse(
        component="kubelet", flag="--pod-infra-container-image=pause:3.10", path=kubeadm_flags.FILE
    )
    facts = with_static_pods(facts_of(("worker-1", {"flags": (pause,)})))
    verdicts = evaluate_notes(notes(f"1.{minor - 1}.0", f"1.{minor}.0"), facts, TABLES)
    assert verdicts
    assert [v.item.id for v in verdicts if v.blocks] == []


def with_static_pods(facts: Facts) -> Facts:
    """Return the same cluster with its API servers running as static pods."""
    assert facts.state
    hosts = tuple(
        replace(host, installed=tuple(replace(i, pod=True) for i in host.installed))
        for host in facts.state.hosts
    )
    return Facts(replace(facts.state, hosts=hosts), None, facts.in_use, facts.api)


def unreviewed(text: str) -> ReleaseNote:
    return replace(item(1), text=text)


def test_kubeadm_note_is_ruled_out_only_for_api_servers_that_are_units() -> None:
    note = unreviewed("kubeadm: the upgrade removes a label from control plane nodes.")
    assert evaluate_note(note, facts_of(), TABLES)[0] == "does not apply"
    assert evaluate_note(note, with_static_pods(facts_of()), TABLES)[0] == "needs review"


@pytest.mark.parametrize(
    ("text", "blocks"),
    [
        ("Windows nodes require containerd 2.0.", False),
        ("The kubelet rejects this setting on all nodes, including Windows.", True),
        ("Audit logs are now batched in time windows of one minute.", True),
        ("Action required for custom scheduler plugin developers: rename the method.", False),
        ("client-go: the discovery client was removed.", False),
        ("Action required for CSI driver authors. Administrators must update drivers.", True),
    ],
)
def test_unreviewed_note_blocks_unless_it_addresses_only_others(text: str, blocks: bool) -> None:
    assert evaluate_notes([unreviewed(text)], facts_of(), TABLES)[0].blocks == blocks


def test_cgroup_v1_notes_leave_the_finding_to_the_preflight_check() -> None:
    facts = facts_of()
    assert facts.state
    hosts = tuple(replace(host, cgroup_version=1) for host in facts.state.hosts)
    old = Facts(replace(facts.state, hosts=hosts), None, facts.in_use, facts.api)
    verdicts = evaluate_notes(notes("1.34.0", "1.35.0"), old, TABLES)
    assert [v.enforced_by for v in verdicts if v.verdict == "applies"] == ["PAWL-U009"] * 2
    assert list(note_findings(verdicts)) == []


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ("{volumes: [{name: a, hostPath: {path: /secret}}]}", None),
        ("{containers: [{env: [{name: secret, value: configMap}]}], serviceAccountName: ''}", None),
        ("{serviceAccountName: backup}", "spec.serviceAccountName"),
        ("{imagePullSecrets: [{name: registry}]}", "spec.imagePullSecrets"),
        ("{volumes: [{name: a, configMap: {name: b}}]}", "spec.volumes[0].configMap"),
        (
            "{containers: [{envFrom: [{secretRef: {name: b}}]}]}",
            "spec.containers[0].envFrom[0].secretRef",
        ),
    ],
)
def test_static_pod_note_applies_when_a_manifest_references_an_api_object(
    spec: str, field: str | None
) -> None:
    (pod,) = from_yaml(f"kind: Pod\nspec: {spec}\n".encode())
    references = tuple(api_references(pod, "/manifests/agent.yaml"))
    verdict, evidence = evaluate_note(
        item(131837), facts_of(("cp-1", {"api_references": references})), TABLES
    )
    assert verdict == ("applies" if field else "does not apply")
    if field:
        assert evidence == (f"the static pod in cp-1:/manifests/agent.yaml:2 uses {field}",)


@pytest.mark.parametrize(
    ("text", "title"),
    [
        ("ACTION REQUIRED:\n  \n  Removed a flag.", "Removed a flag."),
        ("- [Action Required] CSI drivers must change.", "CSI drivers must change."),
        ("**ACTION REQUIRED** for developers:\n  Rename it.", "for developers: Rename it."),
    ],
)
def test_title_is_the_first_informative_line(text: str, title: str) -> None:
    assert unreviewed(text).title == title


def test_mirror_pods_and_configz_decide_notes_without_ssh() -> None:
    by_pr = {pr: note for note in notes("1.30.0", "1.37.0") for pr in note.prs}
    runtime_config, event_qps, kubelet_flag = by_pr[138572], by_pr[117119], by_pr[122082]
    facts = facts_of(from_api=True)
    for note in (runtime_config, event_qps):
        assert evaluate_note(note, facts, TABLES)[0] == "does not apply"
    verdict, (reason,) = evaluate_note(kubelet_flag, facts, TABLES)
    assert verdict == "needs review"
    assert "the API does not show kubelet flags" in reason

    enabled = facts_of(("cp-1", flag("--runtime-config=api/all", "kube-apiserver")), from_api=True)
    assert evaluate_note(runtime_config, enabled, TABLES)[0] == "applies"
    hidden = facts_of(("cp-1", {"partly_read": ("kube-apiserver",)}), from_api=True)
    assert decide(runtime_config, hidden) is None
    no_configz = Facts(facts.state, None, tuple(u for u in facts.in_use if u.host != "worker-1"))
    assert decide(event_qps, no_configz) is None

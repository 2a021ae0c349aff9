"""Release notes: extraction, deduplication and evaluation against cluster facts."""

import dataclasses
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.check.adapters.manifests import changelogs
from pawl.check.adapters.manifests.api_usage import uses
from pawl.check.changelog.applicability import Facts, Use, evaluate_note, evaluate_notes
from pawl.check.changelog.facts import ApiFacts
from pawl.check.changelog.parse import between, missing_release
from pawl.check.changelog.render import markdown, page
from pawl.check.changelog.shipped import urgent
from pawl.cli.check.changelog import changelog as command
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node, Unread
from pawl.core.model.facts.host_config import FlagUse, HostUse
from pawl.core.model.findings import Severity
from pawl.core.model.release_notes import Acknowledgement, Checklist, EvaluatedNote, ReleaseNote
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.checks.notes import note_findings
from pawl.core.release_data.store import default_release_data
from support.cluster_states import cluster

NOTES = """\
<!-- BEGIN MUNGE: GENERATED_TOC -->
- [v1.37.1](#v1371)
<!-- END MUNGE: GENERATED_TOC -->

# v1.37.1

## Downloads for v1.37.1

filename | sha512 hash
-------- | -----------

## Changes by Kind

### Bug or Regression

- Fixed a crash that no longer happens ([#3](URL/3)) [SIG Node]
- Removed the `--boot-id-file` flag of kubelet ([#10](URL/10)) [SIG Node]

# v1.37.0

## Urgent Upgrade Notes

### (No, really, you MUST read this before you upgrade)

- ACTION REQUIRED: kubelet: the effective configuration is logged.
  Restrict `nodes/logs`. ([#11](URL/11)) [SIG Auth and Node]

## Changes by Kind

### Feature

- Something new ([#12](URL/12)) [SIG Apps]

### Other (Cleanup or Flake)

- Removed the `--boot-id-file` flag of kubelet ([#10](URL/10)) [SIG Node]
- Removed the `GangScheduling` feature gate. ([#13](URL/13)) [SIG Scheduling]
- Dropped the API `scheduling.k8s.io/v1alpha2` entirely. ([#14](URL/14)) [SIG A, B and C]
- Kubeadm: removed the `v1beta3` API ([#15](URL/15)) [SIG Cluster Lifecycle]

## Dependencies

### Removed

- github.com/x/y: v1

# v1.37.0-rc.0

## Changes by Kind

### Other (Cleanup or Flake)

- Removed the `GangScheduling` feature gate. ([#13](URL/13)) [SIG Scheduling]
"""

NOTES = NOTES.replace("(URL/", "(https://github.com/kubernetes/kubernetes/pull/")

CURRENT = Version.parse("1.36.6")


def notes(to: str = "1.37.1") -> dict[int, ReleaseNote]:
    return {i.prs[0]: i for i in between([NOTES], CURRENT, Version.parse(to))}


def state(*flags: str, reachable: bool = True, runtime: str = "containerd://2.2.0") -> ClusterState:
    kubelet = Installed(component="kubelet", flags=flags)
    host = Host(name="w1", address="198.18.0.9", reachable=reachable, installed=(kubelet,))
    return ClusterState(
        cluster="c",
        taken_at=0.0,
        hosts=(host,),
        nodes=(Node(name="w1", os_image="Debian", runtime=runtime),),
    )


@pytest.mark.parametrize("sigs", ["", " [SIG Node]"])
@pytest.mark.parametrize("indent", ["", " ", "  "])
def test_indented_item_after_a_credit_is_a_note_of_its_own(indent, sigs) -> None:
    def credit(pr: int) -> str:
        return f"([#{pr}](https://example.com/{pr}), [@a](https://example.com/a)){sigs}"

    text = (
        "# v1.37.0\n\n## Urgent Upgrade Notes\n\n"
        f" - Rename a metric:\n  - in alerts\n  - in dashboards {credit(1)}\n"
        f"{indent}- Pods can fail to start. {credit(2)}\n"
    )
    assert [(i.prs, i.text) for i in between([text], CURRENT, Version(1, 37, 0))] == [
        ((1,), "Rename a metric:\n  - in alerts\n  - in dashboards"),
        ((2,), "Pods can fail to start."),
    ]


@pytest.mark.parametrize(
    ("section", "final", "version"),
    [
        ("Urgent Upgrade Notes", "Removed a state file. (#123, @a)", "1.37.0"),
        ("Urgent Upgrade Notes", "The state file is gone. (#123, @a)", "1.37.0"),
        ("Bug or Regression", "Removed a state file. (#123, @a)", "1.37.0-rc.0"),
        ("Bug or Regression", "The state file is gone. (#123, @a)", "1.37.0-rc.0"),
        ("Feature", "Something else. (#456, @a)", "1.37.0-rc.0"),
    ],
)
def test_urgent_note_of_a_pre_release_is_listed_once(section, final, version) -> None:
    text = (
        f"# v1.37.0\n\n## {section}\n\n- {final}\n\n"
        "# v1.37.0-rc.0\n\n## Urgent Upgrade Notes\n\n- Removed a state file. (#123, @a)\n"
    )
    found = between([text], CURRENT, Version(1, 37, 0))
    assert [(i.version, i.prs) for i in found if i.category == "urgent"] == [(version, (123,))]
    assert between([text], Version(1, 37, 0), Version(1, 37, 1)) == ()


def test_relevant_notes_are_found_once_with_section_pr_and_sig() -> None:
    found = notes()
    assert set(found) == {10, 11, 13, 14, 15}
    assert found[11].category == "urgent"
    assert found[11].sigs == ("Auth", "Node")
    assert "Restrict `nodes/logs`." in found[11].text
    assert found[13].section == "Other (Cleanup or Flake)"
    assert found[14].sigs == ("A", "B", "C")
    assert found[10].links == ("https://github.com/kubernetes/kubernetes/pull/10",)
    assert (found[10].version, found[10].also) == ("1.37.0", ("1.37.1",))


@pytest.mark.parametrize(
    ("section", "text", "category"),
    [
        ("Deprecation", "The `--x` kubelet flag is deprecated and will be removed", "deprecation"),
        ("Deprecation", "Remove deprecated feature gates `A` and `B`", "removal"),
        ("Deprecation", "`x/v1beta1` will no longer be served starting in 1.25", "deprecation"),
        ("Deprecation", "`x/v1alpha1` is no longer served", "removal"),
        ("API Change", "`A` is GA. The feature gate will be removed in 1.26", "deprecation"),
        ("API Change", "`A` may be removed; the flag `--a` is removed now", "removal"),
    ],
)
def test_deprecations_are_distinguished_from_removals(
    section: str, text: str, category: str
) -> None:
    notes = f"# v1.37.0\n\n## Changes by Kind\n\n### {section}\n\n- {text}. ([#7](URL/7))\n"
    (item,) = between(
        [notes.replace("(URL/", "(https://x/pull/")], CURRENT, Version.parse("1.37.0")
    )
    assert item.category == category


def test_missing_sigs_are_taken_from_alpha_releases() -> None:
    """The release notes of v1.24.0 list no SIGs."""
    bare = re.sub(r" \[SIG [^\]]*\]$", "", NOTES, flags=re.M)
    alpha = "# v1.37.0-alpha.1\n\n### Feature\n\n- X ([#13](https://x/pull/13)) [SIG A, B, and C]\n"
    found = {i.prs[0]: i.sigs for i in between([bare + alpha], CURRENT, Version.parse("1.37.0"))}
    assert (found[13], found[14]) == (("A", "B", "C"), ())


def test_notes_are_bounded_by_exact_versions() -> None:
    assert not between([NOTES], Version.parse("1.37.1"), Version.parse("1.37.9"))
    only = between([NOTES], Version.parse("1.37.0"), Version.parse("1.37.1"))
    assert [(i.version, i.prs) for i in only] == [("1.37.1", (10,))]


@pytest.mark.parametrize(
    ("since", "to", "what"),
    [
        ("1.36.9999", "1.37.9999", ""),
        ("1.36.9999", "1.37.1", ""),
        ("1.36.9999", "1.37.2", "v1.37.2"),
        ("1.37.0", "1.37.9999", ""),
        ("1.37.1", "1.37.3", "v1.37.3"),
    ],
)
def test_changelog_older_than_the_release_is_incomplete(since: str, to: str, what: str) -> None:
    bounds = Version.parse(since), Version.parse(to)
    assert missing_release(NOTES, *bounds, Minor(1, 37)) == what
    only_a_candidate = NOTES.replace("# v1.37.0\n", "# v1.37.0-rc.1\n")
    if bounds[0].minor < 37:
        assert missing_release(only_a_candidate, *bounds, Minor(1, 37)) == "v1.37.0"


def test_outdated_changelog_falls_back_to_shipped_urgent_notes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old = NOTES.replace("# v1.37.0\n", "# v1.37.0-rc.1\n").replace(
        "# v1.37.1\n", "# v1.37.0-rc.2\n"
    )
    (tmp_path / "CHANGELOG-1.37.md").write_text(old)
    (tmp_path / "CHANGELOG-1.36.md").write_text("# v1.36.0\n")
    acks = tmp_path / "waivers.yaml"
    assert command("1.36", "1.37", source=str(tmp_path), waivers=acks) == 2
    output = capsys.readouterr().out
    assert "has no notes for v1.37.0" in output
    assert "138572-57d9d1" in output


def test_evidence_names_the_host_the_flag_the_gate_and_the_object() -> None:
    facts = Facts(
        state("--boot-id-file=/x", "--feature-gates=GangScheduling=true"),
        (Use("scheduling.k8s.io/v1alpha2", "Workload", "a.yaml:3"),),
    )
    found = notes()
    for pr, expected in ((10, "kubelet on w1 runs with --boot-id-file"),
                     (13, "kubelet on w1 sets GangScheduling=true"),
                     (14, "a.yaml:3 uses scheduling.k8s.io/v1alpha2 Workload")):  # fmt: skip
        verdict, evidence = evaluate_note(found[pr], facts, default_release_data())
        assert verdict == "applies"
        assert expected in evidence


def in_use(host: Host, **fields: object) -> HostUse:
    """Return fully collected usage data for a host of `cluster`."""
    binaries = WORKER if "worker" in host.roles else CONTROL_PLANE
    flags = tuple(FlagUse(component=c, flag="--v=2", path="/x.env", line=1) for c in binaries)
    return replace(HostUse(host=host.name, flags=flags), **fields)


HOSTS = [h for h in cluster().hosts if {"control-plane", "worker"} & set(h.roles)]
ALL_READ = Facts(cluster(), (), tuple(map(in_use, HOSTS)))


def test_note_does_not_apply_only_if_facts_rule_it_out() -> None:
    found = notes()
    for pr in (10, 13, 14, 15):
        assert evaluate_note(found[pr], ALL_READ, default_release_data())[0] == "does not apply", pr
    assert evaluate_note(found[11], ALL_READ, default_release_data())[0] == "needs review"


def facts_with(**fields: object) -> Facts:
    return dataclasses.replace(ALL_READ, **fields)  # type: ignore[arg-type]


UNKNOWN_NODE = Node(name="unknown-node", os_image="Debian")
DENIED = in_use(HOSTS[0], unread=(Unread(source="/x", why="denied"),))
REST = tuple(map(in_use, HOSTS[1:]))
NOT_READ = {
    "no facts at all": Facts(),
    "a saved state holds the flags of one file": facts_with(in_use=None),
    "one host": facts_with(in_use=REST),
    "a host of which nothing was found": facts_with(in_use=(in_use(HOSTS[0], flags=()), *REST)),
    "one file": facts_with(in_use=(DENIED, *REST)),
    "a node that is none of the hosts": facts_with(
        state=replace(cluster(), nodes=(*cluster().nodes, UNKNOWN_NODE))
    ),
    "the nodes": facts_with(state=replace(cluster(), nodes=())),
}


@pytest.mark.parametrize("pr", [10, 13])
@pytest.mark.parametrize("facts", NOT_READ.values(), ids=NOT_READ)
def test_unread_flags_and_gates_require_manual_review(facts: Facts, pr: int) -> None:
    assert evaluate_note(notes()[pr], facts, default_release_data())[0] == "needs review"


def test_unread_objects_and_binaries_require_manual_review() -> None:
    found = notes()
    for facts in (facts_with(uses=None), facts_with(uses_unread=("x.yaml:1: is a template",))):
        assert evaluate_note(found[14], facts, default_release_data())[0] == "needs review"
    made = tuple(replace(h, installed=()) for h in cluster().hosts)  # kubeadm uses static pods
    facts = facts_with(state=replace(cluster(), hosts=made))
    assert evaluate_note(found[15], facts, default_release_data())[0] == "needs review"
    windows = ReleaseNote(id="1", version="1.37.0", section="Bug", category="removal",
                   text="Removed the Windows `winkernel` mode")  # fmt: skip
    for image, verdict in (("Debian", "does not apply"), ("", "needs review")):
        nodes = tuple(replace(n, os_image=image) for n in cluster().nodes)
        facts = facts_with(state=replace(cluster(), nodes=nodes))
        assert evaluate_note(windows, facts, default_release_data())[0] == verdict


@pytest.mark.parametrize(
    "text",
    [
        "Removed the feature gates `GangScheduling` and `SomethingUnheardOf`.",
        "Removed the feature gate SomethingUnheardOf and the `--boot-id-file` flag.",
        "Removed the `--boot-id-file` flag and the metric node_boot_total.",
        "Removed the `--boot-id-file` flag; `spec.bootID` is no longer set.",
        "`KMSv1` is deprecated and will go. Set `--feature-gates=KMSv1=true` to use it.",
        "Removed the `GangScheduling` gate: the feature is now enabled by default.",
        "Removed the `--boot-id-file` flag and `v1alpha7` of its configuration.",
        "Removed `admission.k8s.io/v1beta1`.",
        "Removed the `GangScheduling` feature gate, which may break plugins.",
    ],
)
def test_note_with_unchecked_references_requires_manual_review(text: str) -> None:
    notes = f"# v1.37.0\n\n### Other\n\n- {text} ([#7](https://x/pull/7))\n"
    (item,) = between([notes], CURRENT, Version.parse("1.37.0"))
    verdict, evidence = evaluate_note(item, ALL_READ, default_release_data())
    assert verdict == "needs review", evidence


WORKLOAD, FLOWS = "scheduling.k8s.io", "flowcontrol.apiserver.k8s.io"


@pytest.mark.parametrize(
    ("text", "used", "verdict"),
    [
        (f"Promoted to `{WORKLOAD}/v1beta1`. Remove all `v1alpha2` objects",
         f"{WORKLOAD}/v1alpha2 Workload", "applies"),
        ("Workload is promoted: remove all v1alpha2 objects",
         f"{WORKLOAD}/v1alpha2 Workload", "applies"),
        (f"Promoted to `{WORKLOAD}/v1beta1`. Remove all `v1alpha2` objects",
         f"{WORKLOAD}/v1beta1 Workload", "does not apply"),
        (f"`{FLOWS}/v1beta3` is no longer served; use `{FLOWS}/v1`",
         f"{FLOWS}/v1beta3 FlowSchema", "applies"),
        (f"`{FLOWS}/v1beta3` is no longer served; use `{FLOWS}/v1`",
         f"{FLOWS}/v1 FlowSchema", "does not apply"),
        (f"The v1beta3 version of {FLOWS} is removed, v1 stays",
         f"{FLOWS}/v1beta3 FlowSchema", "applies"),
        ("Removed a field of `batch/v1`", "batch/v1 Job", "applies"),
        ("Workload is gone in its old version", f"{WORKLOAD}/v1alpha2 Workload", "applies"),
        ("Workload is gone in its old version", f"{WORKLOAD}/v1beta1 Workload", "needs review"),
        ("Removed a field of `batch/v1`", "apps/v1 Deployment", "needs review"),
    ],
)  # fmt: skip
def test_api_note_matches_only_the_removed_version(text: str, used: str, verdict: str) -> None:
    item = ReleaseNote(
        id="1", version="1.37.0", section="API Change", category="removal", text=text
    )
    api, kind = used.split()
    assert (
        evaluate_note(item, facts_with(uses=(Use(api, kind, "a.yaml:1"),)), default_release_data())[
            0
        ]
        == verdict
    )
    alone = Facts(None, (Use(api, kind, "a.yaml:1"),))  # manifests without a cluster count too
    assert (evaluate_note(item, alone, default_release_data())[0] == "applies") == (
        verdict == "applies"
    )


@pytest.mark.parametrize(
    ("section", "text", "category"),
    [
        ("Bug or Regression", "With one CA `--requestheader-allowed-names` must be specified",
         "breaking"),
        ("Bug or Regression", "Rotated logs: `--audit-log-maxage` now defaults to 366", "breaking"),
        ("Bug or Regression", "`kubectl exec POD CMD` is no longer supported", "breaking"),
        ("Bug or Regression", "`a_long_gauge` was removed from the codebase", "removal"),
        ("API Change", "The field `cacheType` is required", "breaking"),
        ("API Change", "A GA feature, which may break workloads with SELinux", "breaking"),
        ("Feature", "Potentially breaking change: polls every 10 s", "breaking"),
        ("Feature", "The storage version is v1. Downgrading to 1.33 is not supported", "breaking"),
        ("Feature", "Locked the feature gate `ExecProbeTimeout` to true", "removal"),
        ("Other (Cleanup or Flake)", "The configuration is now validated strictly", "breaking"),
        ("API Change", "`--leader-elect-resource-lock` other than `leases` is rejected",
         "breaking"),
        ("Other (Cleanup or Flake)", "`kubectl run --generator` is gone", "removal"),
        ("Feature", "Disabled the `Foo` gate by default", "breaking"),
        ("Feature", "The git-repo volume plugin has been disabled by default", "breaking"),
        ("API Change", "Disallow `k8s.io` keys in structured authentication", "breaking"),
        ("Metrics", "Following metrics have been turned off: `a_long_gauge`", "removal"),
        ("Feature", "Renamed `a_long_gauge` to `b_long_gauge`", "breaking"),
        ("Feature", "Introduced the alpha `Foo` feature gate (disabled by default)", ""),
        ("Feature", "When a Pod is rejected, the scheduler records the plugin", ""),
        ("Bug or Regression", "Fixed a bug where `timeout` of 1.30 was no longer respected", ""),
        ("Bug or Regression", "Reverted a change to avoid breaking clients", ""),
        ("Bug or Regression", "Fixed a crash that no longer happens", ""),
        ("Feature", "The new `X` feature gate must be enabled to use it", ""),
    ],
)  # fmt: skip
def test_breaking_changes_are_found_in_every_section(
    section: str, text: str, category: str
) -> None:
    notes = (
        f"# v1.37.0\n\n## Changes by Kind\n\n### {section}\n\n- {text}. ([#7](https://x/pull/7))\n"
    )
    found = between([notes], CURRENT, Version.parse("1.37.0"))
    assert [i.category for i in found] == [category] * bool(category)


def test_breaking_note_blocks_only_where_it_applies() -> None:
    item = ReleaseNote(id="1", version="1.37.0", section="Bug", category="breaking", text="t")
    assert EvaluatedNote(item=item, verdict="applies").blocks
    assert not EvaluatedNote(item=item, verdict="applies", acknowledged="Ada").blocks
    assert not EvaluatedNote(item=item, verdict="needs review").blocks


def test_change_of_default_is_not_ruled_out_by_an_unset_gate() -> None:
    item = ReleaseNote(
        id="1", version="1.36.0", section="API Change", category="removal", prs=(1,),
        text="The `StrictIPCIDRValidation` feature gate is enabled by default: API fields no "
        "longer allow leading zeros.",
    )  # fmt: skip
    assert (
        evaluate_note(item, Facts(state("--v=2"), ()), default_release_data())[0] == "needs review"
    )


def test_urgent_note_blocks_until_it_is_acknowledged_by_name() -> None:
    items = tuple(notes().values())
    facts = Facts(state("--v=2"), ())
    blocked = Checklist(
        source="1.36", target="1.37", notes=evaluate_notes(items, facts, default_release_data())
    )
    assert [j.item.prs for j in blocked.open] == [(11,)]
    (finding,) = note_findings(blocked.open)
    assert finding.severity is Severity.BLOCKER
    assert blocked.open[0].item.id in finding.remedy
    ack = Acknowledgement(item=blocked.open[0].item.id, by="Ada", at="2026-11-24", note="done")
    free = Checklist(
        source="1.36",
        target="1.37",
        notes=evaluate_notes(items, facts, default_release_data(), [ack]),
    )
    assert not free.open
    assert "acknowledged by Ada on 2026-11-24: done" in markdown(free)
    assert "Ada" in page(free)
    assert "<script" not in page(free)


def test_command_reads_offline_and_keeps_acknowledgements(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "CHANGELOG-1.37.md").write_text(NOTES)
    acks = tmp_path / "waivers.yaml"
    run = {"source": str(tmp_path), "waivers": acks}
    assert command("1.36", "1.37", **run) == 2  # type: ignore[arg-type]
    found = notes()[11].id
    with pytest.raises(ConfigError, match="--by"):
        command("1.36", "1.37", ack=(found,), **run)  # type: ignore[arg-type]
    assert command("1.36", "1.37", ack=(found,), by="Ada", **run) == 0  # type: ignore[arg-type]
    assert capsys.readouterr().out.endswith(f"\nAda acknowledged {found} in {acks}\n")
    assert command("1.36", "1.37", **run) == 0  # type: ignore[arg-type]
    assert command("1.98", "1.99", **run) == 3  # type: ignore[arg-type]
    assert "Not read" in capsys.readouterr().out
    with pytest.raises(ConfigError, match="not newer than"):
        command("1.37", "1.36", **run)  # type: ignore[arg-type]


def test_unreadable_manifest_is_reported_and_others_are_still_used(tmp_path: Path) -> None:
    """A manifest that could not be read must not rule out a note."""
    file = tmp_path / "x.yaml"
    cron = "apiVersion: batch/v1\nkind: CronJob\n"
    for encoding in ("utf-8", "utf-16"):
        file.write_text("# words\n---\n" + cron, encoding=encoding)
        assert uses((str(tmp_path),)) == ((Use("batch/v1", "CronJob", f"{file}:3"),), ())
    (tmp_path / "y.yaml").write_text(cron)
    for hole, why in (
        ("apiVersion: [1\n", "line"),
        ("apiVersion: {{ .api }}\nkind: CronJob\n", "is a template"),
        ("{{- if x }}\nkind: CronJob\n{{- end }}\n", "is a template"),
    ):
        file.write_text(cron + "---\n" + hole)
        found, unread = uses((str(tmp_path),))
        assert [u.where for u in found] == [f"{file}:1", f"{tmp_path}/y.yaml:1"]
        assert len(unread) == 1
        assert unread[0].startswith(f"{file}:")
        assert why in unread[0] or why == "line"
    with pytest.raises(ConfigError, match="no such file"):
        uses((str(tmp_path / "absent"),))


def test_notes_are_still_shown_when_the_tree_contains_a_chart(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "CHANGELOG-1.37.md").write_text(NOTES)
    (tmp_path / "ingress.yaml").write_text("{{- if x }}\napiVersion: v1\n{{- end }}\n")
    run = {"source": str(tmp_path), "manifests": (str(tmp_path),), "waivers": tmp_path / "acks"}
    ack = {"ack": (notes()[11].id,), "by": "Ada"}
    assert command("1.36", "1.37", **run, **ack) == 0  # type: ignore[arg-type]
    assert command("1.36", "1.37", **run) == 3  # type: ignore[arg-type]
    output = capsys.readouterr().out
    assert "ingress.yaml:1: is a template" in output
    assert "Dropped the API" in output
    assert command("1.36", "1.37", **run, output="html") == 3  # type: ignore[arg-type]
    assert "ingress.yaml:1: is a template" in capsys.readouterr().out


def test_json_manifests_are_evidence_and_external_symlinks_are_reported(tmp_path: Path) -> None:
    apps, shared = tmp_path / "apps", tmp_path / "shared"
    for directory in (apps, shared):
        directory.mkdir()
        (directory / "x.yml").touch()
    (apps / "out").symlink_to(shared)
    (apps / "round").symlink_to(apps)
    (apps / "tsconfig.json").write_text("{ // words\n}")
    one = '{"apiVersion": "v1", "kind": "Pod"}'
    (apps / "a.json").write_text(f"{one}\n{one}\n")
    (apps / "b.json").write_text("[{apiVersion: v1, kind: Pod}]")
    found, unread = uses((str(apps),))
    assert {(u.kind, u.where.removeprefix(f"{apps}/")) for u in found} == {
        ("Pod", "a.json:1"), ("Pod", "a.json:2"), ("Pod", "b.json:1"),
    }  # fmt: skip
    assert [u.removeprefix(f"{apps}/").partition(":")[0] for u in unread] == ["out"]
    (shared / "a.json").write_text(one)
    assert uses((str(apps), str(shared)))[1] == ()
    (apps / "b.json").write_text("{ // words\n" + one[1:])
    assert [u.rpartition("/")[2].partition(":")[0] for u in uses((str(apps),))[1]] == [
        "b.json", "out",
    ]  # fmt: skip


def test_long_evidence_lists_are_truncated() -> None:
    where = tuple(Use("scheduling.k8s.io/v1alpha2", "Workload", f"{i}.yaml:1") for i in range(300))
    _, evidence = evaluate_note(notes()[14], Facts(uses=where), default_release_data())
    assert len(evidence) == 11
    assert evidence[-1] == "and 290 more"


@pytest.mark.parametrize("text", [b"", b"<html>404</html>", b"\xff\xfe#\x00", b"# words\n"])
def test_invalid_changelog_is_reported_as_unread(
    text: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "CHANGELOG-1.37.md").write_bytes(text)
    acks = tmp_path / "waivers.yaml"
    assert command("1.36", "1.37", source=str(tmp_path), waivers=acks) == 2
    output = capsys.readouterr().out
    assert "**Not read:** " in output
    assert "138572-57d9d1" in output
    (tmp_path / "CHANGELOG-1.37.md").write_text(f"\ufeff{NOTES}", encoding="utf-8")
    command("1.36", "1.37", source=str(tmp_path), waivers=acks)
    assert "Not read" not in capsys.readouterr().out
    with pytest.raises(ConfigError, match=r"1\.37\.1 is not newer than 1\.37 \(its latest patch\)"):
        command("1.37", "1.37.1", source=str(tmp_path), waivers=acks)
    with pytest.raises(ConfigError, match="different major versions"):
        command("1.36", "2.0", source=str(tmp_path), waivers=acks)


def test_note_id_in_help_example_exists() -> None:
    reported = re.search(r"changelog (\S+) (\S+) --ack (\S+)", command.__doc__ or "")
    assert reported
    since, to, name = reported.groups()
    notes = urgent(default_release_data(), Version.parse(f"{since}.0"), Version.parse(f"{to}.0"))
    assert name in [i.id for i in notes.items]


def test_changelog_is_not_fetched_over_plain_http() -> None:
    with pytest.raises(Unreachable, match="use https"):
        changelogs.read("1.37", "http://mirror.example/CHANGELOG")


def facts_without(component: str, api: ApiFacts) -> Facts:
    """Return facts for a fully read cluster in which no host has flags for the given component."""
    hosts = [in_use(host) for host in HOSTS]
    rest = [replace(u, flags=tuple(f for f in u.flags if f.component != component)) for u in hosts]
    return facts_with(in_use=tuple(rest), api=api)


@pytest.mark.parametrize("component", ["kube-proxy", "kube-scheduler", "kube-controller-manager"])
def test_component_found_on_no_host_may_still_set_a_gate(component: str) -> None:
    facts = facts_without(component, ApiFacts())
    why = f"the settings of {component} were not read"
    assert evaluate_note(notes()[13], facts, default_release_data()) == ("needs review", (why,))
    assert evaluate_note(notes()[10], facts, default_release_data())[0] == "does not apply", (
        "the note is about a kubelet flag"
    )


GATE = FlagUse(component="kube-proxy", flag="--feature-gates=GangScheduling=true", path="x")


@pytest.mark.parametrize(
    ("proxies", "verdict"),
    [
        ((), "does not apply"),
        ((HostUse(host="DaemonSet"),), "does not apply"),
        ((HostUse(host="DaemonSet", flags=(GATE,)),), "applies"),
        ((HostUse(host="DaemonSet", unread=DENIED.unread),), "needs review"),
    ],
)
def test_kube_proxy_daemonset_is_used_instead_of_host_data(
    proxies: tuple[HostUse, ...], verdict: str
) -> None:
    facts = facts_without("kube-proxy", ApiFacts(proxies=proxies))
    assert evaluate_note(notes()[13], facts, default_release_data())[0] == verdict

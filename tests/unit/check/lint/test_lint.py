"""`pawl lint`: detection, automatic fixes and report formats."""

import base64
import json
import os
import stat
from pathlib import Path
from xml.etree import ElementTree

import pytest
import yaml

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint import render, waive
from pawl.check.lint.finding import RULES, LintFinding, Report
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.lint.owners import parse
from pawl.cli.check.lint import lint as command
from pawl.core.documents.trees import Unparsable, from_yaml
from pawl.core.formats.yaml_header import peek, split
from pawl.core.formats.yaml_node import Node
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Severity
from pawl.core.model.waivers import decode as decode_waivers
from pawl.core.release_data.corrections import Corrections, decode_corrections
from pawl.core.release_data.store import ReleaseData, default_release_data
from support.cases import Case, cases, content
from support.paths import ROOT

CRONJOB = "apiVersion: batch/v1beta1\nkind: CronJob\nmetadata:\n  name: nightly\n"
ONE = '{"apiVersion": "batch/v1beta1", "kind": "CronJob", "spec": {}}'
PDB = (
    "# budget\napiVersion: 'policy/v1beta1'   # keep me\r\nkind: PodDisruptionBudget\n"
    "metadata: {name: web}\nspec:\n  selector: {matchLabels: {app: web}}\n"
)


def linted(text: str | bytes, target: str = "1.37", own: Corrections | None = None) -> Linter:
    linter = Linter(ManifestChecker(ReleaseData(own), target))
    linter.data(text.encode() if isinstance(text, str) else text, "x.yaml")
    return linter


def found(text: str | bytes, target: str = "1.37") -> list[tuple[str, int, str]]:
    return [(f.code, f.line, f.name) for f in linted(text, target).findings]


def report(linter: Linter, findings: tuple[LintFinding, ...] | None = None) -> Report:
    return Report(
        target="1.37",
        release_data_as_of="2026-10-28",
        findings=findings if findings is not None else tuple(linter.findings),
        not_read=tuple(linter.not_read),
        files=linter.files,
        objects=linter.objects,
    )


def test_removed_api_is_a_blocker_with_location_minor_and_replacement() -> None:
    (finding,) = linted("---\n# first\n" + CRONJOB).findings
    assert finding.severity is Severity.BLOCKER
    assert (finding.path, finding.line, finding.minor) == ("x.yaml", 3, "1.25")
    assert (finding.replacement, finding.change, finding.fixable) == ("batch/v1", "version", True)
    assert linted(CRONJOB, "1.24").findings[0].severity is not Severity.BLOCKER
    assert found(CRONJOB, "1.20") == []


@pytest.mark.parametrize(
    "text",
    [
        '{"apiVersion": "batch/v1beta1", "kind": "CronJob", "metadata": {"name": "nightly"}}',
        "{apiVersion: batch/v1beta1, kind: CronJob, metadata: {name: nightly}}",
        "--- {apiVersion: batch/v1beta1, kind: CronJob, metadata: {name: nightly}}\n",
        "  apiVersion: batch/v1beta1\n  kind: CronJob\n  metadata:\n    name: nightly\n",
        "apiVersion: v1\nkind: List\nitems:\n- apiVersion: batch/v1beta1\n  kind: CronJob\n"
        "  metadata:\n    name: nightly\n",
        "apiVersion: batch/v1beta1\nkind: CronJobList\nitems:\n- metadata:\n    name: nightly\n",
        "kind: CronJob\nmetadata:\n  name: nightly\napiVersion: &a batch/v1beta1\n",
        '"kind": "CronJob"\n"apiVersion": "batch/v1beta1"\nmetadata: {name: nightly}\n',
        "\ufeffapiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {name: nightly}\n",
        "%YAML 1.2\n---\napiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {name: nightly}\n",
        "base: &b\n  kind: CronJob\n<<: *b\napiVersion: batch/v1beta1\nmetadata: {name: nightly}\n",
        '{"kind":"List","apiVersion":"v1","items":[{"apiVersion":"batch/v1beta1","kind":"CronJob",'
        '"metadata":{"name":"nightly"}}]}',
        '{"kind":"Pod","apiVersion":"v1"}\n{"apiVersion":"batch/v1beta1","kind":"CronJob",'
        '"metadata":{"name":"nightly"}}',
        CRONJOB.replace("\n", "\r\n"),
    ],
)
def test_removed_api_is_found_in_every_document_form(text: str) -> None:
    linter = linted(text)
    assert [(f.code, f.name) for f in linter.findings] == [("api-removed", "nightly")]
    assert not linter.not_read


@pytest.mark.parametrize(
    "text",
    [
        'apiVersion: "batch\\/v1beta1"\nkind: CronJob\n',
        "apiVersion: batch/v1\nkind: CronJob\nspec: {}\napiVersion: batch/v1beta1\n",
        "apiVersion: batch/v1beta1\nkind: Nothing\nkind: CronJob\n",
    ],
)
def test_document_is_parsed_when_the_prefilter_is_unsure(text: str) -> None:
    """Covers an escape sequence and duplicate keys, where the last one wins as in kubectl."""
    assert [r for r, *_ in found(text)] == ["api-removed"]


def test_every_object_is_counted_once() -> None:
    typed = "apiVersion: batch/v1beta1\nkind: CronJobList\nitems:\n- metadata: {name: a}\n- {}\n"
    listed = "apiVersion: v1\nkind: List\nitems: [{kind: Pod, apiVersion: v1}, 3]\n"
    anchored = CRONJOB.replace("batch", "&a batch")
    for text, count in ((typed, 2), (listed, 1), (anchored, 1), ("\ufeff" + CRONJOB, 1)):
        assert linted(text).objects == count, text


def nested(opening: str, closing: str) -> str:
    return opening * 900 + closing * 900


@pytest.mark.parametrize(
    "text",
    [
        CRONJOB + f"x: {nested('[', ']')}\n",
        CRONJOB + f"x: {nested('{a: ', '}')}\n",
        CRONJOB + "x:\n  " + "- " * 900 + "a\n",
        f'{{"apiVersion": "batch/v1beta1", "kind": "CronJob", "x": {nested("[", "]")}}}',
        "apiVersion: v1\nkind: List\nitems:\n- "
        + "{kind: List, items: [" * 450
        + "{apiVersion: batch/v1beta1, kind: CronJob}"
        + "]}" * 450,
    ],
)
def test_deep_nesting_is_read(text: str) -> None:
    """PyYAML's composer recurses in C and crashes the process at about 50,000 levels."""
    assert [r for r, *_ in found(text)] == ["api-removed"]


def test_nesting_beyond_the_limit_of_libyaml_is_reported() -> None:
    (unread,) = linted(CRONJOB + "x: " + "[" * 60_000 + "]" * 60_000).not_read
    assert "nesting depth" in unread.why


def test_excessive_alias_expansion_is_rejected_like_kubectl() -> None:
    """Expanding every alias would produce 10^9 nodes."""
    rows = [f"l{i}: &l{i} [{','.join([f'*l{i - 1}'] * 10)}]\n" for i in range(1, 10)]
    linter = linted(CRONJOB + "l0: &l0 [x]\n" + "".join(rows))
    assert "aliases expand to more than 400,000 values" in linter.not_read[0].why
    assert linted(CRONJOB + "l0: &l0 [x]\n" + "".join(rows[:4])).findings


def test_yaml_tree_matches_standard_parser_semantics() -> None:
    """Merge keys (the first source and the explicit key win), aliases, nulls, keys of any kind."""
    text = (
        "a: &a {x: 1, y: &v 2}\nb: &b {x: 3, z: ~}\nc: {<<: [*a, *b], w: *v}\n"
        "d: {y: 9, <<: *a}\ne: {<<: *a, y: 9}\n? [q]\n: r\n'<<': s\nf: &f [*f, null, 'null', '']\n"
        "g: !!null x\nh: !!str null\n*v : i\n"
    )

    def shape(node: Node) -> object:
        if isinstance(node.value, dict):
            return {k: shape(v) for k, v in node.value.items()}
        return [shape(i) for i in node.items()] if isinstance(node.value, list) else node.value

    (document,) = from_yaml(text.encode())
    assert shape(document) == {
        "a": {"x": "1", "y": "2"},
        "b": {"x": "3", "z": None},
        "c": {"x": "1", "y": "2", "z": None, "w": "2"},
        "d": {"x": "1", "y": "9"},
        "e": {"x": "1", "y": "9"},
        "<<": "s",
        "f": [None, None, "null", ""],
        "g": None,
        "h": "null",
        "2": "i",
    }
    with pytest.raises(Unparsable, match="undefined alias 'no'") as unknown:
        list(from_yaml(b"a: 1\nb: *no\n", 7))
    assert unknown.value.line == 2


@pytest.mark.parametrize(
    ("outer", "line"),
    [
        ("apiVersion: v1\nkind: ConfigMap\ndata:\n  x: |\n%s", 5),
        ("apiVersion: example.com/v1\nkind: Bundle\nspec:\n  objects:\n  -\n%s", 6),
        ("apiVersion: v1\nkind: List\nitems:\n- kind: Set\n  apiVersion: a.b/v1\n  x:\n%s", 7),
        ("extraObjects:\n-\n%s", 3),
    ],
)
def test_embedded_objects_are_checked(outer: str, line: int) -> None:
    text = outer % "".join(f"    {row}\n" for row in [*CRONJOB.splitlines(), "spec: {}"])
    assert found(text) == [("api-removed", line, "nightly")]
    assert not linted(text).findings[0].fixable


def test_annotations_and_references_are_not_embedded_objects() -> None:
    last = json.dumps(yaml.safe_load(CRONJOB))
    for text in (
        f"apiVersion: v1\nkind: Pod\nmetadata:\n  annotations: {{last: '{last}'}}\n",
        "apiVersion: a.b/v1\nkind: X\nspec: {ref: {apiVersion: batch/v1beta1, kind: CronJob}}\n",
        "apiVersion: v1\nkind: ConfigMap\ndata:\n  x: |\n    {{ if }}\n"
        "    apiVersion: batch/v1beta1\n    kind: CronJob\n",
    ):
        assert found(text) == [], text


def test_objects_inside_a_secret_are_checked() -> None:
    data = base64.b64encode(CRONJOB.encode()).decode()
    text = f"apiVersion: v1\nkind: Secret\ndata:\n  x: {data}\n  y: '***'\n"
    assert found(text) == [("api-removed", 4, "nightly")]


def test_rules_other_than_api_removal_are_applied() -> None:
    assert found("apiVersion: batch/v1\nkind: CronJob\nspec: {}\n", "1.20")[0][0] == "api-too-new"
    off = "apiVersion: storage.k8s.io/v1beta1\nkind: VolumeAttributesClass\n"
    assert found(off, "1.31")[0][0] == "api-off-by-default"
    assert found("apiVersion: apps/v1\nkind: Deploymint\n")[0][0] == "api-unknown"
    assert found("apiVersion: example.com/v1\nkind: Deploymint\n") == []
    assert found("apiVersion: v1\nkind: Config\nclusters: []\n") == []  # a kubeconfig
    config = "apiVersion: kubescheduler.config.k8s.io/v1beta3\nkind: KubeSchedulerConfiguration\n"
    assert found(config, "1.29")[0][0] == "configuration-removed"
    assert found(config, "1.28") == []
    volume = "apiVersion: v1\nkind: PersistentVolume\nspec:\n  rbd: {image: x}\n"
    assert found(volume, "1.31") == [("volume-removed", 4, "")]
    assert found(volume, "1.30") == []
    pod = "apiVersion: v1\nkind: Pod\nspec:\n  volumes:\n  - gitRepo: {repository: x}\n"
    assert found(pod, "1.33") == [("volume-removed", 5, "")]
    assert "init container" in linted(pod).findings[0].message
    for key in ("gitRepo ", "'gitRepo'", '"gitRepo"'):
        assert found(pod.replace("gitRepo", key))[0][:2] == ("volume-removed", 5)
    assert found(pod, "1.32") == []


@pytest.mark.parametrize(
    ("api", "kind", "severity"),
    [
        ("apps/V1", "Deployment", "blocker"),
        ("V1", "Pod", "blocker"),
        ("networking.k8s.io/v1", "ingress", "blocker"),
        ("networking.k8s.io/v7", "Ingress", "blocker"),
        ("storage.k8s.io/v1", "Bucket", "warning"),
        ("v1", "DeploymentConfig", "warning"),
        ("skaffold/v4beta11", "Config", ""),
        ("v1alpha1", "ExtensionServiceConfig", ""),
        ("0.1.0", "Deployment", ""),
        ("2015-06-15", "Job", ""),
        ("example.com/v1", "Deployment", ""),
    ],
)
def test_unknown_kind_severity_depends_on_the_api_group(api: str, kind: str, severity: str) -> None:
    """It is a blocker only if it cannot be a custom resource. Other tools also use apiVersion."""
    findings = linted(f"apiVersion: {api}\nkind: {kind}\n").findings
    assert [str(f.severity) for f in findings] == [severity] * bool(severity)


def test_removed_fields_are_found_with_their_line() -> None:
    service = "apiVersion: v1\nkind: Service\nmetadata: {name: s}\nspec:\n  topologyKeys: ['*']\n"
    assert found(service) == [("field-removed", 5, "s")]
    assert found(service, "1.21") == []
    deployment = (
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d, clusterName: x}\nspec:\n"
        "  template:\n    spec:\n      volumes:\n      - ephemeral:\n          readOnly: true\n"
    )
    assert [r for r, *_ in found(deployment)] == ["field-removed", "field-removed"]
    ingress = (
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: i}\nspec:\n  rules:\n"
        "  - http:\n      paths:\n      - path: /\n"
    )
    assert found(ingress) == [("field-required", 8, "i")]
    assert found(ingress.replace("path: /", "{path: /, pathType: Exact}")) == []
    two = ingress.replace(
        "- path: /", "- {path: /a, pathType: Exact, backend: {}}\n      - backend: {}"
    )
    assert found(two) == [("field-required", 9, "i")]


@pytest.mark.parametrize("null", ["", "null", "~"])
def test_required_field_that_is_null_is_reported(null: str) -> None:
    ingress = (
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: i}\nspec:\n  rules:\n"
        f"  - http:\n      paths:\n      - backend: {{}}\n        pathType: {null}\n"
    )
    binding = (
        "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicyBinding\n"
        f"metadata: {{name: b}}\nspec:\n  validationActions: [Deny]\n  policyName: {null}\n"
    )
    for manifest in (ingress, binding):
        assert [rule for rule, *_ in found(manifest)] == ["field-required"]


def body_with_path(path: str) -> object:
    """Return a body that contains exactly one path: "spec.volumes[].x" -> {spec: {volumes: …}}."""
    head, _, rest = path.partition(".")
    inner = body_with_path(rest) if rest else "x"
    if head.endswith("[]"):
        return {head[:-2]: [inner]}
    return {head[:-2]: {"k": inner}} if head.endswith("{}") else {head: inner}


class AlwaysParsingChecker(ManifestChecker):
    """The same rules without the prefilter."""

    def needs_parsing(self, api_version: str, kind: str, text: bytes) -> bool:
        return True


def test_prefilter_never_hides_a_finding() -> None:
    """Check every field in the table, both present and with only its parent, in YAML and JSON."""
    prefiltered, parsed = (
        ManifestChecker(default_release_data(), "1.37"),
        AlwaysParsingChecker(default_release_data(), "1.37"),
    )
    compared = 0
    for change in default_release_data().fields:
        for kind, paths in change.where.items():
            group, version, name = kind.split("/") if kind != "*" else ("apps", "v1", "Deployment")
            for path in paths:
                for body in (
                    body_with_path(path),
                    body_with_path(path.rpartition(".")[0] or "spec"),
                ):
                    assert isinstance(body, dict)
                    api = f"{group}/{version}" if group else version
                    document = {"apiVersion": api, "kind": name, **body}
                    for text in (yaml.safe_dump(document), json.dumps(document)):
                        one, two = Linter(prefiltered), Linter(parsed)
                        one.data(text.encode(), "x")
                        two.data(text.encode(), "x")
                        assert one.findings == two.findings, text
                        compared += bool(two.findings)
    assert compared > 200


@pytest.mark.parametrize("case", cases("lint"), ids=lambda c: c.path.name)
def test_prefilter_hides_nothing_in_regression_cases(case: Case) -> None:
    for target in ("1.16", "1.25", "1.37"):
        for name, data in content(case.path).items():
            prefiltered, parsed = (
                Linter(checker_class(default_release_data(), target))
                for checker_class in (ManifestChecker, AlwaysParsingChecker)
            )
            prefiltered.data(data, name)
            parsed.data(data, name)
            assert prefiltered.findings == parsed.findings


def test_unreadable_input_makes_the_result_incomplete() -> None:
    for text in ("kind: CronJob\napiVersion: batch/v1beta1\n\tbad: [\n", "{{ if .x }}\nkind: A\n"):
        linter = linted(text)
        assert linter.not_read, text
        assert report(linter, ()).exit_code == 3


@pytest.mark.parametrize("text", ["", "\n \n"])
def test_empty_stdin_is_reported_as_a_possible_upstream_failure(text: str) -> None:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.standard_input(text.encode())
    assert "may have failed" in linter.not_read[0].why


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (b"a: 1\napiVersion: [1, 2\nbar: {x\n", 3),
        (CRONJOB.encode() + b"---\napiVersion: [1\n", 7),
        (b"\0GITCRYPT\0\x8f", 1),
        (b"\x00\x01\x02\x03", 1),
        (b"\xff\xfea", 1),
    ],
)
def test_broken_yaml_without_a_kind_is_not_read(text: bytes, line: int) -> None:
    (unread,) = linted(text).not_read
    assert abs(unread.line - line) <= 1


ENC = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"


@pytest.mark.parametrize(
    ("text", "tool"),
    [
        (b"\0GITCRYPT\0\x8f\n---\n\0", "git-crypt"),
        ("$ANSIBLE_VAULT;1.2;AES256;prod\n3038\n", "Ansible Vault"),
        (f"apiVersion: {ENC}\nkind: {ENC}\nsops:\n    mac: {ENC}\n", "SOPS"),
        (f'{{"apiVersion": "{ENC}", "kind": "{ENC}", "sops": {{"mac": "{ENC}"}}}}', "SOPS"),
        (f'{{\n\t"data": "{ENC}",\n\t"sops": {{\n\t\t"mac": "{ENC}"\n\t}}\n}}', "SOPS"),
    ],
    ids=["git-crypt", "vault", "sops-yaml", "sops-json", "sops-binary"],
)
def test_encrypted_file_is_reported_with_its_tool(text: str | bytes, tool: str) -> None:
    (unread,) = linted(text).not_read
    assert unread.why.startswith(f"is encrypted with {tool}")


def test_partly_encrypted_sops_file_is_checked_and_noted() -> None:
    linter = linted(f"{CRONJOB}data: {{a: '{ENC}'}}\nsops:\n    mac: {ENC}\n")
    assert ([f.code for f in linter.findings], linter.not_read) == (["api-removed"], [])
    assert "encrypted with SOPS" in linter.notes[0]


@pytest.mark.parametrize(
    ("text", "line", "why"),
    [
        (ONE.replace("{}", '"\xff"').encode("latin-1"), 1, "not UTF-8"),
        (CRONJOB.encode() + b"  x: \xe9\n", 5, "not UTF-8"),
        (CRONJOB.encode("utf-16-le"), 1, "UTF-16 without a byte order mark"),
        (b'{"kind":"Pod","apiVersion":"v1"}\n{"kind":"Pod","apiVersion":', 2, "not valid JSON"),
        (
            b'{\n // "v1" of\n "apiVersion": "batch/v1beta1", "kind": "CronJob"}',
            1,
            "not valid JSON",
        ),
        (b"apiVersion: batch/{{ .v }}\nkind: CronJob\n", 1, "is a template"),
        (b'apiVersion: "{{ .x }}"\nkind: CronJob\n', 1, "is a template"),
        (b'apiVersion: batch/v1\nkind: "{{ .x }}"\n', 1, "is a template"),
        (b'- apiVersion: batch/v1\n  kind: "{{ .x }}"\n', 1, "is a template"),
    ],
)
def test_unread_input_is_reported_with_line_and_reason(text: bytes, line: int, why: str) -> None:
    linter = linted(text)
    (unread,) = linter.not_read
    assert (unread.line, why in unread.why) == (line, True), unread
    assert not linter.findings


def test_number_that_overflows_a_float_is_accepted() -> None:
    text = '{"apiVersion": "batch/v1beta1", "kind": "CronJob", "x": 1e999999}'
    assert [r for r, *_ in found(text)] == ["api-removed"]


def test_flow_style_documents_have_correct_line_numbers() -> None:
    assert found('{"a": 1}\n---\n\n{apiVersion: batch/v1beta1, kind: CronJob}\n')[0][1] == 4


def test_yaml_that_is_not_a_manifest_is_clean() -> None:
    for text in ("replicas: 1\nimage: {tag: !x v1}\n", "# only\n---\n# words\n", ""):
        assert not linted(text).not_read, text


def test_templated_api_version_is_not_read() -> None:
    linter = linted("apiVersion: {{ .Values.api }}\nkind: CronJob\nmetadata:\n  name: {{ .x }}\n")
    assert "is a template" in linter.not_read[0].why


def test_utf_16_is_read() -> None:
    assert [f[0] for f in found(CRONJOB.encode("utf-16"))] == ["api-removed"]


def test_top_level_list_is_read() -> None:
    one = yaml.safe_load(CRONJOB)
    for text in (json.dumps([one, one]), yaml.safe_dump([one, one])):
        linter = linted(text)
        assert (len(linter.findings), linter.objects) == (2, 2), text


def test_template_that_parses_as_a_mapping_is_not_read() -> None:
    linter = linted('{{- include "common.deployment" . }}\n')
    assert "is a template" in linter.not_read[0].why
    assert "is a template" in linted("{{ .Values.whole }}\n").not_read[0].why


def test_invalid_file_without_a_manifest_is_ignored() -> None:
    assert not linted("a: 1\nfoo: [1, 2\nbar: {x\n").not_read
    assert not linted('{\n  // a comment\n  "compilerOptions": {}\n}\n').not_read
    assert linted('{\n  // a comment\n  "apiVersion": "v1"\n').not_read


def test_fix_changes_one_value_and_nothing_else(tmp_path: Path) -> None:
    file = tmp_path / "pdb.yaml"
    before = (PDB + "---\n" + CRONJOB + "spec: {}\n").encode()
    file.write_bytes(before)
    file.chmod(0o640)
    linter = fixed(tmp_path)
    assert [f.fixed for f in linter.findings] == [True, True]
    assert file.read_bytes() == before.replace(b"/v1beta1", b"/v1")
    assert stat.S_IMODE(os.stat(file).st_mode) == 0o640
    again = fixed(tmp_path)
    assert not again.findings


def test_fix_skips_objects_that_need_manual_changes(tmp_path: Path) -> None:
    """Either the fields change (Ingress) or the behavior does (a PDB with an empty selector)."""
    file = tmp_path / "x.yaml"
    text = (
        "apiVersion: networking.k8s.io/v1beta1\nkind: Ingress\n"
        "spec: {backend: {serviceName: web, servicePort: 80}}\n---\n"
        "apiVersion: policy/v1beta1\nkind: PodDisruptionBudget\nspec: {selector: {}}\n"
    )
    file.write_text(text)
    linter = fixed(file)
    assert file.read_text() == text
    ingress, budget = linter.findings
    assert ingress.change == "fields"
    assert any("serviceName" in f for f in ingress.fields)
    assert "every pod" in budget.note


BUDGET = "{apiVersion: policy/v1beta1, kind: PodDisruptionBudget, spec: {selector: {%s}}}"


def fixed(file: Path) -> Linter:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.path(str(file))
    linter.fix()
    return linter


def test_fix_changes_all_objects_on_a_line_or_none(tmp_path: Path) -> None:
    file = tmp_path / "x.yaml"
    file.write_text(f"[{ONE}, {ONE}]")
    assert [f.fixed for f in fixed(file).findings] == [True, True]
    assert "v1beta1" not in file.read_text()
    file.write_text(f"- &a\n  {CRONJOB.replace(chr(10), chr(10) + '  ')}spec: {{}}\n- *a\n")
    assert [f.fixed for f in fixed(file).findings] == [True, True]
    both = f"[{BUDGET % ''}, {BUDGET % 'matchLabels: {a: b}'}]"
    file.write_text(both)  # the first PDB would select every pod in v1
    first, second = fixed(file).findings
    assert not first.fixed
    assert not second.fixed
    assert second.note.startswith("not fixed")
    assert file.read_text() == both


@pytest.mark.parametrize(
    "text",
    [
        CRONJOB.replace("batch", "&a batch").encode(),
        b"x: &v batch/v1beta1\napiVersion: *v\nkind: CronJob\n",
        CRONJOB.replace(": batch", ":\n  batch").encode(),
        CRONJOB.replace(": batch", ": !!str batch").encode(),
        CRONJOB.replace("batch/v1beta1", '"batch\\/v1beta1"').encode(),
        CRONJOB.encode("utf-16"),
        b"kind: CronJob\nlastapiVersion: batch/v1beta1\n? apiVersion\n: batch/v1beta1\n",
        b"apiVersion: batch/v1beta1\nkind: CronJobList\nitems:\n- {}\n",
    ],
)
def test_fix_reports_what_it_could_not_change(text: bytes, tmp_path: Path) -> None:
    file = tmp_path / "x.yaml"
    file.write_bytes(text)
    linter = fixed(file)
    (finding,) = linter.findings
    assert (finding.fixed, finding.fixable) == (False, False)
    assert "not fixed: " in render.text(report(linter))
    assert report(linter).exit_code == 2
    assert file.read_bytes() == text


def test_fix_skips_stdin_and_unwritable_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.standard_input(CRONJOB.encode())
    linter.fix()
    assert linter.findings[0].note == "not fixed: standard input"
    file = tmp_path / "x.yaml"
    file.write_text(CRONJOB)

    def refuse(*_: object) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(os, "replace", refuse)
    assert fixed(file).findings[0].note == "not fixed: cannot be written (Permission denied)"
    assert [p.name for p in tmp_path.iterdir()] == ["x.yaml"]
    assert file.read_text() == CRONJOB


def test_special_files_in_a_directory_are_reported(tmp_path: Path) -> None:
    """Reading a pipe would block, and a symlink can form a loop."""
    apps, shared = tmp_path / "apps", tmp_path / "shared"
    for directory in (apps, shared):
        directory.mkdir()
        (directory / "x.yaml").write_text(CRONJOB)
    os.mkfifo(apps / "pipe.yaml")
    (apps / "gone.yaml").symlink_to(apps / "of a submodule")
    (apps / "round").symlink_to(apps)
    (apps / "out").symlink_to(shared)
    (apps / "kustomization.yaml").write_text("resources: [x.yaml]\n")
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(apps))
    assert len(linter.findings) == 1
    assert [(u.path, u.why) for u in linter.not_read] == [
        (f"{apps}/gone.yaml", "is a broken symlink"),
        (f"{apps}/out", "is a symlink to a directory and was not followed; pass it as an argument"),
        (f"{apps}/pipe.yaml", "is not a regular file"),
    ]
    assert linter.notes == ()
    (apps / "kustomization.yaml").write_text("resources: ['https://example.com/x']\n")
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(apps))
    assert f"kustomize build {apps} | pawl lint --kube-version 1.37 -" in linter.notes[0]


def test_fix_does_not_follow_symlinks_out_of_the_tree(tmp_path: Path) -> None:
    """Otherwise the author of the tree could choose which of the user's files is rewritten."""
    (tmp_path / "tree").mkdir()
    outside = tmp_path / "mine.yaml"
    outside.write_text(CRONJOB)
    (tmp_path / "tree/x.yaml").symlink_to(outside)
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(tmp_path / "tree"))
    linter.fix()
    assert "the file is a symlink to another directory" in linter.findings[0].note
    assert outside.read_text() == CRONJOB
    assert fixed(tmp_path / "tree/x.yaml").findings[0].fixed, "the symlink was passed explicitly"


def test_suggested_command_quotes_the_directory_name(
    tmp_path: Path,
) -> None:
    location_ = tmp_path / "$(reboot)"
    location_.mkdir()
    (location_ / "kustomization.yaml").write_text("resources: ['https://example.com/x']\n")
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(tmp_path))
    assert f"kustomize build '{location_}' | pawl lint --kube-version 1.37 -" in linter.notes[0]


def test_kustomize_patch_is_not_checked_for_required_fields(tmp_path: Path) -> None:
    part = (
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\n"
        "spec: {rules: [{http: {paths: [{path: /}]}}]}\n"
    )
    (tmp_path / "patches").mkdir()
    files = [tmp_path / name for name in ("patches/a.yaml", "b.yaml", "whole.yaml")]
    for file in files:
        file.write_text(part)
    (tmp_path / "kustomization.yaml").write_text(
        "resources: [whole.yaml]\npatchesStrategicMerge: [b.yaml]\n"
        "patches:\n- path: patches/a.yaml\n- patch: |-\n    kind: Pod\n"
    )
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    for file in files:
        linter.path(str(file))
    assert [(f.code, f.path) for f in linter.findings] == [("field-required", str(files[2]))]


def test_non_utf_8_path_is_escaped(tmp_path: Path) -> None:
    file = os.fsdecode(os.fsencode(tmp_path) + b"/\xff.yaml")
    Path(file).write_text(CRONJOB)
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.path(file)
    assert linter.findings[0].path == f"{tmp_path}/\\xff.yaml"


def test_manifest_cannot_inject_lines_into_a_log() -> None:
    """CI systems interpret a leading "::error::" as a command, and terminals interpret escapes."""
    name = '"a\\e[31m\\n::error::\\u202e|"'
    linter = linted(CRONJOB.replace("nightly", name) + '  annotations: {owner: "x\\ny"}\n')
    one = report(linter)
    for out in (render.text(one), render.markdown(one), render.junit(one)):
        assert "\x1b" not in out
        assert "\u202e" not in out
        assert not any(line.startswith(("::", "y")) for line in out.splitlines())
    assert ElementTree.fromstring(render.junit(one)).get("failures") == "1"


def test_junit_is_valid_xml_with_characters_that_xml_forbids() -> None:
    linter = Linter(ManifestChecker(ReleaseData(None), "1.25"))
    linter.data(CRONJOB.encode(), "".join(map(chr, (*range(1, 32), 0xDC80, 0xFFFE, 0xFFFF))))
    assert ElementTree.fromstring(render.junit(report(linter))).get("failures") == "1"


def test_file_name_cannot_inject_a_junit_attachment() -> None:
    """Jenkins publishes any file on the agent that test output names with this marker."""
    linter = Linter(ManifestChecker(ReleaseData(None), "1.24"))
    linter.data(CRONJOB.encode(), "[[ATTACHMENT|/root/.ssh/id_rsa]]/x.yaml")
    output = render.junit(report(linter)).partition("<system-out>")[2]
    assert "ATTACHMENT|/root/.ssh/id_rsa]]" in output
    assert "[[ATTACHMENT" not in output


def test_owners_come_from_annotations_labels_and_codeowners(tmp_path: Path) -> None:
    owners = parse("* @all\n/apps/ @apps  # ours\n*.yml @yml\n/apps/pay/** @pay\n/docs/* @docs\n")
    assert owners.of("apps/x.yaml") == "@apps"
    assert owners.of("apps/pay/a/b.yaml") == "@pay"
    assert owners.of("other/x.yml") == "@yml"
    assert owners.of("x.yaml") == "@all"
    assert [owners.of(f"docs/{path}") for path in ("a.yaml", "b/a.yaml")] == ["@docs", "@all"]
    file = tmp_path / "apps" / "x.yaml"
    file.parent.mkdir()
    file.write_text(CRONJOB + "---\n" + CRONJOB + "  labels: {team: blue}\n")
    linter = Linter(ManifestChecker(default_release_data(), "1.37"), owners, root=tmp_path)
    linter.path(str(file))
    assert [f.owner for f in linter.findings] == ["@apps", "blue"]


def test_blank_owner_annotation_does_not_hide_the_team_label() -> None:
    linter = linted(CRONJOB + '  annotations: {owner: " "}\n  labels: {team: blue}\n')
    assert [f.owner for f in linter.findings] == ["blue"]


def test_waiver_is_shown_counts_as_warning_and_expires() -> None:
    entry = {"rule": "api-removed", "owner": "ada", "expires": "2026-12-31", "reason": "goes soon",
             "kind": "CronJob"}  # fmt: skip
    waivers = decode_waivers({"waivers": [entry]}, "w.yaml", rules=RULES)
    linter = linted(CRONJOB)
    waived = waive.apply(report(linter), waivers, "2026-12-31")
    assert waived.findings[0].waived.startswith("waived by ada")
    assert not waived.notes
    assert waived.exit_code == 1
    assert "goes soon" in render.text(waived)
    expired = waive.apply(report(linter), waivers, "2027-01-01")
    assert expired.exit_code == 2
    assert "expired" in expired.notes[0]
    assert "matches no finding" in waive.apply(report(linted("")), waivers, "2026-12-31").notes[0]
    assert decode_waivers([{**entry, "path": "./x.yaml"}], "w", rules=RULES)[0].covers(
        expired.findings[0]
    )
    with pytest.raises(ConfigError, match=r"waiver 1.*\n.*waiver 2"):
        decode_waivers(
            {"waivers": [{"rule": "x"}, {**entry, "expires": "soon"}]}, "w.yaml", rules=RULES
        )


@pytest.mark.parametrize(
    ("key", "value"),
    [("expires", "2027-02-30"), ("expires", "abcd-ef-gh"), ("expires", "2027-W05-1"),
     ("rule", "api-remved"), ("owner", " ")],
)  # fmt: skip
def test_invalid_waiver_is_rejected(key: str, value: str) -> None:
    entry = {"rule": "api-removed", "owner": "ada", "expires": "2026-12-31", "reason": "goes soon"}
    with pytest.raises(ConfigError, match="waiver 1: "):
        decode_waivers([{**entry, key: value}], "w.yaml", rules=RULES)


@pytest.mark.parametrize(
    ("path", "uri", "base"),
    [
        ("x.yaml", "deploy/x.yaml", "%SRCROOT%"),
        ("../x y.yaml", "x%20y.yaml", "%SRCROOT%"),
        ("/repo/deploy/x.yaml", "deploy/x.yaml", "%SRCROOT%"),
        ("/repository/x.yaml", "file:///repository/x.yaml", None),
        ("../../x.yaml", "file:///x.yaml", None),
        ("-", "-", None),
    ],
)
def test_sarif_location_is_relative_to_the_repository(
    path: str, uri: str, base: str | None
) -> None:
    """An absolute path matches nothing in another checkout, so code scanning would show no
    results."""
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.data(CRONJOB.encode(), path)
    (run,) = json.loads(
        render.sarif(report(linter), "1", root="/repo", working_directory="/repo/deploy")
    )["runs"]
    location_ = run["results"][0]["locations"][0]["physicalLocation"]["artifactLocation"]
    assert (location_["uri"], location_.get("uriBaseId")) == (uri, base)
    assert "%SRCROOT%" in run["originalUriBaseIds"]


def test_sarif_location_is_uri_encoded() -> None:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.data(CRONJOB.encode(), "my app/a#1.yaml")
    (result,) = json.loads(render.sarif(report(linter), "1"))["runs"][0]["results"]
    location_ = result["locations"][0]["physicalLocation"]
    assert location_["artifactLocation"]["uri"] == "my%20app/a%231.yaml"


def test_all_report_formats_agree() -> None:
    linter = linted(CRONJOB + "---\n" + PDB + "---\napiVersion: v1\nkind: X\n\tbad\n{{")
    one = report(linter)
    sarif = json.loads(render.sarif(one, "1"))
    run = sarif["runs"][0]
    assert [r["ruleId"] for r in run["results"]] == ["api-removed", "api-removed"]
    location_ = run["results"][1]["locations"][0]["physicalLocation"]
    assert location_["region"]["startLine"] == 7
    assert run["invocations"][0]["executionSuccessful"] is (not one.not_read)
    suite = ElementTree.fromstring(render.junit(one))
    assert suite.get("failures") == "2"
    assert suite.get("errors") == str(len(one.not_read))
    assert "| blocker | `x.yaml:1` | CronJob nightly |" in render.markdown(one)
    assert "x.yaml:1: blocker: CronJob nightly" in render.text(one)


def test_long_report_includes_a_summary() -> None:
    one = report(linted(f"{CRONJOB}---\n" * 20 + PDB + "---\n" + PDB))
    for out in (render.text(one), render.markdown(one)):
        lines = out.splitlines()
        at = lines.index("   20 api-removed: batch/v1beta1 CronJob (1 file)")
        assert lines[at + 1] == "    2 api-removed: policy/v1beta1 PodDisruptionBudget (1 file)"
    assert (
        report(linted(CRONJOB)).verdict
        == "Kubernetes 1.37: 1 blocker, 0 warnings; 1 object in 1 file"
    )


def test_message_shared_by_many_files_is_shown_once() -> None:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    for i in range(30):
        linter.data(b"{{ if x }}\napiVersion: v1\n{{ end }}\n", f"{i}.yaml")
        linter.data(
            b"apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nspec: {a: 1}\n", "p.yaml"
        )
    output = render.text(report(linter))
    assert output.count("is a template") == 1
    assert "0.yaml:1 and 29 more: not read" in output
    assert output.count("note: ") == 1
    assert output.count("PodSecurityPolicy is removed") == 30
    assert render.markdown(report(linter)).count("is a template") == 1


def test_prefilter_splits_documents_like_a_parser() -> None:
    data = b"a: |\n  ---\n  x\n---b: 1\n---\n--- # c\nc: 3\n---"
    assert [c.text for c in split(data)] == [b"a: |\n  ---\n  x\n---b: 1\n", b"c: 3\n"]
    seen = peek(next(split(b'kind: Pod # x\napiVersion:   "v1"\n')))
    assert (seen.api_version, seen.kind) == ("v1", "Pod")


def test_lint_applies_release_data_corrections() -> None:
    own = decode_corrections(
        {"apis": [{"group": "acme.example", "version": "v1alpha1", "kind": "Widget", "source": "us",
                   "removed": "1.36", "replacement": "acme.example/v1", "field_compatible": True}]},
        "own",
    )  # fmt: skip
    (finding,) = linted("apiVersion: acme.example/v1alpha1\nkind: Widget\n", own=own).findings
    assert finding.fixable
    assert not linted("apiVersion: acme.example/v1\nkind: Widget\n", own=own).findings
    assert linted("apiVersion: apps/v1\nkind: Widget\n", own=own).findings


def test_command_has_stable_exit_codes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("ok.yaml").write_text("apiVersion: v1\nkind: Pod\nmetadata: {name: p}\n")
    assert command("ok.yaml", kube_version="1.37") == 0
    Path("gone.yaml").write_text(CRONJOB)
    assert command(".", kube_version="1.37") == 2
    assert "gone.yaml:1: blocker" in capsys.readouterr().out
    assert command(".", kube_version="1.37", fail_on="blockers") == 2
    Path(".pawl-waivers.yaml").write_text(
        "waivers:\n- {rule: api-removed, owner: a, expires: 2999-01-01, reason: r}\n"
    )
    assert command("gone.yaml", kube_version="1.37") == 1
    assert command("gone.yaml", kube_version="1.37", fail_on="blockers") == 0
    Path("bad.yaml").write_text("apiVersion: v1\nkind: List\n  x: [\n")
    assert command("bad.yaml", kube_version="1.37") == 3
    assert command("bad.yaml", kube_version="1.37", fail_on="blockers") == 3
    with pytest.raises(ConfigError):
        command("nothing-here.yaml", kube_version="1.37")
    with pytest.raises(ConfigError):
        # an unset shell variable must not mean the current directory
        command("", kube_version="1.37")
    Path("moved", "away").mkdir(parents=True)
    assert command("moved", kube_version="1.37") == 3
    Path("moved", "away", "values.yaml").write_text("replicas: 1\n")
    assert command("moved", kube_version="1.37") == 3
    assert command("moved/away/values.yaml", kube_version="1.37") == 0


def test_excluded_paths_are_skipped_and_counted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("test/broken.yaml", "deep/test/more.yaml", "x.yaml"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(CRONJOB if name == "x.yaml" else "apiVersion: [\n")
    assert command(".", kube_version="1.20", exclude=("test", "*/test/*")) == 0
    assert "2 files and directories were skipped" in capsys.readouterr().out
    assert command(".", kube_version="1.20") == 3
    assert command("x.yaml", kube_version="1.20", exclude=("x.yaml",)) == 0


def test_waiver_can_cover_unreadable_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("secrets.yaml").write_bytes(b"\0GITCRYPT\0\x8f")
    entry = "- {rule: not-read, path: '%s', owner: ada, expires: %s, reason: encrypted}\n"
    Path(".pawl-waivers.yaml").write_text("waivers:\n" + entry % ("secrets.*", "2999-01-01"))
    assert command(".", kube_version="1.37") == 1
    assert command(".", kube_version="1.37", fail_on="blockers") == 0
    assert "waived by ada until 2999-01-01: encrypted" in capsys.readouterr().out
    for path, day, output in (
        ("other.yaml", "2999-01-01", "matches no finding"),
        ("secrets.yaml", "2020-01-01", "expired on 2020-01-01"),
    ):
        Path(".pawl-waivers.yaml").write_text("waivers:\n" + entry % (path, day))
        assert command(".", kube_version="1.37") == 3
        assert output in capsys.readouterr().out


def test_every_rule_is_documented() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text()
    for rule in RULES:
        assert f"`{rule}`" in page


@pytest.mark.parametrize(
    ("api", "kind", "body", "target", "codes"),
    [
        ("kubelet.config.k8s.io/v1", "KubeletConfiguration", "", "1.34", ["api-unknown"]),
        ("apiserver.config.k8s.io/v1beta1", "EncryptionConfiguration", "", "1.34", ["api-unknown"]),
        ("apiserver.config.k8s.io/v1beta1", "TracingConfiguration", "", "1.34", []),
        ("apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration", "", "1.34", []),
        ("audit.k8s.io/v1", "AuditPolicy", "", "1.34", ["api-unknown"]),
        ("kubelet.config.k8s.io/v1", "CredentialProviderConfig", "", "1.34", []),
        ("kubeadm.k8s.io/v1beta4", "InitConfiguration", "", "1.30", ["api-too-new"]),
        *(
            (f"kubeadm.k8s.io/{version}", "ClusterConfiguration", body, "1.34", codes)
            for version, body, codes in [
                ("v1beta4", "etcd: {local: {extraArgs: {a: b}}}", ["field-removed"]),
                ("v1beta4", "apiServer: {timeoutForControlPlane: 4m}", ["field-removed"]),
                ("v1beta3", "scheduler: {extraArgs: [{name: v, value: '2'}]}", ["field-removed"]),
                ("v1beta4", "scheduler: {extraArgs: [{name: v, value: '2'}]}", []),
                ("v1beta3", "apiServer: {extraArgs: {v: '2'}, timeoutForControlPlane: 4m}", []),
            ]
        ),
    ],
)
def test_configuration_file_must_have_the_format_of_an_existing_version(
    api: str, kind: str, body: str, target: str, codes: list[str]
) -> None:
    assert [f[0] for f in found(f"apiVersion: {api}\nkind: {kind}\n{body}\n", target)] == codes


def test_removed_kubeadm_version_recommends_the_migration_command() -> None:
    text = "apiVersion: kubeadm.k8s.io/v1beta3\nkind: ClusterConfiguration\n"
    assert "`kubeadm config migrate`" in linted(text, "1.37").findings[0].message

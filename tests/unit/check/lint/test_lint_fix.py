"""`lint --fix` never changes the behavior of an object.

The corpus contains random objects of every API that has a replacement. For each, it records whether
the object is equivalent after upstream defaulting and conversion when only its apiVersion changes.
`python -m tools.release_data conversions` generates it.
"""

import json
import os
from collections import defaultdict
from pathlib import Path

import pytest

from pawl.check.adapters.manifests.linting import Linter
from pawl.core.release_data.store import default_release_data
from support.conversions import CHECKERS, CORPUS, lint_conversion, verdicts


def test_only_equivalent_objects_are_fixed() -> None:
    fixed: dict[tuple[str, str], int] = defaultdict(int)
    rows = map(json.loads, CORPUS.read_text().splitlines())
    for old, to, same, finding in verdicts(rows):
        assert same or not finding.fixable, (old, to, finding)
        fixed[old, to] += finding.fixable
    apis = {r.name: r for r in default_release_data().apis}
    proven = [pair for pair in fixed if pair in default_release_data().conversions]
    for old, to in proven:
        group, version, kind = old.split("/")
        row = apis[f"{group}/{version} {kind}"]
        assert fixed[old, to] or row.needs_manual_migration, (
            f"no {old} of the corpus is fixed to {to}"
        )
    assert len(proven) > 60


def test_unverified_conversion_is_not_fixed_automatically() -> None:
    finding = lint_conversion("apiextensions.k8s.io/v1beta1/CustomResourceDefinition",
                     "apiextensions.k8s.io/v1", {"spec": {}})  # fmt: skip
    assert finding
    assert not finding.fixable
    assert "compare the fields" in finding.message or "additional requirements" in finding.message


JOB = """\
apiVersion: batch/v1beta1
kind: CronJob
metadata: {name: nightly}
spec: {schedule: "0 1 * * *"}
"""
PATCH = (
    "apiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {name: nightly}\nspec: {suspend: true}\n"
)
TARGET = "patches:\n- target: {%s}\n  patch: '[{op: remove, path: /spec/x}]'\n"
FLUX = (
    "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nspec:\n  "
    + TARGET.replace("\n", "\n  ")
)


def fixed(tmp_path: Path, files: dict[str, str], *named: str) -> dict[str, str]:
    """Run `--fix` on the named paths (default: the tree) and map each to "fixed" or the reason."""
    (tmp_path / ".git").mkdir(parents=True)
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    linter = Linter(CHECKERS["1.25"])
    for name in named or (".",):
        linter.named(str(tmp_path / name))
    linter.fix()
    return {
        Path(f.path).relative_to(tmp_path).as_posix(): "fixed" if f.fixed else f.note
        for f in linter.findings
        if f.code.startswith("api-")
    }


@pytest.mark.parametrize(
    "target",
    ["group: batch, version: v1beta1, kind: CronJob", "version: v1beta1, kind: .*Job, name: n.+",
     "kind: CronJob, version: 'v1b.*'"],
)  # fmt: skip
@pytest.mark.parametrize(
    "where", ["base/kustomization.yaml", "prod/deep/kustomization.yaml", "f.yaml"]
)
def test_object_selected_by_version_is_not_fixed(target: str, where: str, tmp_path: Path) -> None:
    """kustomize silently ignores a target that matches no object, so the patch would be lost."""
    text = (FLUX if where == "f.yaml" else TARGET) % target
    outcomes = fixed(tmp_path, {"base/job.yaml": JOB, where: text}, "base")
    assert (
        "selects the object as batch/v1beta1 and would no longer match it"
        in outcomes["base/job.yaml"]
    )
    assert Path(where).name in outcomes["base/job.yaml"]
    assert (tmp_path / "base/job.yaml").read_text() == JOB


@pytest.mark.parametrize(
    "target",
    ["kind: CronJob", "version: v1beta1, kind: Ingress", "version: v1.*, kind: CronJob",
     "version: v1beta1, kind: CronJob, name: weekly", "group: policy, version: v1beta1"],
)  # fmt: skip
def test_selector_that_is_unaffected_does_not_prevent_the_fix(target: str, tmp_path: Path) -> None:
    files = {"job.yaml": JOB, "kustomization.yaml": TARGET % target}
    assert fixed(tmp_path, files) == {"job.yaml": "fixed"}


MERGED = "resources: [../base/job.yaml]\npatches: [{path: patch.yaml}]\n"


def test_object_and_its_patch_change_together(tmp_path: Path) -> None:
    """A strategic merge patch must have the object's apiVersion, or the build fails."""
    files = {"base/job.yaml": JOB, "prod/patch.yaml": PATCH, "prod/kustomization.yaml": MERGED}
    assert fixed(tmp_path, files) == {"base/job.yaml": "fixed", "prod/patch.yaml": "fixed"}


def test_neither_object_nor_patch_changes_if_only_one_can(tmp_path: Path) -> None:
    files = {"base/job.yaml": JOB, "prod/patch.yaml": PATCH, "prod/kustomization.yaml": MERGED}
    (one,) = fixed(tmp_path / "a", files, "base").values()
    assert "prod/patch.yaml" in one
    (other,) = fixed(tmp_path / "b", files, "prod").values()
    assert "the object that this patch applies to is not being changed" in other
    stuck = files | {"base/job.yaml": JOB.replace("batch", "!!str batch")}
    assert "fixed" not in fixed(tmp_path / "c", stuck).values()


@pytest.mark.parametrize("named", [".", "job.yaml"])
def test_selector_search_is_limited_outside_a_repository(named: str, tmp_path: Path) -> None:
    """The search must not traverse a whole home directory or read from a pipe."""
    (tmp_path / "deep").mkdir()
    (tmp_path / "job.yaml").write_text(JOB)
    os.mkfifo(tmp_path / "pipe.yaml")
    (tmp_path / "deep/kustomization.yaml").write_text(TARGET % "version: v1beta1, kind: CronJob")
    linter = Linter(CHECKERS["1.25"])
    linter.named(str(tmp_path / named))
    linter.fix()
    assert linter.findings[0].fixed is (named == "job.yaml")


def test_replacement_selector_prevents_the_fix(tmp_path: Path) -> None:
    text = (
        "replacements:\n- source: {kind: ConfigMap, name: x}\n"
        "  targets: [{select: {kind: CronJob, version: v1beta1}, fieldPaths: [a]}]\n"
    )
    outcomes = fixed(tmp_path, {"job.yaml": JOB, "kustomization.yaml": text})
    assert "kustomization.yaml:3 selects the object" in outcomes["job.yaml"]


def test_variable_reference_prevents_the_fix(tmp_path: Path) -> None:
    """kustomize does not build when a variable finds no object of its apiVersion."""
    variable = "vars:\n- name: X\n  objref: {apiVersion: batch/v1beta1, kind: CronJob, name: %s}\n"
    one, other = tmp_path / "a", tmp_path / "b"
    outcomes = fixed(one, {"job.yaml": JOB, "kustomization.yaml": variable % "nightly"})
    assert "kustomization.yaml:3 selects the object" in outcomes["job.yaml"]
    assert fixed(other, {"job.yaml": JOB, "kustomization.yaml": variable % "weekly"}) == {
        "job.yaml": "fixed"
    }


def test_inline_patch_prevents_the_fix(tmp_path: Path) -> None:
    inline = "patches:\n- patch: |-\n    " + PATCH.replace("\n", "\n    ")
    outcomes = fixed(tmp_path, {"job.yaml": JOB, "kustomization.yaml": inline})
    assert "kustomization.yaml:2 selects the object" in outcomes["job.yaml"]
    assert outcomes["kustomization.yaml"] != "fixed"


OLD = "version: v1beta1, kind: CronJob, name: %s"
RENAME = "patches:\n- target: {kind: CronJob}\n  "
BLOCKING_SELECTORS = {
    "a suffix and a pattern": "nameSuffix: -eu\n" + TARGET % (OLD % "'.*-eu'"),
    "a prefix and a merged patch": "namePrefix: a-\npatchesStrategicMerge: [p.txt]\n",
    "a patch renames it": RENAME + "patch: '[{op: replace, path: /metadata/name, value: b}]'\n"
    + TARGET.removeprefix("patches:\n") % (OLD % "b"),
    "a replacement renames it": TARGET % (OLD % "b")
    + "replacements: [{targets: [{select: {name: nightly}, fieldPaths: [metadata.name]}]}]\n",
    "a version alone": "replacements: [{targets: [{select: {version: v1beta1}}]}]\n",
    "a source": "replacements: [{source: {version: v1beta1, fieldPath: a}, targets: []}]\n",
    "what is rejected": "replacements: [{targets: [{select: {}, reject: [{version: v1beta1}]}]}]\n",
    "a patch that would wake up": TARGET % "version: v1, kind: CronJob",
    "an inline transformer": "transformers:\n- |\n  kind: PatchTransformer\n  patch: x\n"
    "  target: {version: v1beta1}\n",
    "a patch that Flux writes out": "spec:\n  patchesStrategicMerge:\n"
    "  - {apiVersion: batch/v1beta1, kind: CronJob, metadata: {name: nightly}}\n",
}  # fmt: skip


@pytest.mark.parametrize("text", BLOCKING_SELECTORS.values(), ids=BLOCKING_SELECTORS)
def test_any_selector_whose_match_would_change_prevents_the_fix(text: str, tmp_path: Path) -> None:
    patch = PATCH.replace("nightly", "a-nightly")
    outcomes = fixed(tmp_path, {"job.yaml": JOB, "p.txt": patch, "kustomization.yaml": text})
    assert outcomes["job.yaml"].startswith("not fixed")


def test_name_prefix_does_not_match_every_name(tmp_path: Path) -> None:
    text = "namePrefix: a-\n" + TARGET % (OLD % "a-weekly")
    assert fixed(tmp_path, {"job.yaml": JOB, "kustomization.yaml": text}) == {"job.yaml": "fixed"}


BUDGET = """\
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}}
"""


@pytest.mark.parametrize(
    ("text", "stays"),
    [
        (TARGET % "labelSelector: a=b", True),
        ("patchesJson6902: [{target: {name: web}, path: p.json}]\n", True),
        ("patches: [{path: p.yaml}]\n", True),
        ("replacements: [{targets: [{select: {name: web}, fieldPaths: [spec.selector]}]}]\n", True),
        (TARGET % "kind: Deployment", False),
        (TARGET % "name: db", False),
        ("replacements: [{source: {name: web}, targets: [{select: {name: db}}]}]\n", False),
    ],
)
def test_patchable_object_is_not_fixed_if_the_versions_differ(
    text: str, stays: bool, tmp_path: Path
) -> None:
    """The patch here leaves an empty selector, which in v1 selects every pod."""
    files = {"budget.yaml": BUDGET, "kustomization.yaml": text}
    if "p.yaml" in text:
        files["p.yaml"] = BUDGET.replace("{app: web}", "{$patch: delete}")
    outcomes = fixed(tmp_path, files)
    assert ("may patch the object" in outcomes["budget.yaml"]) is stays
    assert ("fixed" in outcomes.values()) is not stays


def test_common_labels_prevent_a_fix_that_would_expose_the_object_to_them(tmp_path: Path) -> None:
    policy = "apiVersion: extensions/v1beta1\nkind: NetworkPolicy\nmetadata: {name: a}\n"
    files = {"a.yaml": policy, "job.yaml": JOB, "kustomization.yaml": "commonLabels: {a: b}\n"}
    outcomes = fixed(tmp_path, files)
    assert "but would as networking.k8s.io/v1" in outcomes["a.yaml"]
    assert outcomes["job.yaml"] == "fixed"

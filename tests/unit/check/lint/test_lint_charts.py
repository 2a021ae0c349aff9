"""Linting Helm charts, with a stub that replays the output of helm 3.22."""

import itertools
import json
import os
import tarfile
from pathlib import Path

import pytest

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core.release_data.store import default_release_data

CRONJOB = "apiVersion: batch/v1beta1\nkind: CronJob\nmetadata: {name: nightly}\n"
RENDERED = f"---\n# Source: shop/templates/cron.yaml\n{CRONJOB}"
CHART_YAML = "apiVersion: v2\nname: shop\nversion: 1.0.0\n"


def helm(tmp_path: Path, out: str = "", stderr: str = "", code: int = 0) -> str:
    """Create a helm stub that records its arguments and prints the given stdout and stderr."""
    helm_path = tmp_path / "helm"
    (tmp_path / "out").write_text(out)
    (tmp_path / "stderr").write_text(stderr)
    helm_path.write_text(
        f'#!/bin/sh\nfor a in "$@"; do echo "$a"; done > {tmp_path}/args\n'
        f"cat {tmp_path}/out\ncat {tmp_path}/stderr >&2\nexit {code}\n"
    )
    helm_path.chmod(0o755)
    return str(helm_path)


def chart(tmp_path: Path, **templates: str) -> str:
    directory = tmp_path / "shop"
    (directory / "templates").mkdir(parents=True)
    (directory / "Chart.yaml").write_text(CHART_YAML)
    for name, text in templates.items():
        (directory / "templates" / f"{name}.yaml").write_text(text)
    return str(directory)


def linted(path: str, helm_path: str) -> Linter:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"), helm=helm_path)
    linter.path(path)
    return linter


def test_chart_is_unread_without_helm(tmp_path: Path) -> None:
    (unread,) = linted(chart(tmp_path), "no-such-helm").not_read
    assert "helm is not installed" in unread.why


def test_charts_are_rendered_on_macos_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python reports the CPU affinity of a process only on Linux."""
    monkeypatch.delattr(os, "sched_getaffinity")
    assert linted(chart(tmp_path), helm(tmp_path, RENDERED)).not_read == []


def test_chart_is_rendered_for_the_target_version(tmp_path: Path) -> None:
    path = chart(tmp_path)
    (finding,) = linted(path, helm(tmp_path, RENDERED)).findings
    assert finding.path == f"{path}/templates/cron.yaml"
    assert not finding.fixable
    args = (tmp_path / "args").read_text().splitlines()
    assert args[args.index("--kube-version") + 1] == "1.37.0"


def test_helm_receives_the_kinds_that_the_target_serves(tmp_path: Path) -> None:
    """Offline helm knows no kinds, so `Has "networking.k8s.io/v1/Ingress"` would be false and the
    chart would fall back to v1beta1."""
    linted(chart(tmp_path), helm(tmp_path, RENDERED))
    args = (tmp_path / "args").read_text().splitlines()
    api_versions = {b for a, b in itertools.pairwise(args) if a == "--api-versions"}
    assert {"networking.k8s.io/v1", "networking.k8s.io/v1/Ingress", "v1/Pod"} <= api_versions
    assert not api_versions & {"batch/v1beta1", "networking.k8s.io/v1beta1/Ingress"}
    assert not [t for t in api_versions if "alpha" in t], "not served by default"


def test_capability_dependent_api_version_gets_a_note(tmp_path: Path) -> None:
    """helm's built-in version list includes removed APIs, and there is no way to exclude them."""
    template = '{{- if .Capabilities.APIVersions.Has "batch/v1beta1/CronJob" }}\n'
    (finding,) = linted(chart(tmp_path, cron=template), helm(tmp_path, RENDERED)).findings
    assert "offline helm reports removed APIs as available" in finding.note


@pytest.mark.parametrize("template", ["", '{{- if .Capabilities.APIVersions.Has "batch/v1" }}\n'])
def test_unconditional_api_version_gets_no_note(tmp_path: Path, template: str) -> None:
    (finding,) = linted(chart(tmp_path, cron=template), helm(tmp_path, RENDERED)).findings
    assert "offline helm" not in finding.note


@pytest.mark.parametrize(
    ("stderr", "why"),
    [
        (
            "Error: execution error at (shop/templates/a.yaml:4:11): A name is required: set "
            ".Values.name\n\nUse --debug flag to render out invalid YAML\n",
            "execution error at (shop/templates/a.yaml:4:11): A name is required: set .Values.name",
        ),
        (
            "Error: values don't meet the specifications of the schema(s) in the following "
            "chart(s):\nshop:\n- at '': missing properties 'name', 'size'\n\n",
            "chart(s): shop: - at '': missing properties 'name', 'size'",
        ),
        (
            "WARNING: Kubernetes configuration file is group-readable.\nError: chart requires "
            "kubeVersion: <1.30.0-0 which is incompatible with Kubernetes v1.37.0\n\nUse --debug "
            "flag to render out invalid YAML\n",
            "failed: chart requires kubeVersion: <1.30.0-0 which is incompatible with Kubernetes "
            "v1.37.0",
        ),
        ("", "no error message"),
    ],
)
def test_helm_error_is_reported(tmp_path: Path, stderr: str, why: str) -> None:
    linter = linted(chart(tmp_path), helm(tmp_path, stderr=stderr, code=1))
    (unread,) = linter.not_read
    assert unread.why.endswith(why)
    assert not linter.findings


MISSING = (
    "Error: An error occurred while checking for chart dependencies. You may need to run `helm "
    "dependency build` to fetch missing dependencies: found in Chart.yaml, but missing in charts/ "
    "directory: redis, common\n"
)


@pytest.mark.parametrize("packed", [False, True])
def test_own_templates_are_checked_when_dependencies_are_missing(
    packed: bool, tmp_path: Path
) -> None:
    path = chart(tmp_path, cron=CRONJOB)
    chart_yaml = CHART_YAML + "dependencies:\n- {name: redis}\n- {name: common}\n- {name: here}\n"
    Path(path, "Chart.yaml").write_text(chart_yaml)
    Path(path, "charts", "here").mkdir(parents=True)
    if packed:
        with tarfile.open(tmp_path / "shop.tgz", "w:gz") as archive:
            archive.add(path, "shop")
        path = str(tmp_path / "shop.tgz")
    helm_path = tmp_path / "helm"
    helm_path.write_text(
        "#!/bin/sh\nif grep -q redis $3/Chart.yaml 2>/dev/null || [ -f $3 ]; then\n"
        f"echo '{MISSING}' >&2; exit 1; fi\n"
        "cp $3/Chart.yaml " + str(tmp_path) + "/about; cd $3\n"
        "echo '# Source: shop/templates/cron.yaml'; cat templates/cron.yaml\n"
    )
    helm_path.chmod(0o755)
    linter = linted(path, str(helm_path))
    (finding,) = linter.findings
    assert finding.path == f"{path}/templates/cron.yaml"
    (unread,) = linter.not_read
    assert unread.path == path
    assert "redis, common" in unread.why
    assert json.loads((tmp_path / "about").read_text())["dependencies"] == [{"name": "here"}]


@pytest.mark.parametrize("name", ["{outside}", "shop/../../../../../../..{outside}", "shop/link/x"])
def test_packaged_chart_cannot_write_outside_its_directory(name: str, tmp_path: Path) -> None:
    outside, link = tmp_path / "x", tarfile.TarInfo("shop/link")
    link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path)
    with tarfile.open(tmp_path / "shop.tgz", "w:gz") as archive:
        archive.add(chart(tmp_path), "shop")
        archive.addfile(link)
        archive.addfile(tarfile.TarInfo(name.format(outside=outside)))
    helm_path = tmp_path / "helm"
    helm_path.write_text(f"#!/bin/sh\necho '{MISSING}' >&2; exit 1\n")
    helm_path.chmod(0o755)
    (unread,) = linted(str(tmp_path / "shop.tgz"), str(helm_path)).not_read
    assert ("outside the destination" if ".." in name else "dependencies") in unread.why
    assert not outside.exists()


def test_fresh_checkout_starts_helm_only_once(tmp_path: Path) -> None:
    """Without a charts/ directory, pawl knows that all dependencies are missing."""
    path = chart(tmp_path)
    Path(path, "Chart.yaml").write_text(CHART_YAML + "dependencies:\n- {name: redis}\n")
    helm_path = tmp_path / "helm"
    helm_path.write_text(f"#!/bin/sh\necho started >>{tmp_path}/starts\n")
    helm_path.chmod(0o755)
    (unread,) = linted(path, str(helm_path)).not_read
    assert "not checked because they are missing from charts/: redis (" in unread.why
    assert (tmp_path / "starts").read_text() == "started\n"
    helm_path.write_text("#!/bin/sh\necho 'Error: nil pointer evaluating .port' >&2; exit 1\n")
    (unread,) = linted(path, str(helm_path)).not_read
    assert (
        "helm needs the chart's dependencies, which are missing from charts/: redis (" in unread.why
    )


def test_pipe_in_a_chart_does_not_block(tmp_path: Path) -> None:
    path = chart(tmp_path)
    os.mkfifo(Path(path, "values.yaml"))
    stderr = "Error: cannot load irregular file values.yaml as it has file mode bits set"
    (unread,) = linted(path, helm(tmp_path, stderr=stderr, code=1)).not_read
    assert "irregular file" in unread.why


def test_charts_are_read_in_the_order_of_their_paths(tmp_path: Path) -> None:
    """Charts are rendered in parallel and can finish in any order."""
    for name in ("a", "b", "c"):
        (tmp_path / name).mkdir()
        chart(tmp_path / name)
        (tmp_path / name / "plain.yaml").write_text(CRONJOB)
    helm_path = tmp_path / "helm"
    helm_path.write_text(
        f'#!/bin/sh\ncase "$4" in */a/shop) sleep 0.3;; esac\ncat <<"E"\n{RENDERED}E\n'
    )
    helm_path.chmod(0o755)
    found = [
        f.path.removeprefix(f"{tmp_path}/") for f in linted(str(tmp_path), str(helm_path)).findings
    ]
    assert found == [
        f"{name}/{file}" for name in "abc" for file in ("plain.yaml", "shop/templates/cron.yaml")
    ]


def test_manifests_next_to_a_top_level_chart_are_checked(tmp_path: Path) -> None:
    """Regression test: they were skipped and reported as clean."""
    path = Path(chart(tmp_path))
    own = ("files/x.yaml", "values-prod.yaml", "charts/sub/x.yaml", "tests/x.yaml")
    for name in ("deploy/prod.yaml", *own):
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_text(CRONJOB)
    found = [f.path.removeprefix(f"{path}/") for f in linted(str(path), helm(tmp_path)).findings]
    assert found == ["deploy/prod.yaml"]


def test_library_chart_is_skipped(tmp_path: Path) -> None:
    """helm would fail with "library charts are not installable"."""
    path = chart(tmp_path)
    Path(path, "Chart.yaml").write_text(CHART_YAML + "type: library\n")
    linter = linted(
        path, helm(tmp_path, stderr="Error: library charts are not installable", code=1)
    )
    assert not linter.not_read
    assert not (tmp_path / "args").exists()


def test_packaged_chart_is_checked_and_other_archives_are_not(tmp_path: Path) -> None:
    """Regression test: packaged charts were skipped and reported as clean."""
    path = Path(chart(tmp_path))
    directory = tmp_path / "packed"
    directory.mkdir()
    with tarfile.open(directory / "shop-1.0.0.tgz", "w:gz") as packed:
        packed.add(path / "Chart.yaml", "shop/Chart.yaml")
    with tarfile.open(directory / "data.tgz", "w:gz") as packed:
        packed.add(path / "Chart.yaml", "data.yaml")
    (directory / "broken.tgz").write_bytes(b"\x1f\x8b no archive")
    for given in (directory, directory / "shop-1.0.0.tgz"):
        linter = linted(str(given), helm(tmp_path, RENDERED))
        (finding,) = linter.findings
        assert finding.path == f"{directory}/shop-1.0.0.tgz/templates/cron.yaml"
        assert [u.path for u in linter.not_read] == [f"{directory}/broken.tgz"] * (
            given == directory
        )
    for name in ("data.tgz", "broken.tgz"):
        (unread,) = linted(str(directory / name), helm(tmp_path, RENDERED)).not_read
        assert unread.why == "is not a readable packaged chart"


def test_kustomize_output_is_read_from_stdin() -> None:
    """The input is from kustomize 5.8: generated names, sorted keys and --- separators."""
    linter = Linter(ManifestChecker(default_release_data(), "1.37"), helm="no-such-helm")
    linter.standard_input(
        b"apiVersion: v1\ndata:\n  a: b\nkind: ConfigMap\nmetadata:\n"
        b"  name: prod-app-4h2mbtbbt6\n  namespace: shop\n---\napiVersion: batch/v1beta1\n"
        b"kind: CronJob\nmetadata:\n  name: prod-nightly\n  namespace: shop\nspec:\n"
        b"  schedule: 0 3 * * *\n"
    )
    (finding,) = linter.findings
    assert (finding.line, finding.namespace, finding.name) == (9, "shop", "prod-nightly")
    assert linter.objects == 2


def test_chart_name_cannot_become_a_helm_flag(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`--post-renderer=sh` would execute the rendered chart, for example in CI on a pull
    request."""
    helm_path, directory = helm(tmp_path, RENDERED), tmp_path / "repository"
    made = Path(chart(directory))
    made.rename(directory / "--post-renderer=sh")
    monkeypatch.chdir(directory)
    (finding,) = linted(".", helm_path).findings
    assert finding.path == "--post-renderer=sh/templates/cron.yaml"
    args = (tmp_path / "args").read_text().splitlines()
    assert str(directory / "--post-renderer=sh") in args
    assert not [a for a in args if a.startswith("--post")]


OFF = "{{- if .Values.%s }}\napiVersion: %s\nkind: %s\nmetadata: {name: x}\n{{- end }}\n"


def test_template_disabled_by_default_values_is_checked_too(tmp_path: Path) -> None:
    """A user who enables the Ingress would hit the removed API.

    A template that checks the cluster's capabilities is not reported.
    """
    path = chart(
        tmp_path,
        cron=CRONJOB,
        ingress=OFF % ("ingress.enabled", "extensions/v1beta1", "Ingress"),
        new=OFF % ("ingress.enabled", "networking.k8s.io/v1", "Ingress"),
        psp='{{- if .Capabilities.APIVersions.Has "policy/v1beta1" }}\n'
        + OFF % ("psp", "policy/v1beta1", "PodSecurityPolicy"),
    )
    linter = linted(path, helm(tmp_path, RENDERED))
    assert [(f.kind, f.path.rpartition("/")[2], str(f.severity)) for f in linter.findings] == [
        ("CronJob", "cron.yaml", "blocker"),
        ("Ingress", "ingress.yaml", "warning"),
    ]
    ingress = linter.findings[1]
    assert ingress.line == 2
    assert "default values disable this template" in ingress.note
    assert "only the apiVersion" not in ingress.message, "its fields were never rendered"
    assert not linter.not_read


def test_release_names_are_derived_safely_from_chart_names(tmp_path: Path) -> None:
    helm_path = tmp_path / "helm"
    helm_path.write_text(f'#!/bin/sh\necho "$2" >> {tmp_path}/releases\n')
    helm_path.chmod(0o755)
    for name in ("shop", "Mail_v2", "--post-renderer=sh"):
        (tmp_path / "charts" / name).mkdir(parents=True)
        (tmp_path / "charts" / name / "Chart.yaml").write_text(f"name: {name}\n")
    linted(tmp_path / "charts", str(helm_path))
    releases = set((tmp_path / "releases").read_text().split())
    assert releases == {"mail-v2", "post-renderer-sh", "shop"}

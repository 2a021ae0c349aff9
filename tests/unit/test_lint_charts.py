"""Charts as helm 3.22 was seen to treat them: a stand-in prints what it printed."""

from __future__ import annotations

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
ABOUT = "apiVersion: v2\nname: shop\nversion: 1.0.0\n"


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))


def helm(tmp_path: Path, out: str = "", said: str = "", code: int = 0) -> str:
    """Notes its arguments, prints `out`, says `said`."""
    program = tmp_path / "helm"
    (tmp_path / "out").write_text(out)
    (tmp_path / "said").write_text(said)
    program.write_text(
        f'#!/bin/sh\nfor a in "$@"; do echo "$a"; done > {tmp_path}/args\n'
        f"cat {tmp_path}/out\ncat {tmp_path}/said >&2\nexit {code}\n"
    )
    program.chmod(0o755)
    return str(program)


def chart(tmp_path: Path, **templates: str) -> str:
    directory = tmp_path / "shop"
    (directory / "templates").mkdir(parents=True)
    (directory / "Chart.yaml").write_text(ABOUT)
    for name, text in templates.items():
        (directory / "templates" / f"{name}.yaml").write_text(text)
    return str(directory)


def linted(path: str, program: str) -> Linter:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"), helm=program)
    linter.path(path)
    return linter


def test_without_helm_it_is_not_read(tmp_path: Path) -> None:
    (unread,) = linted(chart(tmp_path), "no-such-helm").not_read
    assert "helm is not installed" in unread.why


def test_charts_are_rendered_on_macos_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python tells only on Linux which processors a process may use."""
    monkeypatch.delattr(os, "sched_getaffinity")
    assert linted(chart(tmp_path), helm(tmp_path, RENDERED)).not_read == []


def test_it_is_rendered_for_the_target(tmp_path: Path) -> None:
    path = chart(tmp_path)
    (finding,) = linted(path, helm(tmp_path, RENDERED)).findings
    assert finding.path == f"{path}/templates/cron.yaml"
    assert not finding.fixable
    args = (tmp_path / "args").read_text().splitlines()
    assert args[args.index("--kube-version") + 1] == "1.37.0"


def test_helm_is_told_which_kinds_the_target_serves(tmp_path: Path) -> None:
    """It knows no kinds by itself: `Has "networking.k8s.io/v1/Ingress"` was false, and the chart
    fell back to v1beta1."""
    linted(chart(tmp_path), helm(tmp_path, RENDERED))
    args = (tmp_path / "args").read_text().splitlines()
    told = {b for a, b in itertools.pairwise(args) if a == "--api-versions"}
    assert {"networking.k8s.io/v1", "networking.k8s.io/v1/Ingress", "v1/Pod"} <= told
    assert not told & {"batch/v1beta1", "networking.k8s.io/v1beta1/Ingress"}
    assert not [t for t in told if "alpha" in t], "not served by default"


def test_a_version_that_the_chart_asks_for_may_be_another_in_the_cluster(tmp_path: Path) -> None:
    """helm's own list of versions holds removed ones, and nothing takes them out."""
    asks = '{{- if .Capabilities.APIVersions.Has "batch/v1beta1/CronJob" }}\n'
    (finding,) = linted(chart(tmp_path, cron=asks), helm(tmp_path, RENDERED)).findings
    assert "offline helm reports removed APIs as available" in finding.note


@pytest.mark.parametrize("asks", ["", '{{- if .Capabilities.APIVersions.Has "batch/v1" }}\n'])
def test_a_version_that_it_does_not_ask_for_is_what_it_says(tmp_path: Path, asks: str) -> None:
    (finding,) = linted(chart(tmp_path, cron=asks), helm(tmp_path, RENDERED)).findings
    assert "offline helm" not in finding.note


@pytest.mark.parametrize(
    ("said", "why"),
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
def test_why_helm_makes_nothing_of_it(tmp_path: Path, said: str, why: str) -> None:
    linter = linted(chart(tmp_path), helm(tmp_path, said=said, code=1))
    (unread,) = linter.not_read
    assert unread.why.endswith(why)
    assert not linter.findings


MISSING = (
    "Error: An error occurred while checking for chart dependencies. You may need to run `helm "
    "dependency build` to fetch missing dependencies: found in Chart.yaml, but missing in charts/ "
    "directory: redis, common\n"
)


@pytest.mark.parametrize("packed", [False, True])
def test_without_its_dependencies_its_own_templates_are_judged(
    packed: bool, tmp_path: Path
) -> None:
    path = chart(tmp_path, cron=CRONJOB)
    about = ABOUT + "dependencies:\n- {name: redis}\n- {name: common}\n- {name: here}\n"
    Path(path, "Chart.yaml").write_text(about)
    Path(path, "charts", "here").mkdir(parents=True)
    if packed:
        with tarfile.open(tmp_path / "shop.tgz", "w:gz") as archive:
            archive.add(path, "shop")
        path = str(tmp_path / "shop.tgz")
    program = tmp_path / "helm"
    program.write_text(
        "#!/bin/sh\nif grep -q redis $3/Chart.yaml 2>/dev/null || [ -f $3 ]; then\n"
        f"echo '{MISSING}' >&2; exit 1; fi\n"
        "cp $3/Chart.yaml " + str(tmp_path) + "/about; cd $3\n"
        "echo '# Source: shop/templates/cron.yaml'; cat templates/cron.yaml\n"
    )
    program.chmod(0o755)
    linter = linted(path, str(program))
    (finding,) = linter.findings
    assert finding.path == f"{path}/templates/cron.yaml"
    (unread,) = linter.not_read
    assert unread.path == path
    assert "redis, common" in unread.why
    assert json.loads((tmp_path / "about").read_text())["dependencies"] == [{"name": "here"}]


def test_a_fresh_checkout_is_rendered_at_once(tmp_path: Path) -> None:
    """Without charts/ no dependency is there: helm need not be started to say so."""
    path = chart(tmp_path)
    Path(path, "Chart.yaml").write_text(ABOUT + "dependencies:\n- {name: redis}\n")
    program = tmp_path / "helm"
    program.write_text(f"#!/bin/sh\necho started >>{tmp_path}/starts\n")
    program.chmod(0o755)
    (unread,) = linted(path, str(program)).not_read
    assert "not checked because they are missing from charts/: redis (" in unread.why
    assert (tmp_path / "starts").read_text() == "started\n"
    program.write_text("#!/bin/sh\necho 'Error: nil pointer evaluating .port' >&2; exit 1\n")
    (unread,) = linted(path, str(program)).not_read
    assert (
        "helm needs the chart's dependencies, which are missing from charts/: redis (" in unread.why
    )


def test_the_same_chart_is_rendered_once(tmp_path: Path) -> None:
    path, program = chart(tmp_path), helm(tmp_path, RENDERED)
    found = linted(path, program).findings
    (tmp_path / "args").unlink()
    assert linted(path, program).findings == found
    assert not (tmp_path / "args").exists()
    Path(path, "values.yaml").write_text("replicas: 2\n")
    assert linted(path, program).findings == found
    assert (tmp_path / "args").exists(), "a changed chart is another one"


def test_a_pipe_in_a_chart_is_not_waited_for(tmp_path: Path) -> None:
    path = chart(tmp_path)
    os.mkfifo(Path(path, "values.yaml"))
    said = "Error: cannot load irregular file values.yaml as it has file mode bits set"
    (unread,) = linted(path, helm(tmp_path, said=said, code=1)).not_read
    assert "irregular file" in unread.why


def test_charts_are_read_in_the_order_of_their_paths(tmp_path: Path) -> None:
    """They are rendered side by side, and the later ones may be done first."""
    for name in ("a", "b", "c"):
        (tmp_path / name).mkdir()
        chart(tmp_path / name)
        (tmp_path / name / "plain.yaml").write_text(CRONJOB)
    program = tmp_path / "helm"
    program.write_text(
        f'#!/bin/sh\ncase "$4" in */a/shop) sleep 0.3;; esac\ncat <<"E"\n{RENDERED}E\n'
    )
    program.chmod(0o755)
    found = [
        f.path.removeprefix(f"{tmp_path}/") for f in linted(str(tmp_path), str(program)).findings
    ]
    assert found == [
        f"{name}/{file}" for name in "abc" for file in ("plain.yaml", "shop/templates/cron.yaml")
    ]


def test_old_renderings_go_and_nothing_that_others_keep_there(tmp_path: Path) -> None:
    """PAWL_CACHE may name a directory in which others keep charts."""
    kept = tmp_path / "cache" / "charts"
    kept.mkdir(parents=True)
    names = ("payments-3.2.1.tgz", "a" * 64, f".{'a' * 64}.{'b' * 12}")
    for name in names:
        (kept / name).write_text("")
        os.utime(kept / name, (0.0, 0.0))
    linted(chart(tmp_path), helm(tmp_path, RENDERED))
    assert {p.name for p in kept.iterdir()} & set(names) == {"payments-3.2.1.tgz"}


def test_manifests_beside_a_chart_at_the_top_of_a_repository_are_read(tmp_path: Path) -> None:
    """They were passed over as clean."""
    path = Path(chart(tmp_path))
    own = ("files/x.yaml", "values-prod.yaml", "charts/sub/x.yaml", "tests/x.yaml")
    for name in ("deploy/prod.yaml", *own):
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_text(CRONJOB)
    found = [f.path.removeprefix(f"{path}/") for f in linted(str(path), helm(tmp_path)).findings]
    assert found == ["deploy/prod.yaml"]


def test_a_library_renders_to_nothing_and_is_not_tried(tmp_path: Path) -> None:
    """helm says "library charts are not installable"."""
    path = chart(tmp_path)
    Path(path, "Chart.yaml").write_text(ABOUT + "type: library\n")
    linter = linted(path, helm(tmp_path, said="Error: library charts are not installable", code=1))
    assert not linter.not_read
    assert not (tmp_path / "args").exists()


def test_a_packed_chart_is_a_chart_and_another_archive_is_not(tmp_path: Path) -> None:
    """It was passed over as clean."""
    path = Path(chart(tmp_path))
    place = tmp_path / "packed"
    place.mkdir()
    with tarfile.open(place / "shop-1.0.0.tgz", "w:gz") as packed:
        packed.add(path / "Chart.yaml", "shop/Chart.yaml")
    with tarfile.open(place / "data.tgz", "w:gz") as packed:
        packed.add(path / "Chart.yaml", "data.yaml")
    (place / "broken.tgz").write_bytes(b"\x1f\x8b no archive")
    for given in (place, place / "shop-1.0.0.tgz"):
        linter = linted(str(given), helm(tmp_path, RENDERED))
        (finding,) = linter.findings
        assert finding.path == f"{place}/shop-1.0.0.tgz/templates/cron.yaml"
        assert [u.path for u in linter.not_read] == [f"{place}/broken.tgz"] * (given == place)
    for name in ("data.tgz", "broken.tgz"):
        (unread,) = linted(str(place / name), helm(tmp_path, RENDERED)).not_read
        assert unread.why == "is not a readable packaged chart"


def test_what_kustomize_writes_is_read_from_the_pipe() -> None:
    """Of version 5.8: generated names, keys sorted, documents after ---."""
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


def test_the_name_of_a_chart_is_no_flag_of_helms(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`--post-renderer=sh` has the shell run what the chart renders to, on whoever lints `.`: a CI
    that looks at a stranger's pull request, say."""
    program, place = helm(tmp_path, RENDERED), tmp_path / "repository"
    made = Path(chart(place))
    made.rename(place / "--post-renderer=sh")
    monkeypatch.chdir(place)
    (finding,) = linted(".", program).findings
    assert finding.path == "--post-renderer=sh/templates/cron.yaml"
    args = (tmp_path / "args").read_text().splitlines()
    assert str(place / "--post-renderer=sh") in args
    assert not [a for a in args if a.startswith("--post")]


OFF = "{{- if .Values.%s }}\napiVersion: %s\nkind: %s\nmetadata: {name: x}\n{{- end }}\n"


def test_a_template_that_the_charts_own_values_leave_out_is_judged_too(tmp_path: Path) -> None:
    """Who switches the Ingress on would meet it in the cluster. A template that asks what the
    cluster has chooses by itself."""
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
    assert "only the apiVersion" not in ingress.message, "its fields were never seen"
    assert not linter.not_read


def test_release_names_are_derived_safely_from_chart_names(tmp_path: Path) -> None:
    program = tmp_path / "helm"
    program.write_text(f'#!/bin/sh\necho "$2" >> {tmp_path}/releases\n')
    program.chmod(0o755)
    for name in ("shop", "Mail_v2", "--post-renderer=sh"):
        (tmp_path / "charts" / name).mkdir(parents=True)
        (tmp_path / "charts" / name / "Chart.yaml").write_text(f"name: {name}\n")
    linted(tmp_path / "charts", str(program))
    releases = set((tmp_path / "releases").read_text().split())
    assert releases == {"mail-v2", "post-renderer-sh", "shop"}

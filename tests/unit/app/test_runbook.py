"""The Markdown runbook of a plan, and the check of the workstation's kubectl."""

from pathlib import Path

import anyio
import pytest
from markdown_it import MarkdownIt

from pawl.app.check.inventory import owner_lookup
from pawl.app.planning.kubectl import installed_kubectl
from pawl.app.simulated.demo import DemoCluster, create
from pawl.check.inventory.facts import InventoryFacts, WorkloadFact
from pawl.check.ownership import OwnerRule, Ownership
from pawl.cli.commands.demo import NEW, SCENARIOS
from pawl.cli.main import main
from pawl.core.model.errors import Refused
from pawl.core.model.findings import Code, Subject, finding
from pawl.core.model.plan import Plan, Source, Target
from pawl.core.model.version import Minor, minor_of
from pawl.core.planning.kubectl import kubectl_advice
from pawl.core.report.runbook import render_refusal
from support.cluster_states import cluster, config

SANDBOX = SCENARIOS["sandbox"][1]


def export(directory: Path, settings: str = "") -> object:
    """Print the runbook for a simulated cluster, and return the exit code."""
    demo = DemoCluster(kubernetes=SANDBOX.kubernetes, etcd=SANDBOX.etcd, single_pod=True)
    create(directory, demo, speed=10_000)
    file = directory / "pawl.yaml"
    file.write_text(f"{file.read_text()}\nfindings: {{owners: owners.yaml}}\n{settings}")
    (directory / "owners.yaml").write_text("rules: [{owner: shop-team}]")
    with pytest.raises(SystemExit) as exit_:
        main(("plan", "--to", NEW, "-o", "markdown", "--config", str(file)))
    return exit_.value.code


def test_runbook_describes_the_upgrade_in_order(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert export(tmp_path) == 0
    text = capsys.readouterr().out
    for expected in (
        *("App downtime", "- [ ] Install kubectl", "### shop-team", "is down for about"),
        *("## Procedure", "Control plane (about", "**Checks**", "are rolled back to"),
        *("**Finalization.**", " control-plane-finalize\n```", "Nodes (about"),
        "pawl rollback",
    ):
        assert expected in text
        text = text.partition(expected)[2]


def test_refused_plan_is_exported_with_its_exit_code(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    missing = "{workload: a/Deployment/b, version: 1.0.0, install: ['{version}'], dry_run: [x]}"
    assert export(tmp_path, f"add_ons: [{missing}]") == 2
    assert "## shop-team\n\n- [ ] PAWL-N011" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("subject", "owner"),
    [
        (Subject.of("Deployment", "shop/web"), "web"),
        (Subject("PodDisruptionBudget", "pdb", "shop", part="shop/Deployment/web"), "web"),
        (Subject.of("Ingress", "shop/web"), "edge"),
        (Subject.of("pod", "shop/debug"), "shop"),
        (Subject("add-on", "cni", part="other/DaemonSet/cni"), "Namespace other (no owner)"),
        (Subject.of("Role", "shop/a: b (c)"), "shop"),
        ("kubelet on cp-1", "Cluster operators"),
    ],
)
def test_blocker_is_assigned_to_its_owner(subject: Subject | str, owner: str) -> None:
    web = WorkloadFact(kind="Deployment", namespace="shop", name="web", owner="web")
    facts = InventoryFacts(workloads=(web,), namespace_owners={"shop": "shop"})
    lookup = owner_lookup(facts, Ownership(rules=(OwnerRule(owner="edge", kind="Ingress"),)))
    blocker = finding(Code.API_REMOVED, subject, "is outdated.", "Fix it.", where="file:1")
    text = render_refusal("prod", Refused([blocker.sentence()], [blocker]), lookup)
    assert f"## {owner}\n\n- [ ] PAWL-S001" in text


def test_cluster_data_does_not_become_markup() -> None:
    hostile = "x\n# y <script> [a](//b) ![a](//b) ``` `"
    blocker = finding(Code.API_REMOVED, Subject.of("pod", "a/b"), hostile, "")
    text = render_refusal("prod", Refused([blocker.sentence()], [blocker]), lambda *_: hostile)
    html = MarkdownIt().render(text)
    assert [html.count(tag) for tag in ("<h1", "<script", "<a ", "<img")] == [1, 0, 0, 0]


@pytest.mark.parametrize(
    ("installed", "target", "expected"),
    [
        ("1.30", "1.31.9", ""),
        ("1.32", "1.33.0", ""),
        ("1.30", "1.32.0", "1.32 before you start."),
        ("1.33", "1.32.0", "1.32 before you start."),
        ("1.31", "1.34.0", "1.33 once the control plane runs 1.32."),
        ("", "1.34.0", "1.32 before you start, and kubectl 1.34 once the control plane runs 1.33."),
    ],
)
def test_kubectl_advice_covers_every_hop(installed: str, target: str, expected: str) -> None:
    source = Source(taken_at=0.0, fingerprint="", versions={"kube-apiserver": ("1.31.2",)})
    plan = Plan(cluster="prod", target=Target(kubernetes=target), source=source)
    advice = kubectl_advice(plan, minor_of(installed)) or ""
    assert advice.partition("Install kubectl ")[2] == expected


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("""#!/bin/sh\necho 'Warning {"gitVersion": "v1.30.2-eks-1"}'""", Minor(1, 30)),
        ("#!/bin/sh\nexit 1", None),
        ("not an executable", None),
    ],
)
def test_kubectl_version_is_read_without_raising(
    script: str, expected: Minor | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    binary = tmp_path / "kubectl"
    binary.write_text(script)
    binary.chmod(0o755)
    monkeypatch.setenv("PAWL_KUBECTL", str(binary))
    assert anyio.run(installed_kubectl, config(cluster())) == expected

"""The inventory end to end: add-on tables, hops, findings and output formats."""

import csv
import io
import re

import msgspec
import pytest
from msgspec.structs import replace

from pawl.check.inventory import compat, images, inventory, render
from pawl.check.inventory.facts import (
    Binding,
    Call,
    Container,
    CorefileText,
    Crd,
    InventoryFacts,
    Release,
    Role,
    Rule,
    Subject,
    WorkloadFact,
)
from pawl.check.inventory.planned import with_planned_hops
from pawl.check.inventory.report import Client, Inventory
from pawl.check.ownership import Ownership, decode
from pawl.cli.check.inventory import print_inventory
from pawl.core.formats.go_build_info import Binary
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.findings import Code, Severity, Trait, finding
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.version import Minor
from pawl.core.release_data import add_on_matrix
from pawl.core.release_data.add_on_path import Install
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.add_ons import Schedule
from support.paths import ROOT

# -- the table -------------------------------------------------------------------------------


def test_every_row_has_a_source_a_date_and_a_valid_range() -> None:
    addons = add_on_matrix.shipped()
    assert len({a.name for a in addons}) == len(addons)
    for addon in addons:
        assert addon.images, addon.name
        assert not addon.rule or (addon.source and addon.as_of), addon.name
        for row in addon.rows:
            assert row.source, (addon.name, row.line)
            assert re.fullmatch(r"20\d\d-\d\d-\d\d", row.as_of), (addon.name, row.line)
            assert row.parts
            if row.newest:
                assert Minor.parse(row.oldest) <= Minor.parse(row.newest), (addon.name, row.line)


def test_no_image_belongs_to_two_addons() -> None:
    ends = [(end, a.name) for a in add_on_matrix.shipped() for end in a.images]
    for end, name in ends:
        found = compat.find(
            add_on_matrix.shipped(), [images.parse(f"registry.example/{end}:v1.0.0")]
        )
        assert found is not None
        assert found.name == name, end


def addon(*rows: tuple[str, str, str], **more: object) -> add_on_matrix.Addon:
    return add_on_matrix.Addon(
        name="thing", description="a thing", images=("thing",), **more,  # type: ignore[arg-type]
        rows=tuple(
            add_on_matrix.Row(line=a, oldest=b, newest=c, source="its README", as_of="2026-10-01")
            for a, b, c in rows
        ),
    )  # fmt: skip


def hops(what: add_on_matrix.Addon, version: str, *path: str) -> list[tuple[str, str, str]]:
    return [(h.verdict, h.upgrade_to, h.when) for h in compat.evaluate_hops(what, version, path)]


TABLE = addon(("1.18", "1.29", "1.33"), ("1.19", "1.31", "1.35"), ("1.20", "1.32", "1.35"),
              ("1.21", "1.33", "1.36"))  # fmt: skip


def test_longest_lasting_upgrade_is_advised_once_and_later_hops_use_it() -> None:
    unlimited = replace(TABLE, upgrades=add_on_matrix.UpgradeRules(max_step=0))
    assert hops(unlimited, "1.18.2", "1.33", "1.34", "1.35", "1.36") == [
        ("unsupported", "1.21", "before"),
        ("supported", "", ""),
        ("supported", "", ""),
    ]
    assert hops(TABLE, "1.18.2", "1.33", "1.34") == [("unsupported", "1.19", "before")]


def test_gap_upgrades_after_the_hop_and_missing_support_refers_to_the_vendor() -> None:
    gap = addon(("1", "1.30", "1.34"), ("2", "1.35", "1.37"))
    assert hops(gap, "1.9.0", "1.34", "1.35") == [("unsupported", "2", "after")]
    (last,) = compat.evaluate_hops(TABLE, "1.21.0", ("1.36", "1.37"))
    assert (last.verdict, last.upgrade_to) == ("unsupported", "")
    assert "contact the vendor" in last.why


@pytest.mark.parametrize(
    ("name", "version", "path", "expected"),
    [
        ("Cilium", "1.18.3", "1.33 1.34", ["1.19 before"]),
        ("Cilium", "1.13.2", "1.30 1.31", ["1.14, then 1.15, then 1.16, then 1.17 before"]),
        ("Longhorn", "1.9.1", "1.33 1.34", ["1.10, then 1.11.2 before"]),
        ("Rook", "1.16.2", "1.32 1.33 1.34", ["1.17.2 before", "1.18.3 before"]),
        ("Karpenter", "0.37.0", "1.30 1.31 1.32", ["1.0.5 before", "1.1, then 1.2 before"]),
    ],
)
def test_advice_skips_no_required_version(
    name: str, version: str, path: str, expected: list[str]
) -> None:
    own = [{"name": name, "description": "keeps the vendor's limits", "images": ["x"]}]
    (known,) = (a for a in compat.merged(own, "addons.yaml") if a.name == name)
    assert [hop.advice for hop in compat.evaluate_hops(known, version, path.split())] == expected


def test_vendor_statement_determines_the_verdict() -> None:
    def verdict(**more: object) -> str:
        row = add_on_matrix.Row(
            line="1", oldest="1.20", newest="1.30", source="s", as_of="2026-01-01", **more
        )  # type: ignore[arg-type]
        what = add_on_matrix.Addon(name="t", description="t", images=("t",), rows=(row,))
        return compat.evaluate_hops(what, "1.0.0", ("1.30", "1.31"))[0].verdict

    assert verdict() == "unsupported"
    assert verdict(basis="tested") == "untested"
    assert verdict(basis="client-go") == "untested"
    assert verdict(basis="required", breaks=True) == "breaks"


def test_unknown_stays_unknown() -> None:
    assert hops(addon(), "3.1.0", "1.36", "1.37") == [("unknown", "", "")]
    assert hops(TABLE, "", "1.33", "1.34") == [("unknown", "", "")]
    assert hops(TABLE, "0.9.0", "1.33", "1.34") == [
        ("unknown", "1.0, then each minor version up to 1.19", "before")
    ]


def test_rules_for_add_ons_that_track_the_kubernetes_version() -> None:
    scaler = addon(rule="same-minor")
    assert hops(scaler, "1.35.1", "1.35", "1.36", "1.37") == [
        ("untested", "1.36", "after"),
        ("untested", "1.37", "after"),
    ]
    proxy = addon(rule="kube-proxy")
    assert hops(proxy, "1.34.0", "1.36", "1.37", "1.38") == [
        ("supported", "1.37", "after"),
        ("supported", "1.38", "after"),
    ]
    assert hops(proxy, "1.33.0", "1.36", "1.37") == [("unsupported", "1.36", "before")]
    assert hops(proxy, "1.37.0", "1.35", "1.36") == [("unsupported", "", "")]


def test_open_ended_line_covers_all_later_releases() -> None:
    what = addon(("0.10+", "1.19", ""), ("0.9", "1.8", "1.21"))
    assert hops(what, "0.20.0", "1.36", "1.37") == [("supported", "", "")]
    assert hops(what, "0.9.0", "1.21", "1.22") == [("unsupported", "0.10", "before")]


def test_custom_rows_extend_and_override_the_shipped_ones() -> None:
    row = {
        "line": "1.21",
        "oldest": "1.33",
        "newest": "1.37",
        "source": "our test",
        "as_of": "2026-11-01",
    }
    own = [
        {
            "name": "cert-manager",
            "description": "x",
            "images": ["cert-manager-controller"],
            "rows": [row],
        }
    ]
    (merged,) = [a for a in compat.merged(own, "own.yaml") if a.name == "cert-manager"]
    assert hops(merged, "1.21.0", "1.36", "1.37") == [("supported", "", "")]
    assert any(r.line == "1.20" for r in merged.rows)
    with pytest.raises(ConfigError, match=r"own.yaml.*\n.*source"):
        compat.merged([{**own[0], "rows": [{"line": "1", "oldest": "1.3"}]}], "own.yaml")


# -- one cluster -----------------------------------------------------------------------------

READ = Rule(verbs=("get", "list"), groups=("",), resources=("pods",))
OLD_ROLE = Rule(verbs=("get",), groups=("extensions",), resources=("ingresses",))


def workload(namespace: str, name: str, image: str, **more: object) -> WorkloadFact:
    fields: dict[str, object] = {
        "kind": "Deployment",
        "service_account": name,
        "containers": (Container(name="c", image=image),),
        **more,
    }
    return WorkloadFact(namespace=namespace, name=name, **fields)  # type: ignore[arg-type]


def binding(namespace: str, name: str, role: str) -> Binding:
    subject = Subject(kind="ServiceAccount", namespace=namespace, name=name)
    return Binding(
        namespace="", name=f"{name}-b", role_kind="ClusterRole", role=role, subjects=(subject,)
    )


FACTS = InventoryFacts(
    server="1.35.3",
    workloads=(
        workload("web", "shop", "example/shop:2.0.0", service_account="default"),
        workload("web", "operator", "example/operator:1.4.0", owner="team-web", release="web/op"),
        workload("web", "helper", "example/helper:1.0.0"),
        workload("cert", "cert-manager", "quay.io/jetstack/cert-manager-controller:v1.19.2"),
        workload("ingress", "ingress-nginx", "registry.k8s.io/ingress-nginx/controller:v1.13.1"),
        workload("kube-system", "coredns", "registry.k8s.io/coredns/coredns:v1.4.0"),
    ),
    roles=(
        Role(namespace="", name="reader", rules=(READ,)),
        Role(namespace="", name="old", rules=(OLD_ROLE,)),
    ),
    bindings=(
        binding("web", "operator", "reader"),
        binding("web", "helper", "old"),
        binding("cert", "cert-manager", "reader"),
    ),
    namespace_owners={"cert": "team-platform"},
    releases=(
        Release(namespace="web", name="op", chart="operator",
                version="0.4.0", app_version="1.4.0", kube_version=">=1.25.0-0 <1.37.0-0",
                crds=("widgets.example.com",)),
    ),
    crds=(
        Crd(name="widgets.example.com"),
        Crd(name="issuers.cert-manager.io", managers=("cert-manager", "kubectl")),
        Crd(name="lost.example.org", managers=("kubectl",)),
    ),
    calls=(
        Call(user="system:serviceaccount:web:operator", agent="operator/v1.4", count=12,
             last="2026-11-20T10:00:00Z",
             deprecated=(("flowcontrol.apiserver.k8s.io/v1beta3/flowschemas", "1.32"),)),
        Call(user="ci@example.com", agent="kubectl/v1.30", count=3),
    ),
    calls_read=True,
    requested=(("autoscaling/v2beta2/horizontalpodautoscalers", "1.26"),),
    binaries=(
        Binary(workload="Deployment web/operator", path="/operator", go="go1.22.1",
               client_go="v0.29.1"),
    ),
    corefiles=(
        CorefileText(namespace="kube-system", name="coredns",
                     text=".:53 {\n proxy . 8.8.8.8\n}\n"),
    ),
)  # fmt: skip


def build(to: str = "1.37", facts: InventoryFacts = FACTS, **more: object) -> Inventory:
    return inventory.build_inventory(facts, to=to, release_data=default_release_data(), **more)  # type: ignore[arg-type]


def client(found: Inventory, name: str) -> Client:
    (one,) = [c for c in found.clients if c.name == name]
    return one


def codes(found: Inventory, subject: str) -> dict[str, Severity]:
    return {f.code: f.severity for f in found.findings if subject in f.subject}


def test_clients_are_listed_with_how_they_were_detected() -> None:
    found = build()
    assert {c.name: c.detected_by for c in found.clients} == {
        "cert-manager": ("rbac",),
        "ingress-nginx": ("add-on",),
        "coredns": ("add-on",),
        "helper": ("rbac",),
        "operator": ("rbac", "audit"),
    }, "a default service account without a binding is not a client"
    assert [c.user for c in found.external_callers] == ["ci@example.com"]


def test_client_has_owner_chart_library_and_crds() -> None:
    found = build()
    operator = client(found, "operator")
    assert (operator.owner, operator.owner_source) == ("team-web", "its annotation or label")
    assert (operator.chart, operator.version) == ("operator 0.4.0", "1.4.0")
    assert (operator.client_go, operator.client_minor) == ("v0.29.1", "1.29")
    assert operator.crds == ("widgets.example.com",)
    assert operator.access == "get, list pods"
    assert client(found, "cert-manager").crds == ("issuers.cert-manager.io",)
    assert client(found, "cert-manager").owner == "team-platform"
    assert found.unowned_crds == ("lost.example.org",)
    owned = build(ownership=Ownership(rules=decode(
        {"rules": [{"owner": "ada", "namespace": "web"}, {"owner": "bob", "name": "h*"}]}, "o"
    ).rules))  # fmt: skip
    assert client(owned, "operator").owner == "team-web"
    assert client(owned, "helper").owner == "bob", "the last matching rule wins"


def test_findings_describe_the_breakage_and_the_remedy() -> None:
    found = build()
    assert codes(found, "web/operator")["PAWL-A007"] is Severity.BLOCKER
    assert codes(found, "web/operator")["PAWL-A008"] is Severity.INFO
    assert codes(found, "Helm release web/op") == {"PAWL-A005": Severity.WARNING}
    assert codes(found, "cert-manager")["PAWL-A002"] is Severity.WARNING
    assert codes(found, "ingress-nginx")["PAWL-A002"] is Severity.WARNING
    assert codes(found, "ConfigMap kube-system/coredns") == {"PAWL-A006": Severity.WARNING}
    assert codes(found, "web/helper") == {"PAWL-A008": Severity.INFO}
    assert codes(found, "horizontalpodautoscalers") == {"PAWL-A007": Severity.WARNING}
    (chart,) = [f for f in found.findings if f.code == "PAWL-A005"]
    assert "excludes 1.37" in chart.message
    assert found.exit_code == 2
    moves = [(h.minor, h.upgrade_to, h.when) for h in client(found, "cert-manager").hops]
    assert moves == [("1.36", "1.20, then 1.21", "before"), ("1.37", "", "")]


def test_call_by_a_shared_service_account_is_one_finding() -> None:
    """Regression test: each workload got its own finding, hundreds of them for "default"."""
    more = [workload("web", f"x{n}", "example/x:1.0.0", service_account="operator") for n in "abc"]
    found = build(facts=msgspec.structs.replace(FACTS, workloads=(*FACTS.workloads, *more)))
    (call,) = [f for f in found.findings if f.code == "PAWL-A007" and f.is_blocking]
    assert call.subject == "ServiceAccount web/operator"
    assert "used by Deployment web/operator, Deployment web/xa, Deployment web/xb and 1 more" in (
        call.message
    )


def test_waived_finding_is_shown_and_counts_one_level_lower() -> None:
    found = build()
    waived = tuple(msgspec.structs.replace(f, waived="waived by ada") for f in found.findings)
    all_waived = msgspec.structs.replace(found, findings=waived)
    assert (found.exit_code, all_waived.exit_code) == (2, 1)
    assert "waived by ada" in render.markdown(all_waived)


def test_plan_findings_cover_add_ons_and_charts_with_one_unknown_per_client() -> None:
    facts = msgspec.structs.replace(
        FACTS,
        server="1.34.0",
        workloads=(*FACTS.workloads, workload("x", "flannel", "flannel/flannel:v0.27.0")),
    )
    planned = inventory.plan_findings(build(facts=facts))
    assert {f.code for f in planned} == {"PAWL-A002", "PAWL-A003", "PAWL-A005",
                                         "PAWL-A006"}  # fmt: skip
    (unknown,) = [f for f in planned if "flannel" in f.subject]
    assert (unknown.minor, unknown.message.split(":")[0]) == ("1.35", "hop 1.34 to 1.37")


def test_finding_shared_by_several_workloads_is_one_line(
    capsys: pytest.CaptureFixture[str],
) -> None:
    same = [
        finding(
            Code.ADD_ON_UNSUPPORTED, f"Deployment cert-manager/{name}", "is too old.", "Move it."
        )
        for name in ("webhook", "cainjector")
    ]
    print_inventory(
        Inventory(server="1.36.0", path=("1.36", "1.37"), as_of="", findings=tuple(same))
    )
    out = capsys.readouterr().out
    assert "cert-manager/webhook and 1 more (cert-manager/cainjector): is too old." in out
    assert out.count("PAWL-A002") == 1


def test_questions_are_addressed_to_the_owner() -> None:
    found = build(facts=msgspec.structs.replace(
        FACTS,
        workloads=(workload("cert", "cert-manager", "cert-manager-controller:v1.1.1"),
                   *FACTS.workloads[2:3]),
    ))  # fmt: skip
    assert found.questions == (
        "team-platform: which release of cert-manager 1.1.1 (Deployment cert/cert-manager) "
        "supports Kubernetes 1.36?",
        "Deployment web/helper may call the API (get ingresses of extensions): who owns it?",
    )


def test_empty_cluster_is_clean_but_unread_cluster_is_not() -> None:
    quiet = InventoryFacts(server="1.36.0", calls_read=True)
    assert build(facts=quiet).exit_code == 0
    unread = msgspec.structs.replace(quiet, unread=(Unread(source="CRDs", why="403"),))
    assert build(facts=unread).exit_code == 3
    assert "no audit log" in build(facts=InventoryFacts(server="1.36.0")).notes[0]


def test_invalid_targets_are_rejected() -> None:
    with pytest.raises(ConfigError, match="newer than the target"):
        build(to="1.30")
    with pytest.raises(ConfigError, match="no release data for"):
        build(to="1.99")


# -- output formats --


def test_csv_has_a_line_for_each_client_and_no_formula() -> None:
    malicious = Call(user="system:serviceaccount:web:operator", agent="=HYPERLINK(1)", count=99)
    found = build(facts=msgspec.structs.replace(FACTS, calls=(malicious,)))
    rows = list(csv.DictReader(io.StringIO(render.as_csv(found))))
    assert [r["name"] for r in rows] == [c.name for c in found.clients]
    (operator,) = [r for r in rows if r["name"] == "operator"]
    assert operator["callers"] == "'=HYPERLINK(1) (99)"
    assert operator["client_go"] == "v0.29.1"


def test_markdown_and_html_contain_every_section_escaped() -> None:
    malicious = Call(user="a|b", agent="<script>x</script>", count=1)
    found = build(facts=msgspec.structs.replace(FACTS, calls=(*FACTS.calls, malicious)))
    text, page = render.markdown(found), render.page(found)
    for title, _, rows in render.sections(found):
        assert f"## {title}\n" in text
        assert f"<h2>{title}</h2>" in page
        assert rows
    assert "a\\|b" in text
    assert "<script>x" not in page
    assert "http" not in page.replace("https://", ""), "the page loads no external resources"


def test_json_round_trips() -> None:
    found = build()
    assert msgspec.json.decode(msgspec.json.encode(found), type=Inventory) == found


def test_every_code_is_documented_and_shown_by_an_example() -> None:
    page = (ROOT / "docs/reference/findings.md").read_text()
    for code in Code.having(Trait.INVENTORY):
        assert f"### {code}:" in page, code
    shown = {f.code for f in build().findings}
    shown |= {f.code for f in build(facts=msgspec.structs.replace(FACTS, workloads=(
        workload("x", "cert-manager", "cert-manager-controller:v1.4.0"),
        workload("x", "flannel", "flannel/flannel:v0.27.0"),
    ), server="1.36.0")).findings}  # fmt: skip
    assert shown == set(Code.having(Trait.INVENTORY))


def test_summary_does_not_show_the_target_as_an_unknown_server_version() -> None:
    found = inventory.build_inventory(
        InventoryFacts(), to="1.37", release_data=default_release_data()
    )
    assert "hops unknown -> 1.37;" in render.summary(found)


def test_add_on_without_a_compatible_release_gets_one_explanation() -> None:
    rows = tuple(
        add_on_matrix.Row(line=line, oldest="1.30", newest=newest, source="s", as_of="2026-01-01")
        for line, newest in (("1.19", "1.35"), ("1.20", "1.35"), ("1.21", "1.36"))
    )
    (addon,) = (a for a in add_on_matrix.shipped() if a.name == "cert-manager")
    addon = msgspec.structs.replace(addon, rows=rows)
    (hop,) = compat.evaluate_hops(addon, "1.19.2", ["1.36", "1.37"])
    assert hop.before == ("1.20", "1.21")
    assert hop.why.endswith("contact the vendor or replace the add-on")


CALICO = next(addon for addon in add_on_matrix.shipped() if addon.name == "Calico")
CALICO_PATH = ("1.35", "1.36", "1.37")


def calico_client(name: str, image: str) -> Client:
    hops = compat.evaluate_hops(CALICO, "3.29.7", CALICO_PATH)
    return Client(
        kind="Deployment",
        namespace="net",
        name=name,
        service_account="",
        addon="Calico",
        version="3.29.7",
        images=(f"calico/{image}:v3.29.7",),
        hops=hops,
    )


def test_verdict_names_the_upgrade_that_it_assumes() -> None:
    client = calico_client("node", "node")
    assumed = (client.hops[0].before + client.hops[0].after)[-1]
    first, second = render.verdicts(client).split(", ")
    assert first == "1.36 untested"
    assert second.endswith(f" with {assumed}")


@pytest.mark.parametrize(("image", "version"), [("kube-controllers", "3.31.0"), ("node", "3.29.7")])
def test_install_command_covers_other_components_but_no_second_installation(
    image: str, version: str
) -> None:
    installed = AddOn(workload="net/DaemonSet/node", images=(("node", "calico/node:v3.29.7"),))
    config = AddOnConfig(workload=installed.workload, version="3.31.0", install=("kubectl",))
    installs = [Install("3.31.0", "before", Minor(1, 35))]
    upgrade = Schedule(config, CALICO, [installed.workload], installs, installed)
    client = with_planned_hops(calico_client("other", image), [upgrade], [CALICO], CALICO_PATH)
    assert client.hops[0].version == version

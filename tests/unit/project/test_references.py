"""Every name in a user's file matches something, or pawl reports it. None blocks a rollback."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args, get_origin, get_type_hints

import pytest
from msgspec.structs import replace

from pawl.app.check.references import config_rules, ownership_rules, pack_rules
from pawl.check.ownership import Ownership
from pawl.core.adapters.config import structure
from pawl.core.model.facts.cluster import Host
from pawl.core.model.release_notes import Acknowledgement
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.machines import WorkersConfig
from pawl.core.model.settings.notifiers import NotifierConfig
from pawl.core.model.waivers import Waiver
from pawl.core.preflight.checks.references import cluster_rules, unmatched
from pawl.core.verify.analysis.pack import Pack
from support.cluster_states import cluster, config
from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import NEW, OLD

# The text settings without a rule, by the reason why they need none. A setting whose type is a
# local file is checked when pawl.yaml is loaded.
AUDIT: dict[type, dict[str, str]] = {
    Config: {
        "It defines a name or a value, and refers to nothing.": """
            cluster hosts.name hosts.pool groups.name hooks.name notifiers.name notifiers.sender
            probes.services.name layout.root layout.epoch_file backup.directory state
            policy.freeze.reason web_ui.listen web_ui.url add_ons.dry_run
            policy.limits.max_unavailable policy.limits.max_surge
            policy.limits.pools.max_unavailable policy.limits.pools.max_surge""",
        "Loading pawl.yaml or the class fails.": """
            api.host load_balancer.host load_balancer.health_check layout.binaries metrics.checks
            policy.window.rule policy.window.zone policy.window.start_date policy.freeze.begin
            policy.freeze.until policy.freeze.zone artifacts.sources chaos_provider""",
        "The observation or the planning fails, or reports a finding.": """
            hosts.address hosts.node hosts.ssh_host hosts.ssh_user ssh.user ssh.jump store
            etcd.endpoints api.endpoint api.tls_server_name aws.region load_balancer.address
            load_balancer.vip_service load_balancer.name load_balancer.backend load_balancer.socket
            load_balancer.config layout.manifests layout.unit layout.binaries.file
            layout.binaries.unit groups.asg groups.command.list groups.terraform.directory
            groups.terraform.command groups.terraform.var_files groups.terraform.environment
            groups.terraform.resource groups.terraform.variable groups.terraform.value
            groups.cloudformation.parameter groups.cloudformation.value
            groups.kops.cluster groups.kops.state_store
            kubespray.inventory kubespray.directory add_ons.release add_ons.chart add_ons.workload
            add_ons.version add_ons.versions artifacts.packages artifacts.containerd_packages
            gitops.versions gitops.terraform.directory gitops.terraform.command
            gitops.terraform.var_files gitops.terraform.environment""",
        "It allows something, so with a wrong name pawl refuses that instead.": """
            groups.terraform.acknowledged groups.terraform.boot_files groups.terraform.unrelated
            gitops.terraform.acknowledged findings.waivers notifiers.domains web_ui.trusted_proxies
            web_ui.user_header web_ui.groups_header web_ui.view web_ui.approve web_ui.operate
            web_ui.scrapers""",
        "It is only a fallback, or a part of a printed command.": "etcd.data_dir gitops.branch",
        "`metrics_findings` covers it.": "metrics.labels metrics.silenced_alerts",
        "Only another system has the names. A run reports its failures, and `pawl verify` too.": """
            metrics.url metrics.user metrics.tenant metrics.placement
            metrics.checks.query metrics.alertmanager notifiers.to
            probes.services.urls probes.services.path""",
    },
    Pack: {
        "It defines a name or a value.": "pack checks.name checks.env",
        "Loading the pack fails.": "checks.chaos_mesh",
        "The chaos provider resolves it, or the check has an error.": """
            checks.namespace checks.selector""",
    },
    Ownership: {
        "Clusters share the file, and `default` gets the findings that no rule matches.": """
            rules.owner rules.name""",
        "The rule for `owners` covers it.": "owners.notifier",
        "Only the mail server has the names, and a rejection fails the scan.": """
            owners.to default.to""",
    },
    Waiver: {
        "It is free text, or validated.": "owner reason expires code rule",
        "pawl reports a waiver that covers no finding.": """
            subject where path api_version kind namespace name""",
    },
    Acknowledgement: {
        "It is free text.": "by at note",
        "With a wrong ID, the note still blocks the plan.": "item",
    },
}


def text_settings(hint: Any, path: str = "") -> Iterator[str]:
    """Yield the dotted name of each setting that accepts arbitrary text, including as a key."""
    if section := structure.section_of(hint):
        for name, each in get_type_hints(section, include_extras=True).items():
            yield from text_settings(each, f"{path}.{name}".lstrip("."))
    elif (item := structure.item_of(hint)) is not None:
        yield from text_settings(item, path)
    elif get_origin(hint) is dict:
        yield path
        yield from text_settings(get_args(hint)[1], path)
    elif structure.local_path_kind(hint) in ("", "path"):
        if hint is str:
            yield path
        for argument in get_args(hint):
            yield from text_settings(argument, path)


@pytest.mark.parametrize("file", AUDIT, ids=lambda file: file.__name__)
def test_every_text_setting_has_a_rule_or_a_reason(file: type) -> None:
    notifier = NotifierConfig(name="chat", kind="slack")
    settings = replace(config(cluster()), notifiers=(notifier,))
    rules: dict[type, set[str]] = {
        Config: {*cluster_rules(settings, ()), *config_rules(settings, Path())},
        Pack: {*pack_rules(settings, Path(), cluster().hosts)} - {"checks.chaos"},
        Ownership: {*ownership_rules(settings)},
    }
    audited = [*rules.get(file, ()), *" ".join(AUDIT[file].values()).split()]
    assert sorted(audited) == sorted(set(text_settings(file)))


def with_stale_names(drill: Drill) -> list[str]:
    """Give each rule a name that matches nothing, and return the locations of these names."""
    hook = {"name": "ceph", "when": "before_drain", "run_on": "workstation"}
    chat = {"name": "chat", "kind": "slack"}
    drill.settings |= {
        "hooks": [hook | {"command": ["./missing.sh"], "pools": ["control-plane", "workers"]}],
        "workers": {"pool_label": "pool"},
        "artifacts": {"local": "missing"},
        "notifiers": [
            chat | {"url_file": "missing", "ca": "missing"},
            chat | {"name": "ops", "url_env": "PAWL_TEST_UNSET", "runs": True},
        ],
        "metrics": {"url": "http://127.0.0.1:9", "rules": ["rules.yaml"], "expected_alerts": ["X"]},
    }
    drill.settings["policy"] |= {
        "limits": {"pools": {"stroage": {"max_unavailable": 1}}},
        "packs": ["pack.yaml"],
        "metric_checks": {"mode": "off"},
    }
    drill.settings["findings"]["owners"] = "owners.yaml"
    checks = [
        {"name": "smoke", "run": ["no-such-program"]},
        {"name": "power", "chaos": "node-power-off", "machine": "wroker-1"},
    ]
    for name, content in {
        "pack.yaml": {"pack": "shop", "checks": checks},
        "owners.yaml": {
            "owners": {"web": [{"notifier": "caht"}]},
            "default": [{"notifier": "x"}],
            "rules": [
                {"owner": "web", "kind": "deployment", "namespace": "shop, cart"},
                {"owner": "web", "kind": "*Set", "namespace": "shop-*"},
            ],
        },
        "rules.yaml": {"groups": [{"name": "shop", "rules": [{"alert": "Down", "expr": "up"}]}]},
    }.items():
        (drill.workstation() / name).write_text(json.dumps(content))
    return [
        "hooks[0].pools", "hooks[0].command", "workers.pool_label", "artifacts.local",
        "notifiers[0].url_file", "notifiers[0].ca", "notifiers[1].url_env",
        "metrics.expected_alerts", "policy.limits.pools.stroage", "pack.yaml checks[0].run",
        "pack.yaml checks[1].chaos", "pack.yaml checks[1].machine", "owners.yaml owners.web",
        "owners.yaml default[0].notifier", "owners.yaml rules[0].kind",
        "owners.yaml rules[0].namespace",
    ]  # fmt: skip


@virtual
async def test_stale_names_are_reported_before_any_change() -> None:
    drill = Drill(workers=1)
    assert await drill.pawl(f"plan --to {NEW}") == await drill.pawl("config check") == 0
    assert "N013" not in drill.out
    locations = with_stale_names(drill)
    assert await drill.pawl(f"plan --to {NEW}") == 2
    for pools in ("hooks[[]0].pools", "policy.limits.pools.stroage"):
        assert await drill.pawl(f"check waive PAWL-N013 {pools} --reason empty") == 0
    assert await drill.pawl(f"plan --to {NEW} --out plan.json") == 0
    assert "no pool `workers`, so the hook ceph never runs" in " ".join(drill.out.split())
    findings = json.loads((drill.workstation() / "plan.json").read_text())["findings"]
    assert sorted(f["subject"] for f in findings if f["code"] == "PAWL-N013") == sorted(locations)
    assert await drill.pawl("config check") == 0
    assert [name for name in locations if name not in drill.out] == ["pack.yaml checks[1].machine"]


@virtual
async def test_missing_program_of_a_group_or_an_add_on_is_reported() -> None:
    drill = Drill(["worker"])
    add_on = {"workload": "a/Deployment/b", "version": "1.0.0", "dry_run": ["-n"]}
    drill.settings["add_ons"] = [add_on | {"install": ["./install", "{version}"]}]
    drill.settings["groups"][0]["publish"] = ["./publish", "{version}"]
    for name in ("install", "publish"):
        (drill.workstation() / name).touch(mode=0o644)
    await drill.pawl("config check")
    assert drill.out.count("is not an executable file") == 2
    for name in ("install", "publish"):
        (drill.workstation() / name).chmod(0o755)
    await drill.pawl("config check")
    assert "N013" not in drill.out


@pytest.mark.parametrize(("pool", "count"), [("default", 1), ("gpu", 0)])
def test_pool_label_must_select_a_pool(pool: str, count: int) -> None:
    settings = replace(config(cluster()), workers=WorkersConfig(from_api=True, pool_label="pool"))
    hosts = [Host(name="from-api", address="", roles=("worker",), pool=pool)]
    assert len(list(unmatched(settings, cluster_rules(settings, hosts)))) == count


@pytest.mark.parametrize("content", [None, "drop: [gates Gone]"], ids=["deleted", "invalid"])
@virtual
async def test_stale_names_do_not_block_a_rollback(content: str | None) -> None:
    drill = Drill(etcd=1, control_planes=1, workers=1)
    await drill.upgrade()
    with_stale_names(drill)
    drill.settings["findings"] |= {"corrections": "corrections.yaml", "addons": ["addons.yaml"]}
    drill.settings["kubespray"] = {"inventory": "missing", "directory": "missing"}
    drill.settings["policy"]["metric_checks"]["mode"] = "block"
    for name in ("pack", "owners", "rules", "corrections", "addons"):
        file = drill.workstation() / f"{name}.yaml"
        file.write_text(content) if content else file.unlink(missing_ok=True)
    waiver = {"owner": "ada", "expires": "2999-01-01", "reason": "an earlier release had it"}
    stale = [waiver | {"code": "PAWL-Z999"}, waiver | {"rule": "gone"}]
    stale += [waiver | {"code": "PAWL-H004"}, {"code": "PAWL-B006", "expires": "soon"}]
    (drill.workstation() / ".pawl-waivers.yaml").write_text(content or json.dumps(stale))
    assert await drill.pawl(f"rollback --to {OLD} --yes") == 0
    assert set(drill.versions("kubelet") + drill.versions("kube-apiserver")) == {OLD}
    assert "pawl ignores `findings.corrections`" in drill.out
    assert "pawl ignores the invalid waivers" in drill.out
    assert "hooks[0].pools" in drill.out


@virtual
async def test_broken_optional_setting_blocks_the_run_of_an_upgrade_but_not_of_a_rollback() -> None:
    drill = Drill(etcd=1, control_planes=1, workers=1)
    await drill.upgrade()
    assert await drill.pawl("plan --reboot always --out upgrade.json") == 0
    drill.settings["findings"]["corrections"] = "deleted.yaml"
    assert await drill.pawl("run upgrade.json") == 4
    assert "findings.corrections" in drill.out
    assert "pawl ignores" not in drill.out
    assert await drill.pawl(f"rollback --to {OLD}") == 0
    (digest,) = re.findall(r"pawl approve (\w+)", drill.out)
    assert await drill.pawl(f"approve {digest}") == await drill.pawl(f"run {digest}") == 0
    assert drill.out.count("pawl ignores `findings.corrections`") == 1
    assert set(drill.versions("kubelet") + drill.versions("kube-apiserver")) == {OLD}

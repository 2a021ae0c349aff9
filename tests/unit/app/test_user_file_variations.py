"""Each kind of file that users write gives the same result in all of its ordinary variations."""

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from pawl.app.check import waivers
from pawl.app.check.inventory import load_ownership
from pawl.app.check.release_data import load_addon_table, load_release_data
from pawl.app.gitops import versions_file
from pawl.app.gitops.proposing import read_versions_text
from pawl.check.adapters.manifests.linting import Linter
from pawl.check.adapters.notify.secrets import load_url
from pawl.check.lint import owners
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core import user_files
from pawl.core.adapters.config import ansible, draft, load_config
from pawl.core.adapters.hosts.sudo import read_password
from pawl.core.adapters.packs.load import load_pack
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.kubeconfig.files import merge_context
from pawl.core.model.errors import ConfigError, PawlError
from pawl.core.model.settings.access import SshConfig
from pawl.core.release_data.store import default_release_data

CONFIG = """\
cluster: "0048213"
api:
  endpoint: "https://127.0.0.1:6443"
  kubeconfig: "kubeconfig"
ssh:
  port: 22
add_ons:
  - workload: "kube-system/Pod/ccm"
    install: ['{version}']
    dry_run: ["yes", "1e3", "010"]
    versions:
      "1.30": "1.30.0"
policy:
  metric_checks:
    mode: "off"
  limits:
    max_unavailable: 2
"""
WAIVERS = """\
waivers:
  - code: "PAWL-U003"
    owner: "no"
    expires: "2027-01-31"
    reason: "0048213"
"""
CORRECTIONS = """\
apis:
  - group: "acme.example"
    version: "v1"
    kind: "Widget"
    removed: "1.30"
    field_compatible: true
    source: "3.0"
"""
ADD_ONS = """\
- name: "ours"
  description: "operator"
  images: ["example/ours"]
  rows:
    - line: "2.10"
      oldest: "1.30"
      basis: "tested"
      breaks: true
      source: "CI"
      as_of: "2026-11-01"
"""
PACK = """\
pack: "1.20"
checks:
  - name: "404"
    run: ["true", "0600"]
    timeout: 30
    env:
      DEBUG: "off"
"""
KUBECONFIG = """\
current-context: "c"
contexts: [{name: "c", context: {cluster: "c"}}]
clusters: [{name: "c", cluster: {server: "https://127.0.0.1:1"}}]
"""
CRON_JOB = 'apiVersion: "batch/v1beta1"\nkind: "CronJob"\nmetadata:\n  name: "backup"\n'
CRON_JOB_JSON = '{\n"apiVersion": "batch/v1beta1",\n"kind": "CronJob",\n"metadata": {}\n}\n'
RULES = 'groups:\n- name: "g"\n  rules:\n  - alert: "Down"\n    expr: "up == 0"\n'
VERSIONS = 'kubernetes_version = "1.37.3"\netcd_version = "3.7.5"\n'


def config(path: Path) -> Any:
    return load_config(path, offline=True)


def versions(path: Path) -> object:
    return versions_file.parse(read_versions_text(path), str(path))


def findings(path: Path) -> object:
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(path))
    if linter.not_read:
        raise PawlError(linter.not_read[0].why)
    return [(found.code, found.kind, found.name) for found in linter.findings]


def corrected_api(path: Path) -> object:
    return [api for api in load_release_data((path,)).apis if api.kind == "Widget"]


def alerts(path: Path) -> object:
    return [msgspec.structs.replace(rule, source="") for rule in load_rules([str(path)])]


def code_owner(path: Path) -> object:
    return owners.parse(user_files.read_text(path, errors="replace")).of("deploy/a.yaml")


def host_list(path: Path) -> object:
    return draft.parse_hosts_csv(user_files.read_bytes(path), str(path))


class Kind(NamedTuple):
    """A kind of file. `syntax` names the groups of `VARIATIONS` that apply to it."""

    text: str
    read: Callable[[Path], object]
    syntax: str = ""


OWN = "lines comments yaml own"
KINDS = {
    "pawl.yaml": Kind(CONFIG, config, OWN),
    "waivers.yaml": Kind(WAIVERS, waivers.load, OWN),
    "owners.yaml": Kind('rules:\n  - owner: "007"\n    namespace: "on"\n', load_ownership, OWN),
    "corrections.yaml": Kind(CORRECTIONS, corrected_api, OWN),
    "addons.yaml": Kind(ADD_ONS, lambda path: load_addon_table([path])[-1], OWN),
    "pack.yaml": Kind(PACK, load_pack, OWN),
    "admin.conf": Kind(KUBECONFIG, lambda path: merge_context([path]), "lines comments yaml"),
    "job.yaml": Kind(CRON_JOB, findings, "lines comments yaml"),
    "job.json": Kind(CRON_JOB_JSON, findings, "lines"),
    "rules.yaml": Kind(RULES, alerts, "lines comments yaml"),
    "versions.json": Kind('{\n"kubernetes": "1.37.3"\n}\n', versions, "lines"),
    "terraform.tfvars": Kind(VERSIONS, versions, "lines comments hcl"),
    "main.tf": Kind(f'module "cluster" {{\n{VERSIONS}}}\n', versions, "lines comments hcl"),
    "hosts.ini": Kind('[etcd]\na ip="::1"\n[etcd:vars]\nv="1"\n', ansible.read, "lines comments"),
    "hosts": Kind('etcd:\n  hosts:\n    "a":\n', ansible.read, "lines comments yaml"),
    "hosts.toml": Kind('[etcd.hosts]\na = { ip = "::1" }\n', ansible.read, "lines comments"),
    "CODEOWNERS": Kind("* @all\n/deploy/ @shop\n", code_owner, "lines comments"),
    "hosts.csv": Kind('cp-1,"198.18.0.1",control-plane+etcd\n', host_list, "lines csv"),
    "webhook": Kind("https://a.example/b\n", lambda p: load_url("n", str(p), "", {}).reveal()),
    "password": Kind(
        "pässword\n", lambda p: read_password(SshConfig(sudo_password_file=str(p)), "")
    ),
}
VARIATIONS: dict[str, dict[str, Callable[[str], str | bytes]]] = {
    "all": {
        "CRLF": lambda text: text.replace("\n", "\r\n"),
        "no final newline": str.rstrip,
        "byte order mark": lambda text: text.encode("utf-8-sig"),
        "PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        "big-endian UTF-16": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    },
    "lines": {
        "blank lines": lambda text: "\n" + text.replace("\n", "\n\n"),
        "trailing spaces": lambda text: text.replace("\n", "  \n"),
    },
    "comments": {
        "comment lines": lambda text: "# größe: 1\n" + text.replace("\n", '\n# a = "1"\n'),
        "trailing comments": lambda text: text.replace("\n", " # @b\n"),
        "comments after a tab": lambda text: text.replace("\n", "\t# @b\n"),
    },
    "yaml": {
        "document start": lambda text: f"---\n{text}",
        "single quotes": lambda text: text.replace('"', "'"),
        "no quotes": lambda text: text.replace('"', ""),
    },
    "own": {
        "quoted numbers and booleans": lambda text: re.sub(r": (\d+|true)\n", r': "\1"\n', text),
        "uppercase booleans": lambda text: text.replace(": true", ": TRUE"),
        "yes for true": lambda text: text.replace(": true", ": Yes"),
    },
    "csv": {"empty columns": lambda text: text.replace("\n", ",,,\n")},
    "hcl": {
        "no spaces": lambda text: text.replace(" = ", "="),
        "inline comments": lambda text: text.replace(" = ", " /* a */ = /* b */ "),
        "Latin-1 comment": lambda text: f"// größe\n{text}".encode("latin-1"),
        "map": lambda text: text + 'types = {\n  etcd = "m5.large"\n  etcd_version = "3.4.0"\n}\n',
        "heredoc": lambda text: text + 'script = <<-EOT\n  etcd_version = "3.4.0"\n  EOT\n',
    },
}
CASES = [
    pytest.param(name, vary, id=f"{name}: {title}")
    for name, kind in KINDS.items()
    for group in ("all", *kind.syntax.split())
    for title, vary in VARIATIONS[group].items()
]


def result(directory: Path, name: str, content: str | bytes) -> object:
    path = directory / name
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    path.chmod(0o600)
    return KINDS[name].read(path)


@pytest.mark.parametrize(("name", "vary"), CASES)
def test_variation_gives_the_result_of_the_clean_file(tmp_path, name, vary):
    clean = result(tmp_path, name, KINDS[name].text)
    assert clean
    assert result(tmp_path, name, vary(KINDS[name].text)) == clean


@pytest.mark.parametrize("name", KINDS)
def test_oversized_file_is_refused(tmp_path, name):
    (path := tmp_path / name).touch()
    os.truncate(path, user_files.MAX_DATA_BYTES + 1)
    with pytest.raises((PawlError, OSError), match=r"larger than the limit of (32|512) MiB"):
        KINDS[name].read(path)


def test_endless_device_is_refused():
    with pytest.raises(ConfigError, match="larger than the limit of 32 MiB"):
        waivers.load("", Path("/dev/zero"))


@pytest.mark.parametrize(
    "text",
    [
        '{"etcd": "3.7.5", "cilium": "1.18.2"}',
        '{"etcd": "3.7.5", "istio": "1.30.0", "kubernetes_version": null}',
        '{"kubernetes": "1.37.3", "helm_version": "3.7.5", "etcd_count": 3}',
    ],
)
def test_versions_of_other_software_are_ignored(text):
    assert len(versions_file.parse(text, "versions.json")) == 1


@pytest.mark.parametrize("text", ["", "\ufeff\r\n", "---\n# a\n", "Error: no chart\n", "{}"])
@pytest.mark.parametrize("named", ["a.yaml", ".", "beside a manifest"])
def test_input_without_objects_never_passes_in_silence(tmp_path, text, named):
    (tmp_path / "a.yaml").write_text(text)
    if named == "beside a manifest":
        (tmp_path / "b.yaml").write_text(CRON_JOB)
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(tmp_path / named if named == "a.yaml" else tmp_path))
    is_empty = not text.strip("\ufeff\r\n")
    fails = named == "." or (is_empty and named == "a.yaml")
    assert bool(linter.not_read) is fails
    assert fails or bool(linter.notes) is (is_empty or named == "a.yaml")


@pytest.mark.parametrize("group", ["rule: []", "rules: [{Alert: A}]", "rules: [{record: a}]"])
def test_rule_file_without_alerts_is_an_error(tmp_path, group):
    (tmp_path / "a.yaml").write_text(f"groups:\n- name: a\n  {group}\n")
    with pytest.raises(ConfigError, match="alert"):
        load_rules([str(tmp_path / "a.yaml")])


def test_lint_continues_after_an_oversized_file(tmp_path):
    (tmp_path / "a.json").touch()
    os.truncate(tmp_path / "a.json", 1 << 30)
    (tmp_path / "b.yaml").write_text(CRON_JOB)
    linter = Linter(ManifestChecker(default_release_data(), "1.37"))
    linter.named(str(tmp_path))
    assert [Path(entry.path).name for entry in linter.not_read] == ["a.json"]
    assert [found.name for found in linter.findings] == ["backup"]


@pytest.mark.parametrize("name", [name for name, kind in KINDS.items() if kind.syntax])
def test_utf_16_without_a_byte_order_mark_is_refused(tmp_path, name):
    with pytest.raises((PawlError, OSError), match=r"null bytes|not valid JSON"):
        result(tmp_path, name, KINDS[name].text.encode("utf-16-le"))


@pytest.mark.parametrize("text", ["", "# none\n", "---\n", "{}", "KEY:\n", "KEY:\n  # - a\n"])
def test_empty_optional_file_is_absent(tmp_path, text):
    assert result(tmp_path, "waivers.yaml", text.replace("KEY", "waivers")) == ((), ())
    assert result(tmp_path, "owners.yaml", text.replace("KEY", "rules")) == load_ownership("")
    assert result(tmp_path, "corrections.yaml", text.replace("KEY", "apis")) == []


def test_every_empty_optional_section_is_absent(tmp_path):
    def sections(value: msgspec.Struct, parents: str = "") -> list[str]:
        found = []
        for field in msgspec.structs.fields(value):
            default = getattr(value, field.name)
            header = f"{parents}{'  ' * parents.count(':')}{field.encode_name}:\n"
            if not field.required and isinstance(default, msgspec.Struct | tuple | dict):
                found.append(header)
                found += sections(default, header) if isinstance(default, msgspec.Struct) else []
        return found

    minimal = CONFIG.partition("ssh:")[0]
    clean = result(tmp_path, "pawl.yaml", minimal)
    empty = [*sections(clean), "metrics:\n", "load_balancer:\n", "kubespray:\n"]
    assert "policy:\n  soak:\n" in empty
    for section in empty:
        assert result(tmp_path, "pawl.yaml", minimal + section) == clean, section


@pytest.mark.parametrize(
    ("name", "old", "new", "error"),
    [
        ("pawl.yaml", "port: 22", "Port: 22", "ssh.Port: unknown key; did you mean `port`"),
        ("pawl.yaml", '"off"', "OFF", "invalid value `OFF`; expected one of off"),
        ("pawl.yaml", '"off"', "", "mode: is empty; expected one of off"),
        ("pawl.yaml", "port: 22", "port: 22.0", "invalid value `22.0`; expected an integer"),
        ("waivers.yaml", "waivers", "Waivers", "expected a list under `waivers`"),
        ("waivers.yaml", "    owner", "    subject:\n    owner", r"got `null` - at `\$.subject`"),
        ("admin.conf", "clusters: [", "clusters: ]", "line 3: did not find expected"),
        ("hosts.csv", "etcd", "Etcd", "line 1: unknown role `Etcd`; did you mean `etcd`"),
        ("terraform.tfvars", '"3.7.5"', "'3.7.5'", "line 2: cannot be parsed as HCL"),
        ("terraform.tfvars", '"1.37.3"', "1.37", "line 1: pawl cannot evaluate kubernetes_v"),
        ("terraform.tfvars", "kubernetes_v", "Kubernetes_V", "line 1: .*did you mean"),
        ("main.tf", '"1.37.3"', "var.version", "line 2: pawl cannot evaluate kubernetes_v"),
        ("versions.json", "\n}", ', "kubernetes": "1.36.0"}', "sets 'kubernetes' 2 times"),
        ("versions.json", "\n}", ', "ETCD": "3.6.0"}', "did you mean `etcd`"),
        ("versions.json", '"kubernetes"', '"kubernetes-version"', "kubernetes-version: pawl does"),
        ("versions.json", '"kubernetes"', '"k8s"', "k8s: pawl does not read"),
        ("versions.json", "\n}", ', "ectd": "3.7.5"}', "ectd: pawl does not read"),
        ("versions.json", '"1.37.3"', '{"version": "1.37.3"}', "kubernetes.version: pawl does"),
        ("terraform.tfvars", "kubernetes_v", "cluster_v", "cluster_version: pawl does not read"),
        ("main.tf", "etcd_version", "etcdVersion", "etcdVersion: pawl does not read"),
        ("pawl.yaml", "  port", "\tport", "line 6 contains a tab"),
        ("pawl.yaml", "  port", "\xa0\xa0port", r"line 6: the key contains .*U\+00A0"),
        ("pawl.yaml", "cluster: ", "cluster:\xa0", r"line 1 contains .*no-break space"),
        ("pawl.yaml", "endpoint: ", "endpoint:\u200b", r"line 3 contains .*U\+200B"),
        ("pawl.yaml", '"off"', "@off", "starts with @ in quotes"),
        ("waivers.yaml", "  - code", "  \u2013 code", r"line 2 contains .*en dash"),
        ("admin.conf", "clusters: [", "a:\n\tb: [", "line 4 contains a tab"),
    ],
)
def test_mistake_is_named(tmp_path, name, old, new, error):
    with pytest.raises(ConfigError, match=error):
        result(tmp_path, name, KINDS[name].text.replace(old, new))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[Shop] @shop\n/deploy/\n", "@shop"),
        ("^[Shop team][2] @shop # ours\n/deploy/ @other\n", "@other"),
        ("* @all\n[Shop] @shop\n/deploy/\n[Docs] @docs\n*.md\n", "@all @shop"),
        ("[Shop]\n* @old\n[SHOP]\n/deploy/ @new\n", "@new"),
        ("!a.yaml\n* @all\n", ""),
        ("* @all\n/deploy/\n", ""),
        ("* @all\n/deploy/a.yaml\\ b @other\n", "@all"),
    ],
)
def test_codeowners_sections_and_exclusions(tmp_path, text, expected):
    assert result(tmp_path, "CODEOWNERS", text) == expected

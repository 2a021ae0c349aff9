"""Loading pawl.yaml reports all errors together, each with its path, cause and fix."""

from pathlib import Path
from typing import Any, get_args, get_type_hints

import asyncssh
import pytest
import yaml

from pawl.core.adapters.config import find_config, load_config, structure
from pawl.core.adapters.kube import KubeClient
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.balancing import DEFAULT_TIMING
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.pace import Pace
from support.pki import Authority, credentials


@pytest.fixture
def valid_config(tmp_path: Path) -> dict[str, Any]:
    credentials(tmp_path)
    return {
        "cluster": "shop",
        "hosts": [
            {"name": "cp-1", "address": "198.18.0.11", "roles": ["control-plane", "etcd"]},
            {"name": "lb-1", "address": "198.18.0.2", "roles": ["load-balancer"]},
            {"name": "w-1", "address": "198.18.0.21", "roles": ["worker"], "pool": "web"},
        ],
        "ssh": {"key": "key", "known_hosts": "known_hosts"},
        "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"},
        "api": {"endpoint": "https://198.18.0.2:6443", "kubeconfig": "kubeconfig"},
        "load_balancer": {"host": "lb-1"},
    }


def load(data: Any, tmp_path: Path) -> Any:
    path = tmp_path / "pawl.yaml"
    path.write_text(yaml.safe_dump(data))
    return load_config(path)


def problems(data: Any, tmp_path: Path) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        load(data, tmp_path)
    return caught.value.problems


def test_relative_paths_are_resolved_against_the_config_file(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    config = load(valid_config, tmp_path)
    assert config.ssh.key == str(tmp_path / "key")
    assert config.etcd.ca == str(tmp_path / "ca.crt")
    assert config.state == str(tmp_path / ".pawl" / config.cluster)
    assert config.artifacts.local == ""


@pytest.mark.parametrize(
    ("given", "read"),
    [
        ("debs", "{here}/debs"),
        ("/mnt/usb/{{minor}}", "/mnt/usb/{{minor}}"),
        ("https://mirror.example/{{minor}}", "https://mirror.example/{{minor}}"),
        ("http://10.1.2.3/deb", "http://10.1.2.3/deb"),
        ("http://172.31.0.1/deb", "http://172.31.0.1/deb"),
        ("http://198.18.7.1:8080/deb", "http://198.18.7.1:8080/deb"),
        ("http://[::1]/deb", "http://[::1]/deb"),
    ],
)
def test_package_repository_accepts_paths_and_trusted_urls(
    valid_config: dict[str, Any], tmp_path: Path, given: str, read: str
) -> None:
    valid_config["artifacts"] = {"packages": given.format()}
    assert load(valid_config, tmp_path).artifacts.packages == read.format(here=tmp_path)


@pytest.mark.parametrize(
    ("given", "why"),
    [
        ("http://mirror.example/deb", "is not https"),
        ("http://172.32.0.1/deb", "is not https"),
        ("http://10.1.2.3.example/deb", "is not https"),
        ("ftp://mirror.example/deb", "is not a URL"),
        ("https:///deb", "is not a URL"),
        ("https://a:b@mirror.example/deb", "contains a password"),
        ("", "is empty"),
    ],
)
def test_invalid_package_repository_is_rejected(
    valid_config: dict[str, Any], tmp_path: Path, given: str, why: str
) -> None:
    valid_config["artifacts"] = {"packages": given}
    (problem,) = problems(valid_config, tmp_path)
    assert problem.startswith("artifacts.packages: ")
    assert why in problem


def test_signing_key_does_not_allow_public_http(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "Release.key").touch()
    valid_config["artifacts"] = {
        "packages": "http://mirror.example/deb",
        "packages_key": "Release.key",
    }
    (problem,) = problems(valid_config, tmp_path)
    assert "is not https" in problem


def test_signing_key_must_exist(valid_config: dict[str, Any], tmp_path: Path) -> None:
    valid_config["artifacts"] = {
        "packages": "https://mirror.example/deb",
        "packages_key": "Release.key",
    }
    (problem,) = problems(valid_config, tmp_path)
    assert "no file at" in problem
    (tmp_path / "Release.key").touch()
    assert load(valid_config, tmp_path).artifacts.packages_key == str(tmp_path / "Release.key")


def test_multiple_errors_are_reported_together(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    valid_config["hosts"][2]["roles"] = ["workr"]
    valid_config["hosts"][0]["address"] = "198.18.0.2"
    valid_config["ssh"]["prot"] = 2222
    valid_config["api"]["endpoint"] = "http://198.18.0.2:6443"
    valid_config["policy"] = {"timeouts": {"read": "fast"}}
    (tmp_path / "etcd.key").chmod(0o644)
    del valid_config["etcd"]["cert"]
    found = problems(valid_config, tmp_path)
    assert len(found) == 7
    for path, fix in {
        "hosts[2].roles[0]": "expected one of etcd, control-plane, worker, load-balancer",
        "hosts[0] and hosts[1]": "two hosts cannot share an address",
        "ssh.prot": "did you mean `port`?",
        "api.endpoint": "https://198.18.0.2:6443",
        "policy.timeouts.read": "expected a duration ≥ 0s, such as 90s, 15m or 1h30m "
        "(default: 15s)",
        "etcd.key": "chmod 600",
        "etcd.cert": "is missing",
    }.items():
        assert any(p.startswith(path + ":") and fix in p for p in found), (path, fix, found)


@pytest.mark.parametrize(
    ("section", "change", "sentence"),
    [
        ("load_balancer", {"host": "lb-2"}, "load_balancer.host: no host is named `lb-2`"),
        ("load_balancer", {"kind": "health", "address": "vip"}, "load_balancer.address: set it to"),
        ("layout", {"unit": "kubelet.service"}, "layout.unit: `kubelet.service` is the same"),
        (
            "layout",
            {"epoch_file": "/var/epoch"},
            "layout.epoch_file: `/var/epoch` is the same for all",
        ),
        ("cluster", "../shop", "cluster: `../shop` cannot be used in file names"),
        ("ssh", {"key": "nowhere", "known_hosts": "known_hosts"}, "ssh.key: no file at"),
        (
            "ssh",
            {"user": "-oProxyCommand=x"},
            "ssh.user: `-oProxyCommand=x` is not a valid user name",
        ),
        ("ssh", {"key": "key", "known_hosts": "known_hosts", "jump": "me@"}, "ssh.jump: `me@` is"),
        (
            "artifacts",
            {"sources": ["cache", "torrent"]},
            "artifacts.sources[1]: invalid value `torrent`; expected one of",
        ),
        ("hosts", [], "etcd.endpoints: is missing"),
        ("etcd", ["ca"], "etcd: is a list, but must be a section"),
        ("api", {"endpoint": "https://h.invalid", "kubeconfig": "kubeconfig"}, "does not resolve"),
    ],
)
def test_each_error_names_its_setting(
    valid_config: dict[str, Any], tmp_path: Path, section: str, change: Any, sentence: str
) -> None:
    valid_config[section] = change
    assert any(sentence in p for p in problems(valid_config, tmp_path)), problems(
        valid_config, tmp_path
    )


def test_invalid_pace_settings_are_reported(valid_config: dict[str, Any], tmp_path: Path) -> None:
    valid_config["policy"] = {
        "pace": {
            "max_starts_ratio": 1.5,
            "settle": float("nan"),
            "unschedulable_timeout": float("inf"),
            "setle": 4,
        }
    }
    assert problems(valid_config, tmp_path) == (
        "policy.pace.setle: unknown key; did you mean `settle`?",
        "policy.pace.max_starts_ratio: invalid value `1.5`; expected a number ≥ 0 and ≤ 1 "
        "(default: 0.05)",
        "policy.pace.settle: invalid value `.nan`; expected a duration ≥ 0s and ≤ 1d, such as 90s, "
        "15m or 1h30m (default: 10s)",
        "policy.pace.unschedulable_timeout: invalid value `.inf`; expected a duration ≥ 0s and "
        "≤ 1d, such as 90s, 15m or 1h30m (default: 1m)",
    )


def test_custom_pace_is_loaded(valid_config: dict[str, Any], tmp_path: Path) -> None:
    valid_config["policy"] = {"pace": {"settle": 0}}
    assert load(valid_config, tmp_path).policy.pace == Pace(settle=0.0)


def test_unusable_files_are_reported_with_the_other_errors(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    """Otherwise each file would cause a failed first observation or a traceback."""
    locked = asyncssh.generate_private_key("ssh-ed25519")
    (tmp_path / "key").unlink()
    locked.write_private_key(tmp_path / "key", "pkcs8-pem", passphrase="secret")
    (tmp_path / "key").chmod(0o600)
    (tmp_path / "known_hosts").write_text("@nonsense line of no sense\n")
    (tmp_path / "ca.crt").write_text("no certificate\n")
    (tmp_path / "other").mkdir()
    _, other = Authority(tmp_path / "other").issue("other")
    valid_config["etcd"]["key"] = str(other)
    valid_config["ssh"]["port"] = 0
    found = "\n".join(problems(valid_config, tmp_path))
    assert "ssh.key" in found
    assert "is protected by a passphrase" in found
    assert "ssh.known_hosts: " in found
    assert "etcd.ca: " in found
    assert "ca.crt contains no certificate" in found
    assert "other.key does not match the certificate" in found
    assert "ssh.port" in found


def test_kubeconfig_that_skips_tls_verification_is_rejected(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    """The administrator's token would be sent to an unverified server."""
    path = tmp_path / "kubeconfig"
    path.write_text(path.read_text().replace("server:", "insecure-skip-tls-verify: true, server:"))
    (found,) = problems(valid_config, tmp_path)
    assert "api.kubeconfig" in found
    assert "insecure-skip-tls-verify" in found
    with pytest.raises(ConfigError, match="to an unverified server"):
        KubeClient(path, "https://198.18.0.2:6443", 1.0)
    path.write_text(path.read_text().replace("insecure-skip-tls-verify: true, ", ""))
    path.write_text(path.read_text().replace("https://", "http://"))
    with pytest.raises(ConfigError, match="is not https"):
        KubeClient(path, "", 1.0)


@pytest.mark.parametrize(
    ("name", "sentence"),
    [
        ("key", "is not an SSH private key"),
        ("etcd.crt", "are not a certificate and an unencrypted private key"),
    ],
)
def test_file_of_the_wrong_type_is_reported(
    valid_config: dict[str, Any], tmp_path: Path, name: str, sentence: str
) -> None:
    (tmp_path / name).write_text("x\n")
    (found,) = problems(valid_config, tmp_path)
    assert sentence in found
    (tmp_path / name).write_bytes(b"")
    assert sentence in problems(valid_config, tmp_path)[0]


def test_files_needed_later_are_checked_at_load_time(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    """A missing verification pack would otherwise fail the run right after its approval."""
    valid_config["policy"] = {"packs": ["pack.yaml", "typo.yaml"]}
    valid_config["findings"] = {"corrections": "typo.yaml", "addons": ["typo.yaml"]}
    valid_config["findings"] |= {"owners": "typo.yaml"}
    (tmp_path / "pack.yaml").touch()
    assert {p.split(":")[0] for p in problems(valid_config, tmp_path)} == {
        "policy.packs[1]",
        "findings.corrections",
        "findings.addons[0]",
        "findings.owners",
    }


def test_missing_host_role_is_reported(valid_config: dict[str, Any], tmp_path: Path) -> None:
    valid_config["hosts"][0]["roles"] = ["control-plane"]
    assert any("no host has the role `etcd`" in p for p in problems(valid_config, tmp_path))


def test_duplicate_key_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "pawl.yaml").write_text("cluster: a\ncluster: b\n")
    with pytest.raises(ConfigError, match="duplicate key `cluster`"):
        load_config(tmp_path / "pawl.yaml")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b"cluster: {{ .Values.x }}\n", "line 1: a key must be a scalar, not a list or a mapping"),
        (b"a: 1\n? [b]\n: c\n", "line 2: a key must be a scalar"),
        (b"a: 1\n---\nb: 1\n", "line 2: expected a single document"),
        (b"a: 1\nb: [\n", "line 3: while parsing a flow"),
        (b"&a\ncluster: x\nhosts: *a\n", "line 1: found unconstructable recursive node"),
        (b"a: &a {b: {c: *a}}\n", "line 1: found unconstructable recursive node"),
        (b"a: \xe9\n", "not UTF-8"),
        (b"a: \x00\n", "it contains null bytes"),
    ],
)
def test_invalid_yaml_reports_the_location(text: bytes, error: str, tmp_path: Path) -> None:
    (tmp_path / "pawl.yaml").write_bytes(text)
    with pytest.raises(ConfigError, match=r"is not YAML: |cannot be read: ") as refused:
        load_config(tmp_path / "pawl.yaml")
    assert error in str(refused.value)


def test_empty_and_missing_config_files_are_reported(tmp_path: Path) -> None:
    assert "the file: is empty" in problems(None, tmp_path)[0]
    with pytest.raises(ConfigError, match="cannot be read"):
        load_config(tmp_path / "absent.yaml")


def test_invalid_metrics_settings_are_reported(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "token").touch(mode=0o644)
    valid_config["metrics"] = {
        "url": "http://prometheus.example:9090",
        "token_file": "token",
        "cert": "ca.crt",
        "rules": ["nowhere.yaml"],
        "checks": {"cpu": {"ratoi": 2}},
    }
    found = "\n".join(problems(valid_config, tmp_path))
    assert "metrics.checks.cpu.ratoi: unknown key; did you mean `ratio`?" in found
    assert "the token would be sent unencrypted" in found
    assert "contains a secret but is accessible to other users" in found
    assert "needs both `cert` and `key`" in found
    assert "metrics.rules[0]: no file at" in found
    valid_config["metrics"] = {"url": "http://prometheus.example:9090", "password_file": "token"}
    found = "\n".join(problems(valid_config, tmp_path))
    assert "the password would be sent unencrypted" in found
    assert "needs both `user` and `password_file`" in found
    valid_config["metrics"] |= {"user": "pawl", "token_file": "token"}
    assert "use either a password or a token" in "\n".join(problems(valid_config, tmp_path))
    valid_config["metrics"] = {"url": "http://127.0.0.1:99999", "checks": {"cpu": {"ratio": -1}}}
    found = "\n".join(problems(valid_config, tmp_path))
    assert "`http://127.0.0.1:99999` is not a URL (Port out of range" in found
    assert "metrics.checks.cpu.ratio: invalid value `-1`; expected a number > 0" in found
    valid_config["metrics"] = {"url": "http://127.0.0.1:9090", "checks": {"mine": {"query": "up"}}}
    assert "needs `kind` and `query`" in problems(valid_config, tmp_path)[0]


def test_every_load_balancer_kind_has_default_timing() -> None:
    """A kind without an entry would crash `pawl plan` with a KeyError."""
    assert set(DEFAULT_TIMING) == set(get_args(get_type_hints(LoadBalancerConfig)["kind"]))


def test_passwords_are_redacted_from_errors() -> None:
    errors = ConfigError(
        "pawl.yaml", ["`mysql://u:s3cr/et@db/pawl?password=s3cret&a=1` is no database"]
    )
    assert str(errors).endswith("`mysql://…@db/pawl?password=…&a=1` is no database")


def test_missing_config_suggests_the_file_in_a_parent_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    below = tmp_path / "pki"
    below.mkdir()
    (tmp_path / "pawl.yaml").touch()
    monkeypatch.chdir(below)
    monkeypatch.delenv("PAWL_CONFIG", raising=False)
    with pytest.raises(ConfigError) as caught:
        find_config(None)
    assert caught.value.where == str(below / "pawl.yaml")
    assert f"pass --config {tmp_path / 'pawl.yaml'}" in str(caught.value)
    monkeypatch.setenv("PAWL_CONFIG", "old/pawl.yaml")
    with pytest.raises(ConfigError, match=r"set by \$PAWL_CONFIG"):
        find_config(None)


def test_hooks_need_unique_names_and_a_command(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    hook = {"name": "a", "when": "after_drain", "run_on": "host", "command": ["true"]}
    assert (
        load({**valid_config, "hooks": [{**hook, "timeout": "2m"}]}, tmp_path).hooks[0].timeout
        == 120
    )
    errors = problems({**valid_config, "hooks": [hook, {**hook, "command": []}]}, tmp_path)
    assert sorted(e.split(":")[0] for e in errors) == ["hooks[1].command", "hooks[1].name"]


def test_helm_add_on_needs_only_a_release_and_a_chart(
    valid_config: dict[str, Any], tmp_path: Path
) -> None:
    valid_config["add_ons"] = [{"release": "net/cni", "chart": "oci://example.org:5000/charts/cni"}]
    assert load(valid_config, tmp_path).add_ons[0].workload == "net/Release/cni"
    valid_config["add_ons"] = [{"release": "net/--wait", "chart": "-f/x", "install": ["make"]}]
    assert [problem.split(":")[0] for problem in problems(valid_config, tmp_path)] == [
        f"add_ons[0].{key}" for key in ("release", "chart", "install")
    ]


def test_all_add_on_errors_are_reported(valid_config: dict[str, Any], tmp_path: Path) -> None:
    cni = {
        "workload": "kube-system/DaemonSet/cni",
        "version": "v2.0.0",
        "install": ["kubectl", "apply", "-f", "cni-{version}.yaml"],
        "dry_run": ["--dry-run=server"],
    }
    assert load({**valid_config, "add_ons": [cni]}, tmp_path).add_ons[0].target_version == "2.0.0"
    bad = {"workload": "a/../cni", "version": "latest", "install": ["make"], "dry_run": []}
    errors = problems({**valid_config, "add_ons": [cni, bad]}, tmp_path)
    assert [problem.split(":")[0] for problem in errors] == [
        f"add_ons[1].{key}" for key in ("workload", "version", "workload", "install", "dry_run")
    ]


@pytest.mark.parametrize("value", [0, "0%", "101%", "ten", "2.5%", 0.1])
def test_invalid_concurrency_limit_names_the_valid_forms(
    valid_config: dict[str, Any], tmp_path: Path, value: object
) -> None:
    valid_config["policy"] = {
        "limits": {"max_surge": "25%", "pools": {"web": {"max_unavailable": value}}}
    }
    (problem,) = problems(valid_config, tmp_path)
    assert problem.startswith("policy.limits.pools.web.max_unavailable: invalid value")
    assert "percentage from 1% to 100%" in problem


@pytest.mark.parametrize(
    ("versions", "error"),
    [
        ({}, "set either `version` or `versions`"),
        ({"1.33.1": "1.33.0"}, "is not a Kubernetes minor version"),
        ({"1.33": "latest"}, "is not a release version"),
        ({"1.33": "2.0.0", "1.34": "1.0.0"}, "has an older add-on version"),
    ],
)
def test_invalid_add_on_versions_are_reported(
    valid_config: dict[str, Any], tmp_path: Path, versions: object, error: str
) -> None:
    add_on = {"workload": "kube-system/Pod/ccm", "install": ["{version}"], "dry_run": ["-n"]}
    valid_config["add_ons"] = [{**add_on, "versions": {"1.33": "v1.33.0"}}]
    assert load(valid_config, tmp_path).add_ons[0].versions
    valid_config["add_ons"] = [{**add_on, "versions": versions}]
    assert error in " ".join(problems(valid_config, tmp_path))


def test_every_local_path_setting_rejects_a_url(tmp_path: Path) -> None:
    def with_url(hint: Any) -> Any:
        if section := structure.section_of(hint):
            hints = get_type_hints(section, include_extras=True)
            return {name: value for name, each in hints.items() if (value := with_url(each))}
        if item := structure.item_of(hint):
            return [value] if (value := with_url(item)) else None
        return "s3://user:hunter2@bucket/etcd" if structure.local_path_kind(hint) else None

    data = with_url(Config)
    settings = {where for where, _, _ in structure.local_paths(data, Config)}
    found = problems(data, tmp_path)
    assert {"state", "backup.directory", "groups[0].terraform.var_files[0]"} < settings
    assert {problem.partition(":")[0] for problem in found if "is a URL" in problem} == settings
    assert "hunter2" not in str(found)


@pytest.mark.parametrize(
    "given", ["nas:/etcd", "ops@nas:etcd", "file:///srv", "$HOME/etcd", "backups/${CLUSTER}"]
)
def test_remote_path_is_rejected_unless_it_is_marked_as_local(
    valid_config: dict[str, Any], tmp_path: Path, given: str
) -> None:
    (problem,) = problems(valid_config | {"backup": {"directory": given}}, tmp_path)
    assert problem.startswith("backup.directory: ")
    config = load(valid_config | {"backup": {"directory": f"./{given}"}}, tmp_path)
    assert config.backup.directory == str(tmp_path / given)

"""etcd's settings are resolved from every source. The host script runs in a local shell."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import yaml
from msgspec.structs import replace

from pawl.app.discovery.hosts import DiscoveredHost
from pawl.app.discovery.layout import detect_layout
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.etcd_settings import of_pod, of_unit
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.snapshot import HostSnapshot, Request, evaluate
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import edits, etcd_flags
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.facts.survey import SurveyedComponent, SurveyedHost
from pawl.core.model.plan import Target
from pawl.core.preflight.checks import etcd as checks
from pawl.core.preflight.checks.facts import Check, Facts
from pawl.core.preflight.checks.startup import restart_blockers
from support.cluster_states import cluster, config

pytestmark = pytest.mark.anyio

QUOTA = str(8 * 1024**3)


def local_host(directory: Path) -> Connections:
    async def query(host: str, argv: Sequence[str], *, stdin: str, **_: object) -> object:
        path = f"{directory}:{os.environ['PATH']}"
        result = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, check=True, env={"PATH": path}
        )
        return RemoteResult(code=0, out=result.stdout, err=result.stderr), 0.0, 0.0

    return cast(Connections, SimpleNamespace(query_timed=query))


async def pod(directory: Path, mounts: dict[str, str], **container: Any) -> EtcdSettings:
    """Resolve a static pod. A host path "VOLUME//SUB" is mounted with that subPath."""
    parts = {inside: host.partition("//") for inside, host in mounts.items()}
    container["volumeMounts"] = [
        {"name": inside, "mountPath": inside, "subPath": sub} for inside, (*_, sub) in parts.items()
    ]
    volumes = [{"name": inside, "hostPath": {"path": p[0]}} for inside, p in parts.items()]
    manifest = directory / "etcd.yaml"
    spec = {"containers": [{"name": "etcd", **container}], "volumes": volumes}
    manifest.write_text(yaml.safe_dump({"spec": spec}))
    settings = await evaluate(
        local_host(directory), "h", lambda files: of_pod(files, "/absent", str(manifest)), 10.0
    )
    assert settings is not None
    return settings


async def unit(directory: Path, command: str, file: str, *directives: str) -> EtcdSettings:
    (directory / "default").write_text(file)
    (directory / "unit").write_text("\n".join(["[Service]", f"ExecStart={command}", *directives]))
    lines = [
        f"FragmentPath={directory}/unit",
        f"EnvironmentFiles={directory}/defaul* (ignore_errors=yes)",
    ]
    systemctl = directory / "systemctl"
    systemctl.write_text("#!/bin/sh\ncat <<'END'\n" + "\n".join(lines) + "\nEND\n")
    systemctl.chmod(0o755)
    settings = await evaluate(
        local_host(directory), "h", lambda files: of_unit(files, "etcd.service"), 10.0
    )
    assert settings is not None
    return settings


def findings(check: Check, settings: EtcdSettings, *flags: str, to: str = "") -> list[str]:
    state = cluster(etcd="3.6.14", members=1)
    state = edits.installed(state, "etcd-1", "etcd", flags=flags, settings=settings)
    state = replace(state, members=tuple(replace(m, db_size=2_500_000_000) for m in state.members))
    facts = Facts(state, Target(kubernetes="1.37.0", etcd=to), config(state))
    return [f"{f.code} {f.severity}" for f in check(facts)]


async def test_data_directory_follows_the_host_path(tmp_path: Path) -> None:
    mounts = {"/var/lib/etcd": "/var/lib/etcd-from-snapshot"}
    settings = await pod(tmp_path, mounts, command=["etcd", "--data-dir=/var/lib/etcd"])
    assert settings.directories("/default") == ("/var/lib/etcd-from-snapshot",)


async def test_paths_follow_sub_paths_and_nested_mounts(tmp_path: Path) -> None:
    settings = await pod(
        tmp_path,
        {"/data": "/srv//etcd", "/data/one/member/wal": "/fast/wal", "/pki": "/etc/etcd/pki"},
        command=["etcd"],
        args=["--data-dir", "/data/$(MEMBER)", "--key-file=/in/image.key"],
        env=[{"name": "MEMBER", "value": "one"}, {"name": "ETCD_CERT_FILE", "value": "/pki/a.crt"}],
    )
    assert settings.directories("") == ("/srv/etcd/one", "/fast/wal")
    assert settings.files == {"--cert-file": "/etc/etcd/pki/a.crt"}


async def test_config_file_overrides_flags_and_variables(tmp_path: Path) -> None:
    (tmp_path / "etcd.yml").write_text(
        f"data-dir: /data/x\nquota-backend-bytes: {QUOTA}\nexperimental-memory-mlock: true\n"
        "peer-transport-security:\n  cert-file: /conf/peer.crt\n"
    )
    settings = await pod(
        tmp_path,
        {"/conf": str(tmp_path), "/data": "/srv"},
        command=["etcd", "--config-file=/conf/etcd.yml", "--wal-dir=/data/ignored"],
        env=[{"name": "ETCD_WAL_DIR", "value": "/data/ignored"}],
    )
    assert settings.directories("") == ("/srv/x",)
    assert settings.files["--peer-cert-file"] == f"{tmp_path}/peer.crt"
    assert not findings(checks.quota, settings)
    assert not findings(checks.setting_sources, settings, to="3.7.1")
    assert findings(checks.dropped, settings, to="3.7.1") == ["PAWL-E022 warning"]


async def test_unreadable_config_file_blocks_only_an_etcd_restart(tmp_path: Path) -> None:
    settings = await unit(tmp_path, "/usr/bin/etcd", "ETCD_CONFIG_FILE=/absent.yml\n")
    assert settings.data_dir == ""
    assert not findings(checks.quota, settings)
    assert findings(checks.setting_sources, settings) == ["PAWL-E028 warning"]
    assert findings(checks.setting_sources, settings, to="3.7.1") == ["PAWL-E028 blocker"]


async def test_static_pod_with_missing_config_file_blocks_a_kubelet_upgrade(tmp_path: Path) -> None:
    settings = await pod(
        tmp_path, {"/conf": str(tmp_path)}, command=["etcd", "--config-file=/conf/absent.yml"]
    )
    state = edits.installed(cluster(members=1), "etcd-1", "etcd", pod=True, settings=settings)
    target, host = Target(kubernetes="1.37.0"), state.host("etcd-1")
    (found,) = checks.setting_sources(Facts(state, target, config(state)))
    assert (found.code, found.is_blocking) == ("PAWL-E028", True)
    assert host is not None
    assert restart_blockers(host, state, target, config(state)) == (found,)


async def test_debian_unit_takes_settings_from_variables(tmp_path: Path) -> None:
    command = "/usr/bin/etcd $DAEMON_ARGS"
    settings = await unit(
        tmp_path,
        command,
        f'ETCD_QUOTA_BACKEND_BYTES="{QUOTA}"\nETCD_NAME=file\n#ETCD_DATA_DIR=/no\n'
        "ETCD_DISCOVERY_PASSWORD=hunter2\n",
        "Environment=DAEMON_ARGS= ETCD_NAME=unit ETCD_DATA_DIR=/var/lib/etcd/default",
    )
    assert (settings.value("--name"), settings.data_dir) == ("file", "/var/lib/etcd/default")
    assert "hunter2" not in repr(settings)
    assert not findings(checks.quota, settings)
    assert findings(checks.quota, EtcdSettings()) == ["PAWL-E007 blocker"]
    binary = SurveyedComponent(
        component="etcd",
        unit="etcd.service",
        start=tuple(command.split()),
        settings=settings,
    )
    binaries = (binary, SurveyedComponent(component="kube-apiserver"))
    host = SurveyedHost(name="a", components=binaries)
    layout, reasons = detect_layout(
        [DiscoveredHost(name="a", address="a", roles=("control-plane", "etcd"), surveyed=host)]
    )
    assert (layout["binaries"]["etcd"], reasons) == ({"file": "/usr/bin/etcd"}, [])


async def test_default_data_directory_is_in_the_working_directory(tmp_path: Path) -> None:
    settings = await unit(tmp_path, "/usr/bin/etcd --name ${N}", "N=one\n", "WorkingDirectory=/srv")
    assert settings.data_dir == "/srv/one.etcd"


async def test_removed_flag_in_the_unit_itself_blocks_the_upgrade(tmp_path: Path) -> None:
    settings = await unit(tmp_path, "/usr/bin/etcd --experimental-memory-mlock", "")
    assert findings(checks.dropped, settings, to="3.7.1") == ["PAWL-E012 blocker"]


async def test_upgrade_never_writes_a_flag_that_a_variable_sets(tmp_path: Path) -> None:
    flags = ("--experimental-initial-corrupt-check=true", "--initial-cluster=a=https://a:2380")
    names = ("ETCD_FEATURE_GATES", "ETCD_INITIAL_CLUSTER_STATE")
    env = [{"name": name, "value": "x"} for name in names]
    settings = await pod(tmp_path, {}, command=["etcd", *flags], env=env)
    assert not findings(checks.setting_sources, settings, *flags, to="3.6.15")
    assert findings(checks.setting_sources, settings, *flags, to="3.7.1") == ["PAWL-E028 blocker"]
    state = edits.installed(cluster(), "etcd-1", "etcd", flags=flags, settings=settings)
    members = [replace(m, peer_urls=(f"https://{m.host}:2380",)) for m in state.members]
    assert etcd_flags.next_start("3.6.15", members, flags) != flags
    assert (
        etcd_flags.next_start("3.6.15", members, flags, state.installed("etcd-1", "etcd")) == flags
    )


async def test_specifiers_are_expanded(tmp_path: Path) -> None:
    settings = await unit(tmp_path, "/bin/etcd --data-dir=%S/%p", "", "Environment=ETCD_NAME=%H")
    assert (settings.value("--name"), settings.data_dir) == (os.uname().nodename, "/var/lib/etcd")


async def test_unreadable_manifest_is_an_error_and_not_a_missing_member(tmp_path: Path) -> None:
    os.mkfifo(manifest := f"{tmp_path}/etcd.yaml")
    with pytest.raises(Unreachable, match="not a readable regular file"):
        await evaluate(local_host(tmp_path), "h", lambda files: of_pod(files, manifest), 10.0)


async def test_repeated_inspection_reads_current_files_in_one_round(tmp_path: Path) -> None:
    index, results, expected = tmp_path / "index", list[str](), list[Request]()

    def inspect(files: HostSnapshot) -> None:
        results.append(files.get("text", files.get("text", str(index)).text).text)

    for name, content, rounds in (("a", "first", 2), ("a", "edited", 1), ("b", "moved", 2)):
        index.write_text(str(tmp_path / name))
        (tmp_path / name).write_text(content)
        results.clear()
        await evaluate(local_host(tmp_path), "h", inspect, 10.0, expected)
        assert results == [*[""] * rounds, content]
        assert [path for _, path in expected] == [str(index), str(tmp_path / name)]

"""`pawl etcd` and the rollback script against three real etcd members, over a real sshd.

systemd is a small script, and the API server answers only health checks. Each member takes its
settings from a different source. Whole machines are tested in tests/lab/test_restore.py.
"""

import hashlib
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.snapshots.attempt import Attempt
from pawl.app.snapshots.etcd_restore import roll_back
from pawl.app.snapshots.preparation import prepare
from pawl.app.wiring import open_session
from pawl.core.model.errors import Refused, StepFailed
from pawl.core.model.events import Backup, BackupRecord
from pawl.core.model.settings.access import SshConfig
from pawl.core.planning.rollback import restore
from support.binaries import binaries
from support.pki import credentials
from support.ports import free_ports
from support.sshd import sshd

OLDEST, OLD, NEW = "3.4.16", "3.5.33", "3.6.14"
HOSTS = {f"etcd-{n}": f"127.0.0.{n + 1}" for n in (1, 2, 3)}
SYSTEMCTL = """#!/bin/sh
set -- $SSH_CONNECTION "$@"
host={at}/$3
shift 4
[ "$1" != --no-block ] || shift
[ ! -e "$host.fails-to-$1" ] || {{ echo "Failed to $1 $2" >&2; exit 1; }}
case "$*" in *etcd.service*) ;; *) exit 0 ;; esac
case $1 in
show) echo "FragmentPath=$host.service"; exit ;;
stop | restart) ;;
*) exit 0 ;;
esac
read -r pid <"$host.pid" && kill -9 "$pid" 2>/dev/null
while grep -q '^State:.[^Z]' "/proc/${{pid:-0}}/status" 2>/dev/null; do sleep 0.05; done
[ "$1" = restart ] || exit 0
setsid env $(cat "$host.environment" "$host.command") >>"$host.log" 2>&1 </dev/null &
echo $! >"$host.pid"
"""


class HealthOnly(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        bodies = {"/readyz": b"ok", "/version": b'{"gitVersion": "v1.36.0"}'}
        body = bodies.get(self.path.partition("?")[0], b"")
        self.send_response_only(200 if body else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Rig:
    """Three members below `at`, which share one directory of binaries."""

    def __init__(self, at: Path, ssh: SshConfig) -> None:
        self.at = at
        self.client, self.peer = free_ports(2)
        credentials(at)
        self.api = ThreadingHTTPServer(("127.0.0.1", 0), HealthOnly)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(at / "etcd.crt", at / "etcd.key")
        self.api.socket = context.wrap_socket(
            self.api.socket, server_side=True, do_handshake_on_connect=False
        )
        threading.Thread(target=self.api.serve_forever, daemon=True).start()
        api = self.api.server_port
        for version in (OLD, NEW):
            binaries("etcd", version, at / "opt/etcd" / version)
        self._systemctl = at / "sshd/sshd-bin/systemctl"
        self._systemctl.write_text(SYSTEMCTL.format(at=at))
        for name in HOSTS:
            self._configure(name)
        hosts = [{"name": n, "address": a, "roles": ["etcd"]} for n, a in HOSTS.items()]
        self.config = at / "pawl.yaml"
        config = {
            "cluster": "shop",
            "hosts": [*hosts, {"name": "cp", "address": "127.0.0.1", "roles": ["control-plane"]}],
            "ssh": {"port": ssh.port, "key": ssh.key, "known_hosts": ssh.known_hosts},
            "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"}
            | {"client_port": self.client},
            "api": {"endpoint": f"https://127.0.0.1:{api}", "kubeconfig": "kubeconfig"}
            | {"port": api},
            "layout": {"root": f"{at}/opt", "epoch_file": f"{at}/host/{{cluster}}.epoch"},
            "backup": {"directory": "backups"},
            "artifacts": {"sources": ["cache", "lab.sources.gobuild:SingleBuild"]},
            "state": f"{at}/state",
        }
        self.config.write_text(yaml.safe_dump(config))

    def _configure(self, name: str) -> None:
        """etcd-1 uses flags and a WAL directory, etcd-2 variables, etcd-3 a configuration file."""
        at, address = self.at, HOSTS[name]
        client, peer = f"https://{address}:{self.client}", f"http://{address}:{self.peer}"
        tls = {"cert-file": f"{at}/etcd.crt", "key-file": f"{at}/etcd.key"}
        settings = {
            "name": name,
            "data-dir": f"{at}/data/{name}",
            "initial-cluster": ",".join(f"{n}=http://{a}:{self.peer}" for n, a in HOSTS.items()),
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
        }
        command, environment = [f"{at}/opt/etcd/current/etcd"], []
        if name == "etcd-1":
            command += [f"--{k}={v}" for k, v in (settings | tls).items()]
            command.append(f"--wal-dir={at}/wal")
        elif name == "etcd-2":
            pairs = (settings | tls).items()
            environment = [f"ETCD_{k.upper().replace('-', '_')}={v}" for k, v in pairs]
        else:
            document = {**settings, "client-transport-security": tls, "enable-grpc-gateway": True}
            (at / "etcd.yml").write_text(yaml.safe_dump(document))
            command += [f"--config-file={at}/etcd.yml", f"--data-dir={at}/ignored"]
        (at / f"{address}.command").write_text(" ".join(command) + "\n")
        (at / f"{address}.environment").write_text(" ".join(environment) + "\n")
        (at / f"{address}.service").write_text(
            f"[Service]\nEnvironment={' '.join(environment)}\nExecStart={' '.join(command)}\n"
        )
        (at / f"{address}.pid").touch()

    def install(self, version: str, *, without: str = "") -> None:
        """Install a release if it is absent, and remove one of its binaries."""
        directory = self.at / "opt/etcd" / version
        if not directory.exists():
            binaries("etcd", version, directory)
        if without:
            (directory / without).unlink()

    def systemctl(self, verb: str, hosts: Iterable[str] = HOSTS) -> None:
        for address in (HOSTS[host] for host in hosts):
            environment = {**os.environ, "SSH_CONNECTION": f"- - {address} -"}
            subprocess.run([self._systemctl, verb, "etcd.service"], check=True, env=environment)

    def start(self, version: str) -> None:
        """Restart every member with this version."""
        current = self.at / "opt/etcd/current"
        current.unlink(missing_ok=True)
        current.symlink_to(version)
        self.systemctl("stop")
        self.systemctl("restart")

    def etcdctl(self, *words: str, hosts: Iterable[str] = HOSTS) -> str:
        """Run etcdctl until it succeeds."""
        ends = ",".join(f"https://{HOSTS[h]}:{self.client}" for h in hosts)
        argv = [f"{self.at}/opt/etcd/{NEW}/etcdctl", f"--cacert={self.at}/ca.crt"]
        argv += ["--endpoints", ends, *words]
        end = time.monotonic() + 60
        while (
            result := subprocess.run(argv, capture_output=True, text=True, check=False)
        ).returncode:
            assert time.monotonic() < end, result.stderr
            time.sleep(0.2)
        return result.stdout.strip()

    def values(self, hosts: Iterable[str] = HOSTS) -> set[str]:
        return {self.etcdctl("get", "key", "--print-value-only", hosts=[h]) for h in hosts}

    def revision(self) -> int:
        return int(json.loads(self.etcdctl("get", "key", "-w", "json"))["header"]["revision"])

    def save(self, value: str) -> str:
        """Write the value, and return the path of a snapshot that contains it."""
        path = f"{self.at}/{value}.db"
        self.etcdctl("put", "key", value, hosts=["etcd-1"])
        self.etcdctl("snapshot", "save", path, hosts=["etcd-1"])
        return path

    @contextmanager
    def failing(self, address: str, verb: str) -> Iterator[None]:
        """Make a systemctl verb fail on one host."""
        fault = self.at / f"{address}.fails-to-{verb}"
        fault.touch()
        yield
        fault.unlink()

    def lose(self, host: str) -> None:
        """Stop a member, and remove its host from pawl.yaml."""
        self.systemctl("stop", [host])
        config = yaml.safe_load(self.config.read_text())
        config["hosts"] = [h for h in config["hosts"] if h["name"] != host]
        self.config.write_text(yaml.safe_dump(config))

    def erase(self) -> None:
        """Stop all members, and delete their data."""
        self.systemctl("stop")
        for name in ("data", "wal"):
            shutil.rmtree(self.at / name)

    def prepare(self, path: str, *, finish: bool = False) -> Attempt:
        """Run only the checks of a restore, in this process."""

        async def check() -> Attempt:
            async with open_session(self.config) as session:
                return (await prepare(session, Path(path), print, finish=finish)).attempt

        return anyio.run(check)

    def argv(self, verb: str) -> list[str]:
        return [sys.executable, "-m", "pawl", "etcd", verb, f"--config={self.config}"]

    def pawl(self, verb: str, *words: str, code: int = 0, stdin: str = "") -> str:
        """Run `pawl etcd`; return its output, or its error message if it is expected to fail."""
        argv = [*self.argv(verb), *words]
        result = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
        assert result.returncode == code, result.stdout + result.stderr
        return result.stderr if code > 1 else result.stdout


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    (tmp_path / "sshd").mkdir()
    with sshd(tmp_path / "sshd", ("127.0.0.1", *HOSTS.values())) as ssh:
        created = Rig(tmp_path, ssh)
        yield created
    created.api.shutdown()
    created.api.server_close()
    for file in tmp_path.glob("*.pid"):
        with suppress(ValueError, ProcessLookupError):
            os.kill(int(file.read_text()), signal.SIGKILL)


@pytest.mark.parametrize(
    ("old", "new", "missing"),
    [
        (OLD, NEW, ""),
        (OLD, NEW, "etcdutl"),
        pytest.param(OLDEST, OLD, "etcdctl", marks=pytest.mark.conda),
    ],
)
def test_rollback_restores_data_and_binary_and_verifies_them(
    rig: Rig, old: str, new: str, missing: str
) -> None:
    snapshot = rig.at / "a snapshot.db"
    rig.install(old, without=missing)
    rig.start(old)
    rig.etcdctl("put", "key", "then")
    rig.etcdctl("snapshot", "save", str(snapshot), hosts=["etcd-1"])
    rig.start(new)
    rig.etcdctl("put", "key", "since")
    assert rig.values() == {"since"}
    backup = Backup(
        step="etcd/3.6.14/backup-before-etcd-last-member",
        path=str(snapshot),
        sha256=hashlib.sha256(snapshot.read_bytes()).hexdigest(),
        size=snapshot.stat().st_size,
        revision=1,
        etcd=old,
        verification="",
    )

    async def rollback(backup: Backup) -> None:
        async with open_session(rig.config) as session:
            record = BackupRecord(run="r", at=0.0, backup=backup)
            await roll_back(session, record, {("etcd", h): old for h in HOSTS}, print, by="ana")

    revision = rig.revision()
    if missing:
        anyio.run(rollback, backup)
    else:  # `pawl etcd restore` completes an interrupted rollback.
        with pytest.raises(Refused, match="is not the snapshot that run r took"):
            anyio.run(rollback, replace(backup, sha256="0"))
        with (
            rig.failing(HOSTS["etcd-3"], "stop"),
            pytest.raises(StepFailed, match="`pawl etcd restore "),
        ):
            anyio.run(rollback, backup)
        rig.pawl("restore", str(snapshot), "--yes")
    assert rig.values() == {"then"}
    assert (rig.revision() > revision) == (old != OLDEST)  # 3.4.16 cannot raise the revision.
    status = rig.etcdctl("endpoint", "status", "-w", "json")
    assert status.count(f'"version":"{old}"') == len(HOSTS)
    kept, member = sorted(p.name for p in (rig.at / "data/etcd-1").iterdir())
    assert member == "member"
    assert list((rig.at / f"wal.{kept}").glob("*.wal"))


def test_repeated_restore_recovers_a_cluster_that_is_down_and_raises_the_revision(rig: Rig) -> None:
    rig.start(NEW)
    rig.etcdctl("put", "key", "then")
    assert rig.values() == {"then"}
    saved = json.loads(rig.pawl("snapshot", "-o", "json"))
    rig.etcdctl("put", "key", "since")

    truncated = rig.at / "truncated.db"
    truncated.write_bytes(Path(saved["path"]).read_bytes()[:-512])
    assert "not a complete etcd snapshot" in rig.pawl("restore", str(truncated), "-y", code=2)
    prompt = rig.pawl("restore", saved["path"], code=2, stdin="yes\n")
    assert "not confirmed" in prompt
    assert "Revision: 2\n  File age: " in prompt
    assert rig.values() == {"since"}

    rig.systemctl("stop")
    (rig.at / "data/etcd-2").rename(rig.at / "lost disk")
    with rig.failing("127.0.0.1", "restart"):
        assert "with --finish" in rig.pawl("restore", saved["path"], code=4, stdin="shop\n")
    assert rig.values() == {"then"}

    rig.etcdctl("put", "key", "damaged again")
    seen = rig.revision()
    rig.systemctl("stop")
    (rig.at / f"opt/etcd/{NEW}/etcdutl").unlink()  # pawl uploads one from its cache
    result = json.loads(rig.pawl("restore", saved["path"], "--yes", "-o", "json"))
    assert rig.values() == {"then"}
    assert min(result["revisions"].values()) > seen > restore.BUMP
    original, damaged = sorted((rig.at / "data/etcd-3").glob("before-*"))
    assert result["previous_data"]["etcd-3"] == [str(original), str(damaged)]
    assert b"since" in (original / "snap/db").read_bytes()


def test_finish_keeps_the_writes_since_an_interrupted_restore(rig: Rig) -> None:
    rig.start(OLD)
    other, snapshot = rig.save("other"), rig.save("then")
    with rig.failing("127.0.0.1", "restart"):
        rig.pawl("restore", snapshot, "--yes", code=4)
    rig.etcdctl("put", "key", "new work")
    assert "with --finish" in rig.pawl("restore", snapshot, code=2)
    with pytest.raises(Refused, match="no interrupted restore"):
        rig.prepare(other, finish=True)
    assert "Finished the earlier restore" in rig.pawl("restore", snapshot, "--yes", "--finish")
    assert rig.values() == {"new work"}
    with pytest.raises(Refused, match="no interrupted restore"):
        rig.prepare(snapshot, finish=True)


def test_restore_succeeds_after_hosts_are_lost_with_and_without_quorum(rig: Rig) -> None:
    rig.start(NEW)
    snapshot = rig.save("then")
    with rig.failing(HOSTS["etcd-3"], "restart"):
        assert "Failed to restart" in rig.pawl("restore", snapshot, "--yes", code=4)
    rig.lose("etcd-3")
    rig.etcdctl("put", "key", "since", hosts=["etcd-1"])  # etcd has quorum, and lists etcd-3
    with pytest.raises(Refused, match="no interrupted restore"):
        rig.prepare(snapshot, finish=True)
    with rig.failing(HOSTS["etcd-2"], "stop"):
        assert "Failed to stop" in rig.pawl("restore", snapshot, "--yes", code=4)
    assert [*rig.at.glob("data/*/pawl-*"), *rig.at.glob("wal.restored-*")] == []
    rig.lose("etcd-2")
    rig.pawl("restore", snapshot, "--yes")
    assert rig.values(["etcd-1"]) == {"then"}
    assert len(rig.etcdctl("member", "list", hosts=["etcd-1"]).splitlines()) == 1


def test_snapshot_of_another_cluster_at_the_same_addresses_needs_an_option(rig: Rig) -> None:
    def create_cluster(name: str) -> str:
        rig.start(NEW)
        namespace = {"metadata": {"name": "kube-system", "uid": str(uuid.uuid4())}}
        rig.etcdctl("put", "/registry/namespaces/kube-system", json.dumps(namespace))
        return rig.save(name)

    foreign = create_cluster("staging")
    rig.etcdctl("put", "--", "kube-root-ca.crt", (rig.at / "ca.crt").read_text())
    before_data_loss = rig.save("same-ca")
    rig.erase()
    assert "revision that etcd served is unknown" in rig.prepare(before_data_loss).warnings[0]

    own = create_cluster("production")
    assert "kube-system namespace UID" in rig.pawl("restore", foreign, "--yes", code=2)
    assert rig.values() == {"production"}
    rig.systemctl("stop")
    with pytest.raises(Refused, match="another cluster"):
        rig.prepare(foreign)
    assert rig.prepare(own).warnings == ()
    assert "revision that etcd served is unknown" in rig.prepare(before_data_loss).warnings[0]
    rig.pawl("restore", foreign, "--yes", "--allow-other-cluster")
    assert rig.values() == {"staging"}


@pytest.mark.parametrize("missing", ["", "etcdctl"])
@pytest.mark.conda
def test_commands_save_and_restore_a_snapshot_of_etcd_3_4(rig: Rig, missing: str) -> None:
    rig.install(OLDEST, without=missing)
    rig.start(OLDEST)
    rig.etcdctl("put", "key", "then")
    assert rig.values() == {"then"}
    saved = json.loads(rig.pawl("snapshot", "-o", "json"))
    rig.etcdctl("put", "key", "since")
    assert "cannot raise the revision" in rig.pawl("restore", saved["path"], "--yes", code=1)
    assert rig.values() == {"then"}


@pytest.mark.parametrize("version", [pytest.param(OLDEST, marks=pytest.mark.conda), OLD])
def test_snapshot_is_verified_with_etcdctl_if_there_is_no_etcdutl(rig: Rig, version: str) -> None:
    rig.install(version)
    rig.start(version)
    rig.etcdctl("put", "key", "value")
    assert rig.values() == {"value"}
    saved = json.loads(rig.pawl("snapshot", "-o", "json"))
    etcdctl = hashlib.sha256((rig.at / "opt/etcd/current/etcdctl").read_bytes()).hexdigest()

    async def verify() -> str:
        async with open_session(rig.config) as session:
            path, revision = Path(saved["path"]), saved["revision"]
            return await session.hosts.restore_snapshot("etcd-1", path, revision, 1, {etcdctl})

    assert anyio.run(verify).endswith(f"at revision {saved['revision']}")


def test_verification_fails_for_members_on_other_data(rig: Rig) -> None:
    rig.start(NEW)
    rig.etcdctl("put", "key", "value")
    assert rig.values() == {"value"}
    rig.pawl("verify", "--revision=2")
    with rig.config.open("a") as config:
        config.write("policy: {timeouts: {member_healthy: 1}}\n")
    assert rig.pawl("verify", "--revision=3", code=4).count("is at revision 2") == len(HOSTS)
    error = rig.pawl("verify", "--revision=2", "--token=pawl-other", code=4)
    assert error.count("not running on the restored data") == len(HOSTS)


def test_snapshot_and_restore_work_with_a_corrupt_journal(rig: Rig) -> None:
    rig.start(NEW)
    rig.etcdctl("put", "key", "then")
    assert rig.values() == {"then"}
    (rig.at / "state").mkdir()
    (rig.at / "state/journal.db").write_text("not a database" * 100)
    saved = json.loads(rig.pawl("snapshot", "-o", "json"))
    rig.etcdctl("put", "key", "since")
    assert "it is corrupt" in rig.pawl("restore", saved["path"], "--yes", code=3)
    assert rig.values() == {"then"}
    subprocess.run(["git", "init", "-q", rig.at], check=True)
    added = subprocess.check_output(
        ["git", "add", "-n", "pawl.yaml", "backups", "state"], cwd=rig.at
    )
    assert added == b"add 'pawl.yaml'\n"

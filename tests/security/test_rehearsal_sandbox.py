"""Nothing in a rehearsal's sandbox can reach the host, and nothing in it outlives pawl."""

import asyncio
import hashlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from pawl.core.model.errors import PawlError
from pawl.core.model.findings.catalog import Code
from pawl.rehearsal.inputs import Component, ControlPlane, Hop, Inputs
from pawl.rehearsal.launcher import rehearse
from support.binaries import binaries
from support.sandbox import needs_sandbox, run_python
from support.source_cluster import ETCD, descendants, python_environment

pytestmark = needs_sandbox
IMPORTS = """
    import base64, ctypes, encodings.idna, os, socket, subprocess, sys
    from pathlib import Path
    from pawl.rehearsal import client, credentials, isolation, processes, store, worker
"""
AS_ORDINARY_USER = """
    if os.geteuid() == 0:
        import sysconfig
        credentials.generate()  # Loads modules that the new user may be unable to read.
        worker.texts()
        sysconfig.get_path("stdlib")
        os.setgroups([])
        os.setresgid(4242, 4242, 4242)
        os.setresuid(4242, 4242, 4242)
        ctypes.CDLL(None).prctl(4, 1, 0, 0, 0)  # PR_SET_DUMPABLE, as after execve(2)
"""
ESCAPES = """
    worker.enter_sandbox(["/bin/true"])
    libc = ctypes.CDLL(None, use_errno=True)

    def call(result):
        if result < 0:
            raise OSError(ctypes.get_errno(), "refused")

    attempts = {
        "own loopback": lambda: socket.create_server(("127.0.0.1", 6443)),
        "own directory": lambda: Path("file").write_text("x"),
        "host loopback": lambda: socket.socket().connect(("127.0.0.1", PORT)),
        "abstract socket": lambda: socket.socket(socket.AF_UNIX).connect(ABSTRACT),
        "route": lambda: socket.socket(type=socket.SOCK_DGRAM).connect(("192.0.2.1", 9)),
        "vsock": lambda: socket.socket(socket.AF_VSOCK),
        "packet socket": lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW),
        "io_uring": lambda: call(libc.syscall(425, 1, ctypes.create_string_buffer(120))),
        "host process": lambda: os.kill(PID, 0),
        "host file": lambda: os.stat(FILE),
        "parent of the root": lambda: os.stat("/../.." + FILE),
        "write library": lambda: open("/usr/lib/pawl-test", "w"),
        "write binary": lambda: open("/binaries/0", "a"),
        "unmount": lambda: call(libc.umount2(b"/usr/lib", 2)),
        "become root": lambda: os.setuid(0),
    }
    for name, attempt in attempts.items():
        try:
            attempt()
            print(name)
        except OSError:
            pass
    print(dict(os.environ))
"""


@pytest.mark.parametrize("user", ["", AS_ORDINARY_USER], ids=["this user", "ordinary user"])
def test_sandbox_reaches_only_itself(user: str, tmp_path: Path) -> None:
    abstract = f"\0pawl-test-{os.getpid()}"
    with socket.create_server(("127.0.0.1", 0)) as tcp, socket.socket(socket.AF_UNIX) as unix:
        unix.bind(abstract)
        unix.listen()
        targets = (tcp.getsockname()[1], abstract, os.getpid(), str(tmp_path))
        output = run_python(IMPORTS, f"PORT, ABSTRACT, PID, FILE = {targets!r}", user, ESCAPES)
    assert output.splitlines() == ["own loopback", "own directory", "{}"]


EVERY_REMEDY = """
    from pawl.core.model.findings.catalog import Code
    worker.enter_sandbox(())
    print(sum(bool(code.remedy) for code in Code))
"""


def test_findings_can_be_described_without_the_installed_files() -> None:
    assert int(run_python(IMPORTS, EVERY_REMEDY)) == len(Code)


def test_self_test_fails_outside_the_sandbox() -> None:
    gaps = run_python(IMPORTS, "print(*isolation.isolation_gaps(), sep='\\n')").splitlines()
    assert {"other processes are visible", "the host's files are visible"} <= set(gaps)


def write_snapshot(path: Path) -> Path:
    """Write a file that has the header and the checksum of a snapshot, but no valid content."""
    content = bytes(16) + bytes.fromhex("edda0ced") + bytes(4076)
    path.write_bytes(content + hashlib.sha256(content).digest())
    return path


def inputs_with(snapshot: Path, etcdutl: str) -> Inputs:
    component = Component(version="1.33.4", binary="/bin/true")
    plane = ControlPlane(api_server=component, controller_manager=component, scheduler=component)
    hop = Hop(first_api_server=component, target=plane)
    return Inputs(
        snapshot=str(snapshot), etcd="/bin/sh", etcdutl=etcdutl, current=plane, hops=(hop,)
    )


PAWL = """
import asyncio, signal, sys, msgspec
signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job ignores it.
from pawl.core.model.errors import Refused
from pawl.rehearsal import inputs, launcher
given = msgspec.json.decode(sys.stdin.buffer.readline(), type=inputs.Inputs)
try:
    asyncio.run(launcher.rehearse(given))
except Refused as error:
    print(error)
"""


def test_snapshot_is_not_opened_if_the_sandbox_cannot_be_created(tmp_path: Path) -> None:
    """Opening the missing snapshot would fail with another error."""
    without_namespaces = """
        from pawl.core.adapters.confine import check_result
        uid, libc = os.geteuid(), ctypes.CDLL(None, use_errno=True)
        check_result(libc.unshare(0x10000000), "unshare")
        Path("/proc/self/uid_map").write_text(f"0 {uid} 1")
        Path("/proc/sys/user/max_net_namespaces").write_text("0")
    """
    inputs = msgspec.json.encode(inputs_with(tmp_path / "missing.db", "/bin/true"))
    output = run_python(IMPORTS, without_namespaces, PAWL, stdin=inputs)
    assert "Cannot create the rehearsal sandbox" in output
    assert "sudo" in output
    check = "from pawl.rehearsal.launcher import sandbox_blocker; print(sandbox_blocker())"
    assert "Cannot create the rehearsal sandbox" in run_python(IMPORTS, without_namespaces, check)
    assert run_python(check).strip() == "None"


@pytest.mark.parametrize("size", [0, 4000, 4096, None], ids=["empty", "cut", "no hash", "invalid"])
def test_damaged_snapshot_gets_a_clear_error(size: int | None, tmp_path: Path) -> None:
    snapshot = write_snapshot(tmp_path / "snapshot.db")
    snapshot.write_bytes(snapshot.read_bytes()[:size])
    etcdutl = binaries("etcd", ETCD, tmp_path) / "etcdutl"
    with pytest.raises(PawlError, match="truncated or corrupt"):
        asyncio.run(rehearse(inputs_with(snapshot, str(etcdutl))))


def is_running(pid: int) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_nothing_remains_after_pawl_is_killed(number: signal.Signals, tmp_path: Path) -> None:
    never_exits = tmp_path / "etcdutl"
    never_exits.write_text("#!/binaries/0\nkill -STOP $$\n")  # The first binary is /bin/sh.
    never_exits.chmod(0o755)
    inputs = inputs_with(write_snapshot(tmp_path / "snapshot.db"), str(never_exits))
    with subprocess.Popen(
        [sys.executable, "-c", PAWL],
        stdin=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=python_environment() | {"TMPDIR": str(tmp_path)},
        cwd=tmp_path,
    ) as pawl:
        try:
            assert pawl.stdin
            pawl.stdin.write(msgspec.json.encode(inputs) + b"\n")
            pawl.stdin.flush()
            wait_until(lambda: len(descendants(pawl.pid)) == 3)
            started = descendants(pawl.pid)
            pawl.send_signal(number)
            wait_until(lambda: not any(map(is_running, started)))
        finally:
            pawl.kill()
    assert {path.name for path in tmp_path.iterdir()} == {"etcdutl", "snapshot.db"}


@pytest.mark.parametrize(
    ("encrypted", "expected"),
    [
        ("configmaps/shop/a", "['configmaps'] ['namespaces/shop'] False"),
        ("example.com/widgets/a", "['widgets.example.com'] ['namespaces/shop'] False"),
        ("pods/shop/a", "The cluster encrypts pods at rest"),
    ],
)
def test_secrets_and_encrypted_objects_are_removed_from_etcd(
    encrypted: str, expected: str, tmp_path: Path
) -> None:
    etcd = binaries("etcd", ETCD, tmp_path) / "etcd"
    script = f"""
        inside = worker.enter_sandbox([{str(etcd)!r}])
        data = store.Store(processes.Processes(), "/custom")
        data.start(*inside.values())
        values = {{
            "namespaces/shop": "plain",
            "secrets/shop/login": "private-value",
            {encrypted!r}: "k8s:enc:aescbc:v1:private-value",
        }}
        for pair in values.items():
            key, value = (base64.b64encode(x.encode()).decode() for x in ("/custom/" + pair[0], pair[1]))
            assert client.Client(2379).send("POST", "/v3/kv/put", dict(key=key, value=value)).is_success
        try:
            removed, keys = data.remove_secrets(), sorted(data.keys())
            print(removed, keys, b"private-value" in Path("etcd/member/snap/db").read_bytes())
        except processes.Inconclusive as error:
            print(error)
    """  # noqa: E501
    assert run_python(IMPORTS, script).startswith(expected)

"""Redaction, the debug log of a run, verbose output and log excerpts."""

import base64
import json
import logging
import re
from pathlib import Path

import anyio
import pytest

from pawl.cli.main import main, split_verbosity
from pawl.core.adapters.call_log import logged, run_logged
from pawl.core.adapters.packs import commands
from pawl.core.formats.log_excerpt import relevant_lines
from pawl.core.model.redaction import redact, redact_arguments, redact_document
from pawl.output.logs import ROTATED_FILES, log_to_file, log_to_stderr

SECRET = "s3cr3tvalue"
LOG = logging.getLogger("pawl.test")


@pytest.mark.parametrize(
    "text",
    [
        f"Authorization: Bearer {SECRET}",
        f"authorization: Basic {SECRET}",
        f"kubeadm join --token {SECRET} --certificate-key {SECRET}",
        f"--initial-cluster-token={SECRET}",
        f"AWS_SECRET_ACCESS_KEY={SECRET} DB_PASSWORD='two {SECRET}'",
        f'{{"password": "two {SECRET}"}}',
        json.dumps(json.dumps({"apiKey": f"two {SECRET}"})),
        f"postgresql://pawl:a/b{SECRET}@db/pawl",
        f"host=db password={SECRET} user=pawl",
        f"https://{SECRET}@git.example.com/repo.git",
        f"https://hooks.slack.com/services/T0/B0/{SECRET}",
        f"https://discord.com/api/webhooks/1/{SECRET}",
        f"https://example.com/file?X-Amz-Signature={SECRET}&x=1",
        f"-----BEGIN OPENSSH PRIVATE KEY-----\n{SECRET}\n-----END OPENSSH PRIVATE KEY-----",
        f"-----BEGIN PRIVATE KEY-----\n{SECRET}",
        f"    client-key-data: {SECRET}",
        f'{{"kind":"Secret","data":{{"a":"b","tls":"{SECRET}"}}}}',
        f"kind: Secret\nstringData:\n  a: b\n  tls: {SECRET}\ntype: Opaque",
        f"invalid eyJhbGciOiJSUzI1NiJ9.{SECRET}.c2ln",
        f"joined with abcdef.{SECRET}01234",
        f"ghp_{SECRET}0123456789",
        f"&Container{{Env:[]EnvVar{{EnvVar{{Name:DB,Value:a, {SECRET},ValueFrom:nil,}},}}",
        f"Env:[]EnvVar{{EnvVar{{Name:DB,Value:{SECRET}",
        f'{{"name":"DB_PASSWORD","value":"two {SECRET}"}}',
        json.dumps(json.dumps({"name": "DB_PASSWORD", "value": SECRET})),
        f"curl -u admin:{SECRET} https://example.com",
        f"etcdctl --user=root:{SECRET} member list",
        base64.b64encode(bytes(range(48))).decode() + SECRET,
    ],
)
def test_secrets_are_redacted(text: str) -> None:
    assert SECRET not in redact(text)


@pytest.mark.parametrize(
    "text",
    [
        "--token-auth-file=/etc/tokens.csv --authorization-mode=Node,RBAC",
        "--tls-private-key-file=/etc/kubernetes/pki/apiserver.key",
        'secret "registry" not found',
        "journalctl -u kubelet: EnvVar{Name:NODE,Value:,ValueFrom:&EnvVarSource{",
        "PATCH https://10.0.0.1:6443/api/v1/namespaces/webhook/pods/a",
        f"sha256 {'ab12' * 16}",
        "node worker.productioncluste is not Ready",
    ],
)
def test_diagnostic_text_is_not_redacted(text: str) -> None:
    assert redact(text) == text


def test_secret_arguments_and_fields_are_redacted_as_a_whole() -> None:
    argv = ["helm", "--password", f"a {SECRET}", f"-var=db_password=a {SECRET}", "--wait"]
    assert redact_arguments(argv) == [
        "helm", "--password", "[redacted]", "-var=db_password=[redacted]", "--wait",
    ]  # fmt: skip
    document = {"install": argv, "token": SECRET, "env": [{"name": "API_KEY", "value": SECRET}]}
    assert SECRET not in str(redact_document(document))


def test_debug_log_is_private_and_appended_on_resume(tmp_path: Path) -> None:
    for message in ("first", "second"):
        with log_to_file(tmp_path / "state", "run-1") as path:
            LOG.debug(message)
    LOG.debug("after the run")
    assert [line.split()[-1] for line in path.read_text().splitlines()] == ["first", "second"]
    modes = [p.stat().st_mode & 0o777 for p in (path, path.parent, path.parent.parent)]
    assert modes == [0o600, 0o700, 0o700]


def test_debug_log_size_is_bounded(tmp_path: Path) -> None:
    with log_to_file(tmp_path, "../run", max_bytes=1000) as path:
        for number in range(200):
            LOG.debug("record %d", number)
    files = list((tmp_path / "logs").iterdir())
    assert len(files) == ROTATED_FILES + 1
    assert all(f.stat().st_size <= 1000 and f.stat().st_mode & 0o777 == 0o600 for f in files)
    assert path.read_text().endswith("record 199\n")


def test_external_text_cannot_forge_records_or_escape_sequences(tmp_path: Path) -> None:
    forged = "2026-01-01T00:00:00.000Z INFO  pawl.run done"
    with log_to_file(tmp_path, "run") as path:
        LOG.info("%s", f"a\n{forged}\r{forged}\u2028{forged}\x1b[2J")
    first, *rest = path.read_text().splitlines()
    assert first.endswith("pawl.test a")
    assert [line[:6] for line in rest] == ["    | "]
    assert "\x1b" not in rest[0]


@pytest.mark.anyio
async def test_concurrent_runs_write_separate_logs(tmp_path: Path) -> None:
    async def run(name: str) -> None:
        with log_to_file(tmp_path, name):
            for _ in range(2):
                await anyio.lowlevel.checkpoint()
                await anyio.to_thread.run_sync(LOG.info, name)

    async with anyio.create_task_group() as group:
        group.start_soon(run, "a")
        group.start_soon(run, "b")
    for name in "ab":
        lines = (tmp_path / "logs" / f"{name}.log").read_text().splitlines()
        assert [line[-1] for line in lines] == [name, name]


@pytest.mark.anyio
async def test_subprocesses_are_logged_with_status_and_duration(tmp_path: Path) -> None:
    with log_to_file(tmp_path, "run") as path:
        run_logged(["false", "--token", SECRET], check=False)
        run_logged(["false", "-u", f"admin:{SECRET}"], check=False)
        command = ["sh", "-c", "echo $VALUE; exit 3", f"-p{SECRET}"]
        await commands.run(command, tmp_path, {"VALUE": SECRET}, 60)
    text = path.read_text()
    assert re.search(r"false --token \S+ -> exit 1 \(\d+\.\d+ s\)", text)
    assert "-> exit 3 (" in text
    assert SECRET not in text


@pytest.mark.parametrize(
    ("arguments", "remaining", "verbosity"),
    [
        ("-v run", "run", 1),
        ("check scan -vv -o json", "check scan -o json", 2),
        ("lint --verbose -v a.yaml", "lint a.yaml", 2),
        ("lint -v -- -vv", "lint -- -vv", 1),
    ],
)
def test_verbosity_is_a_global_option(arguments: str, remaining: str, verbosity: int) -> None:
    assert split_verbosity(arguments.split()) == (remaining.split(), verbosity)


@pytest.mark.parametrize(("options", "lines"), [([], 0), (["-v"], 1), (["-vv"], 2)])
def test_verbose_output_goes_to_standard_error(
    options: list[str], lines: int, capsys: pytest.CaptureFixture[str]
) -> None:
    def command(_: list[str]) -> int:
        with logged("http", f"PATCH /node?token={SECRET}"), logged("ssh", "poll", logging.DEBUG):
            print("{}")
        return 0

    with pytest.raises(SystemExit):
        main(["status", *options], command)
    out, err = capsys.readouterr()
    assert (out, len(err.splitlines())) == ("{}\n", lines)
    assert SECRET not in err


def test_excerpt_of_a_crash_loop_shows_each_error_once() -> None:
    def attempt(n: int) -> list[str]:
        return [
            "Started kubelet.service - kubelet: The Kubernetes Node Agent.",
            f'I1226 10:00:{n}.1 {n} server.go:5] "Client rotation is on, will not fail"',
            f'E1226 10:00:{n}.2 {n} run.go:72] "command failed" err="certificate has expired"',
            "Usage:",
            "      --fail-swap-on   Makes the kubelet fail to start",
            "kubelet.service: Main process exited, code=exited, status=1/FAILURE",
            "kubelet.service: Failed with result 'exit-code'.",
            f"kubelet.service: Scheduled restart job, restart counter is at {n}.",
        ]

    log = "\n".join(line for n in range(10, 20) for line in attempt(n))
    assert relevant_lines(log) == [attempt(19)[2], attempt(19)[5]]


def test_excerpt_is_redacted_escaped_and_short() -> None:
    (line,) = relevant_lines(f"listening\x1b[2J with token={SECRET} {'x' * 3000} root cause")
    assert line.startswith("listening\\u001b[2J with token=[redacted]")
    assert line.endswith("root cause")
    assert len(line) < 500


def test_excerpt_omits_errors_of_the_process_that_was_stopped_for_the_upgrade() -> None:
    old = (
        "panic: last week\nStopping etcd.service - etcd...\nerror: http: Server closed\n"
        "etcd.service: Deactivated successfully.\nStopped etcd.service - etcd.\n"
    )
    restart = "Stopped etcd.service - etcd.\nStarted etcd.service - etcd.\n"
    assert relevant_lines(f"{old}error: unknown flag\n{restart}") == ["error: unknown flag"]
    assert "error: http: Server closed" in relevant_lines(old)


def test_warning_of_a_run_is_printed_once_with_any_verbosity(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with log_to_file(tmp_path, "run"):
        LOG.info("change")
        LOG.warning("first")
    with log_to_stderr(1), log_to_file(tmp_path, "run"):
        LOG.warning("second")
    lines = capsys.readouterr().err.splitlines()
    assert [line.split()[-1] for line in lines] == ["first", "second"]

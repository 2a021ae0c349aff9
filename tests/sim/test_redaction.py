"""Secrets stay out of the journal, the plan's text and the runbook. All of them are made up."""

from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.store.sqlite_journal import SqliteJournal
from pawl.core.model.events import NetworkTested, StepFailed
from pawl.core.model.pod_network import NodeResult
from pawl.core.model.redaction import format_command, redact_messages, seal_command
from pawl.core.planning import render
from pawl.core.report.runbook import render_runbook
from support.sim.group_runs import target_for
from support.sim.groups import grouped
from support.sim.harness import RUN, build_plan, run_plan, virtual

SECRETS = (
    "-var=vsphere_password=madeup",
    "password: madeup",
    "MYSQL_PWD=madeup",
    "sshpass -p madeup ssh host",
    "docker login -u ci -p madeup registry",
    "mysql -u root -pmadeup",
    "REGISTRY_PASS=madeup",
    "SECRET_KEY_BASE=madeup",
    "-var=vault_secret_id=madeup",
    "tailscale up --authkey tskey-madeup",
    "Authorization: ApiKey madeup",
    "https://user:p@madeup@example.org/",
    "HTTPS_PROXY=user:madeup@proxy.example.org:3128",
    '{"token": "madeup"}',
)


def test_journal_redacts_messages_at_any_depth(tmp_path: Path) -> None:
    with closing(SqliteJournal(tmp_path / "journal.db")) as journal:
        for text in SECRETS:
            result = NodeResult(node="a", not_run=text, failed={"start": text})
            journal.append(NetworkTested(at=0.0, run=RUN, results=(result,)))
            journal.append(StepFailed(at=0.0, run=RUN, step="a", why=text))
        assert len(journal.events(RUN)) == 2 * len(SECRETS)
        assert "madeup" not in f"{journal.events(RUN)} {format_command(SECRETS)}"


@pytest.mark.parametrize(
    "why",
    [
        "shop/Deployment/external-secrets: 2 pods are not Ready.",
        "pod vault-token: CrashLoopBackOff",
        "Secret shop/db-password: forbidden.",
        "Run `ssh -p 22 host mkdir -p /etc`.",
        "workloads of Secret: forbidden.",
        "Cannot pull https://mirror:5000/pause@sha256:0123.",
        "User oidc:ana@example.org cannot list nodes.",
        "Set TOKEN_FILE=/etc/token.",
        "Pass --ask-sudo-password to enter it.",
        "Remove --service-account-max-token-expiration=24h and BoundToken=true.",
        "See https://kubernetes.io/docs/reference/access-authn-authz/webhook/.",
    ],
)
def test_ordinary_messages_are_unchanged(why: str) -> None:
    event = StepFailed(at=0.0, run=RUN, step="token=a", why=why)
    assert redact_messages(event) == event


@virtual
async def test_publish_arguments_and_console_output_are_not_shown() -> None:
    cluster = grouped("worker")
    group = replace(cluster.config.groups[0], publish=("publish", *SECRETS))
    cluster.config = replace(cluster.config, groups=(group,))
    cluster.world.groups["default"].boots = False
    plan = build_plan(cluster, target_for("worker"))
    assert "output/console.default-new-1.log" in (await run_plan(cluster, plan)).why
    text = f"{render.text(plan)} {render_runbook(plan, lambda *_: '', None)}"
    text += f"{cluster.journal.events(RUN)} {plan}"
    assert [word in text for word in ("vsphere", "madeup", "Ignition")] == [True, False, False]


@pytest.mark.parametrize(
    "command", ["sshpass -p X ssh", "docker login -p X", "mysql -pX", "env TOKEN=X"]
)
def test_stored_command_hides_its_secret_but_changes_with_it(command: str) -> None:
    first, second = (
        seal_command(tuple(a.replace("X", secret) for a in command.split()))
        for secret in ("two words", "other")
    )
    assert first[:-1] == second[:-1]
    assert first == seal_command(first) != second

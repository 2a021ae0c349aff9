"""deploy/aws/trial without machines: its stack, its cleanup and its output.

tests/lab/test_cloudformation.py runs the upgrade and the rollback.
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from moto.core import DEFAULT_ACCOUNT_ID
from moto.ec2.models import ec2_backends

from deploy.aws.trial import command, credentials
from deploy.aws.trial.results import Results, TrialError
from deploy.aws.trial.stack import CANONICAL, IMAGE_NAME, WORKERS, Stack
from support.moto_server import REGION
from support.paths import ROOT
from support.stacks import OLD, StackAccount, stack_account


@pytest.fixture
def account(tmp_path: Path) -> Iterator[StackAccount]:
    credentials.create(tmp_path)
    with stack_account() as account:
        image: Any = ec2_backends[DEFAULT_ACCOUNT_ID][REGION].amis[account.image]
        image.owner_id, image.name = CANONICAL, IMAGE_NAME.replace("*", "1")
        yield account


def resources(account: StackAccount) -> list[Any]:
    """Return what exists in the account, as moto reports it."""
    reservations = account.ec2.describe_instances()["Reservations"]
    instances = (instance for each in reservations for instance in each["Instances"])
    return [
        *(instance for instance in instances if instance["State"]["Name"] != "terminated"),
        *(vpc["VpcId"] for vpc in account.ec2.describe_vpcs()["Vpcs"]),
        *account.ec2.describe_launch_templates()["LaunchTemplates"],
        *account.scaling.describe_auto_scaling_groups()["AutoScalingGroups"],
        *account.session.client("elbv2").describe_load_balancers()["LoadBalancers"],
    ]


@pytest.mark.parametrize(
    ("error", "line"),
    [
        (None, "Use                     passed"),
        (TrialError("It broke."), "It broke."),
        (KeyboardInterrupt(), "interrupted"),
    ],
)
def test_everything_is_deleted_whatever_the_outcome(
    account: StackAccount, tmp_path: Path, capsys: Any, error: BaseException | None, line: str
) -> None:
    def use(results: Results) -> None:
        assert stack.worker_count() == WORKERS
        assert len(resources(account)) == len(before) + 10
        with results.stage("Use"):
            if error:
                raise error

    before, stack = resources(account), Stack(account.session, poll_seconds=0)
    assert command.run(stack, tmp_path, OLD, use) == (1 if error else 0)
    assert resources(account) == before
    output = capsys.readouterr().out
    assert line in output
    assert "Delete the stack        passed" in output


def test_stack_is_deleted_after_an_unexpected_error(account: StackAccount, tmp_path: Path) -> None:
    before = resources(account)
    with pytest.raises(KeyError):
        command.run(Stack(account.session, poll_seconds=0), tmp_path, OLD, lambda _: {}["bug"])
    assert resources(account) == before


def test_failed_creation_is_explained_and_deleted(
    account: StackAccount, tmp_path: Path, capsys: Any
) -> None:
    before = resources(account)
    account.emulator.failures["CREATE_IN_PROGRESS"] = "The vCPU limit is too low."
    assert command.run(Stack(account.session, poll_seconds=0), tmp_path, OLD, pytest.fail) == 1
    assert resources(account) == before
    assert "The vCPU limit is too low." in capsys.readouterr().out


def test_failed_deletion_ends_with_the_command_that_completes_it(
    account: StackAccount, tmp_path: Path, capsys: Any
) -> None:
    stack = Stack(account.session, poll_seconds=0)
    account.emulator.denied.add("DeleteStack")
    assert command.run(stack, tmp_path, OLD, lambda _: None) == 1
    expected = f"Next: aws cloudformation delete-stack --region {REGION} --stack-name {stack.name}"
    assert capsys.readouterr().out.endswith(f"{expected}\n")


@pytest.mark.parametrize(
    ("option", "text"),
    [
        ("--to=1.34.3", "pass --yes"),
        ("--to=1.33.5", "pass --yes"),
        ("--to=1.34", "such as 1.34.3"),
        ("--to=1.99.0", "such as 1.34.3"),
        ("--from=1.30.3", "such as 1.34.3"),
        ("--from=1.34.3", "must be newer"),
        ("--from=1.35.0", "must be newer"),
        ("--from=1.32.3", "at most the one minor version"),
    ],
)
def test_nothing_is_created_without_consent_and_valid_options(
    account: StackAccount, option: str, text: str
) -> None:
    argv = [sys.executable, "-m", "deploy.aws.trial", f"--region={REGION}", option]
    done = subprocess.run(
        argv, cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert (done.returncode, account.emulator.stacks) == (2, {})
    assert text in done.stderr

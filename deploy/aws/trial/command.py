"""Create a small cluster in your AWS account, upgrade it, roll it back, and delete it."""

import argparse
import re
import signal
import sys
import tempfile
from collections.abc import Callable, Sequence
from http.client import HTTPException
from pathlib import Path

import boto3
from botocore.exceptions import BotoCoreError, ClientError

from deploy.aws.trial import credentials
from deploy.aws.trial.results import Results, TrialError
from deploy.aws.trial.stack import Stack
from deploy.aws.trial.upgrade import Upgrade
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import NEWEST_TESTED

OLD, NEW = "1.33.4", "1.34.3"
OLDEST = Minor(1, 31)
"""The first version whose kubeadm reads the configuration v1beta4, which boot.sh writes."""
_EXPECTED = (TrialError, BotoCoreError, ClientError, OSError, HTTPException, KeyboardInterrupt)


def main(arguments: Sequence[str]) -> int:
    """Run the command, and return its exit code."""
    options = _parse(arguments)
    try:
        session = boto3.Session(region_name=options.region)
        account = session.client("sts").get_caller_identity()["Account"]
    except (BotoCoreError, ClientError) as error:
        print(f"Cannot log in to AWS: {error}\nNext: aws sts get-caller-identity", file=sys.stderr)
        return 2
    print(
        f"This creates a VPC, a public Network Load Balancer and up to five instances in the "
        f"account {account}, region {options.region}. AWS charges for them until they are deleted."
    )
    if not (options.yes or _is_confirmed()):
        print("Nothing was created. To run without a prompt, pass --yes.", file=sys.stderr)
        return 2
    directory = Path(tempfile.mkdtemp(prefix="pawl-trial-"))
    credentials.create(directory)
    stack = Stack(session)
    for number in (signal.SIGTERM, signal.SIGHUP):  # These must delete the stack too.
        signal.signal(number, signal.default_int_handler)

    def upgrade(results: Results) -> None:
        Upgrade(stack, directory, results, {}).run(options.old, options.new)

    return run(stack, directory, options.old, upgrade)


def run(stack: Stack, directory: Path, version: str, use: Callable[[Results], None]) -> int:
    """Create the stack, call `use`, delete the stack, print the results and return an exit code."""
    print(f"If this command is killed, delete the cluster with:\n  {stack.delete_command}")
    results, is_complete = Results(), False
    try:
        with stack.running(directory, version, results):
            use(results)
        is_complete = True
    except _EXPECTED as error:
        print(f"The trial has failed: {str(error) or 'interrupted'}", file=sys.stderr)
    finally:
        print(f"\n{results.table()}\n\npawl's journal and logs are in {directory}.")
        if not results.stages[-1].passed:
            print(f"The stack may still exist and cost money.\nNext: {stack.delete_command}")
    return 0 if is_complete else 1


def _is_confirmed() -> bool:
    try:
        return sys.stdin.isatty() and input("Continue? [y/N] ").strip().lower() in ("y", "yes")
    except EOFError, KeyboardInterrupt:
        return False


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Return the options. Exit if pawl would refuse the releases after the cluster's creation."""
    parser = argparse.ArgumentParser(prog="python -m deploy.aws.trial", description=__doc__)
    parser.add_argument("--region", required=True, help="the AWS region, such as eu-central-1")
    parser.add_argument(
        "--from", dest="old", type=_release, default=OLD, help=f"the first release (default: {OLD})"
    )
    parser.add_argument(
        "--to", dest="new", type=_release, default=NEW, help=f"the target release (default: {NEW})"
    )
    parser.add_argument("--yes", action="store_true", help="do not prompt for confirmation")
    options = parser.parse_args(arguments)
    old, new = Version.parse(options.old), Version.parse(options.new)
    if new <= old or new.minor_line - old.minor_line > 1:
        parser.error(
            f"--to must be newer than --from ({old}), by at most the one minor version that pawl "
            "can roll back"
        )
    return options


def _release(text: str) -> str:
    found = re.fullmatch(r"1\.([1-9]\d)\.(0|[1-9]\d?)", text, re.ASCII)
    if not found or not OLDEST <= Minor(1, int(found[1])) <= NEWEST_TESTED:
        raise argparse.ArgumentTypeError(
            f"use a release of Kubernetes {OLDEST} to {NEWEST_TESTED}, such as {NEW}"
        )
    return text

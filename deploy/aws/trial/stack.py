"""Create and delete the CloudFormation stack of a trial."""

import json
import secrets
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from deploy.aws.trial.results import Results, TrialError

CANONICAL = "099720109477"
"""The account that publishes Ubuntu's images, except in China and GovCloud."""
IMAGE_NAME = "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-*"
WORKERS = 2
"""More than the template's size, as if an autoscaler had added one. pawl must keep this size."""
STACK_SECONDS = 1800.0
"""Maximum seconds for the creation or the deletion of the stack."""


def template() -> str:
    """Return cluster.yaml with the boot script."""
    script = Path(__file__).with_name("boot.sh").read_text("utf-8")
    text = Path(__file__).with_name("cluster.yaml").read_text("utf-8")
    return text.replace("BOOT_SCRIPT", json.dumps(script))


class Stack:
    """A stack with a new name in the account and region of a boto3 `session`."""

    def __init__(self, session: Any, poll_seconds: float = 5.0) -> None:
        self.name = f"pawl-trial-{secrets.token_hex(4)}"
        self.outputs: dict[str, str] = {}
        self.delete_command = (
            f"aws cloudformation delete-stack --region {session.region_name} "
            f"--stack-name {self.name}"
        )
        self._session, self._poll_seconds = session, poll_seconds
        self._client = session.client("cloudformation")
        self._id = ""

    @contextmanager
    def running(self, directory: Path, version: str, results: Results) -> Iterator[None]:
        """Create the stack with the keys in `directory`. Delete it after the block, or after any
        failure, including one whose request may or may not have reached AWS."""
        try:
            with results.stage("Create the stack") as stage:
                self._create(directory, version)
                stage.detail = self.name
            yield
        finally:
            with results.stage("Delete the stack"):
                self._delete()

    def worker_count(self) -> int:
        found = self._session.client("autoscaling").describe_auto_scaling_groups(
            AutoScalingGroupNames=[self.outputs["Workers"]]
        )
        return int(found["AutoScalingGroups"][0]["DesiredCapacity"])

    def _create(self, directory: Path, version: str) -> None:
        values = {"ControlPlaneVersion": version, "WorkerVersion": version, **self._placement()}
        files = {"CaCertificate": "ca.crt", "CaKey": "ca.key", "ServiceAccountKey": "sa.key"}
        for key, file in files.items():
            values[key] = b64encode((directory / file).read_bytes()).decode()
        created = self._client.create_stack(
            StackName=self.name,
            TemplateBody=template(),
            Parameters=[{"ParameterKey": k, "ParameterValue": v} for k, v in values.items()],
            OnFailure="DO_NOTHING",
        )
        self._id = created["StackId"]
        stack = self._wait_for("CREATE_COMPLETE")
        self.outputs = {output["OutputKey"]: output["OutputValue"] for output in stack["Outputs"]}
        self._session.client("autoscaling").set_desired_capacity(
            AutoScalingGroupName=self.outputs["Workers"], DesiredCapacity=WORKERS
        )

    def _placement(self) -> dict[str, str]:
        """Return the newest image, and a zone that offers the template's instance types."""
        ec2 = self._session.client("ec2")
        names = [{"Name": "name", "Values": [IMAGE_NAME]}]
        images = ec2.describe_images(Owners=[CANONICAL], Filters=names)["Images"]
        offerings = ec2.describe_instance_type_offerings(
            LocationType="availability-zone",
            Filters=[{"Name": "instance-type", "Values": ["t3.small"]}],
        )["InstanceTypeOfferings"]
        if not images or not offerings:
            raise TrialError(
                "The region lacks Ubuntu 22.04 or t3 instances. Pass another --region."
            )
        image = max(images, key=lambda each: each.get("CreationDate", ""))
        # The name of a Local Zone is longer than that of an Availability Zone.
        zone = min((each["Location"] for each in offerings), key=lambda name: (len(name), name))
        return {"Image": image["ImageId"], "Zone": zone}

    def _delete(self) -> None:
        self._client.delete_stack(StackName=self.name)  # This accepts a stack that does not exist.
        if self._id:
            self._wait_for("DELETE_COMPLETE")

    def _wait_for(self, status: str) -> Any:
        deadline = time.monotonic() + STACK_SECONDS
        while True:
            time.sleep(self._poll_seconds)
            (stack,) = self._client.describe_stacks(StackName=self._id)["Stacks"]
            if stack["StackStatus"] == status:
                return stack
            if not stack["StackStatus"].endswith("_IN_PROGRESS") or time.monotonic() > deadline:
                raise TrialError(f"{stack['StackStatus']}: {self._cause()}")

    def _cause(self) -> str:
        """Return the first failure. The later ones are its consequences."""
        events = self._client.describe_stack_events(StackName=self._id)["StackEvents"]
        for event in reversed(events):
            if event["ResourceStatus"].endswith("_FAILED"):
                return f"{event['LogicalResourceId']}: {event.get('ResourceStatusReason', '')}"
        return f"no end after {STACK_SECONDS:g} s"

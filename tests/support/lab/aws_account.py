"""Completes the lifecycle hooks of an immutable lab, and checks pawl's AWS calls against IAM."""

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from fnmatch import fnmatchcase
from typing import Any

from support.lab.immutable import ImmutableCluster
from support.paths import ROOT

HOOKS = {"Pending:Wait": ("join", 45.0), "Terminating:Wait": ("leave", 3.0)}
"""The hook for each state, and its seconds. A launch hook outlasts the boot of a lab machine."""


@contextmanager
def lifecycle_handler(aws: ImmutableCluster) -> Iterator[list[str]]:
    """Complete each hook after its delay. The list records when a launch ends ("join") and when a
    termination begins ("leave")."""
    events: list[str] = []
    since: dict[tuple[str, str], float] = {}
    stop = threading.Event()

    def handle(instance: Any, hook: str, seconds: float) -> None:
        key = instance["InstanceId"], hook
        if key not in since and hook == "leave":
            events.append(hook)
        if time.monotonic() - since.setdefault(key, time.monotonic()) >= seconds:
            aws.scaling.complete_lifecycle_action(
                AutoScalingGroupName=instance["AutoScalingGroupName"],
                InstanceId=instance["InstanceId"],
                LifecycleHookName=hook,
                LifecycleActionResult="CONTINUE",
            )
            if hook == "join":
                events.append(hook)

    def poll() -> None:
        while not stop.wait(2):
            for instance in aws.scaling.describe_auto_scaling_instances()["AutoScalingInstances"]:
                if instance["LifecycleState"] in HOOKS:
                    handle(instance, *HOOKS[instance["LifecycleState"]])

    with ThreadPoolExecutor() as pool:
        polling = pool.submit(poll)
        try:
            yield events
        finally:
            stop.set()
            polling.result()


def logged_calls(aws: ImmutableCluster) -> list[dict[str, str]]:
    """Return the parameters of each distinct AWS request from pawl."""
    return [json.loads(line) for line in set(aws.account.call_log.read_text().splitlines())]


def denied_calls(aws: ImmutableCluster, calls: list[dict[str, str]]) -> list[dict[str, str]]:
    """Return the calls whose action, resource or tags no statement in deploy/aws/iam allows."""
    statements = []
    for file in (ROOT / "deploy/aws/iam").glob("*.json"):
        text = file.read_text().replace("BALANCER", "CLUSTER-api").replace("CLUSTER", aws.lab.name)
        statements += json.loads(text)["Statement"]

    def is_allowed(call: dict[str, str]) -> bool:
        path, tags = _resource(aws, call)
        arn = f"arn:aws:{call['Service']}:REGION:ACCOUNT:{path}"
        context = {f"aws:ResourceTag/{tag['Key']}": tag["Value"] for tag in tags}
        return any(
            f"{call['Service']}:{call['Action']}" in _as_list(s["Action"])
            and any(fnmatchcase(arn, pattern) for pattern in _as_list(s["Resource"]))
            and s.get("Condition", {}).get("StringEquals", {}).items() <= context.items()
            for s in statements
        )

    return [call for call in calls if not is_allowed(call)]


def _resource(aws: ImmutableCluster, call: dict[str, str]) -> tuple[str, list[Any]]:
    """Return the end of the ARN that IAM authorizes a call against, and that resource's tags."""
    if call["Action"].startswith("Describe"):
        return "*", []
    if balancer := call.get("LoadBalancerName"):
        return f"loadbalancer/{balancer}", []
    instance = call.get("InstanceId") or call.get("InstanceId.1")
    name = call.get("AutoScalingGroupName")
    if instance:
        tags = aws.ec2.describe_tags(Filters=[{"Name": "resource-id", "Values": [instance]}])[
            "Tags"
        ]
        if call["Service"] == "ec2":
            return f"instance/{instance}", tags
        prefix = next(tag["Value"] for tag in tags if tag["Key"] == "Name")
        (name,) = [group for group in aws.group_settings() if group.startswith(prefix)]
    return f"autoScalingGroup:ID:autoScalingGroupName/{name}", aws.group_settings()[str(name)][
        "Tags"
    ]


def _as_list(value: str | list[str]) -> list[str]:
    return [value] if isinstance(value, str) else value

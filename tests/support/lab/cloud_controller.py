"""Configures pawl for the cloud controller manager of an immutable lab, and inspects it."""

import json
from pathlib import Path
from typing import Any

from lab.immutable.cloud_controller import NAME, RELEASES, objects
from support.binaries import binaries
from support.lab.immutable import OLD, ImmutableCluster

WORKLOAD = f"kube-system/DaemonSet/{NAME}"


def add_on_settings(aws: ImmutableCluster, directory: Path) -> dict[str, Any]:
    """Write each release's manifest to pawl's directory, and return the entry of `add_ons` that
    docs/how-to/add-ons.md recommends."""
    for minor, release in RELEASES.items():
        daemon_set = objects(aws.lab.spec, aws.account, minor)[-1]
        (directory / f"aws-ccm-{release}.json").write_text(json.dumps(daemon_set))
    kubectl = binaries("kubectl", OLD, directory / "bin") / "kubectl"
    return {
        "workload": WORKLOAD,
        "versions": RELEASES,
        "when": "after",
        "install": [str(kubectl), "apply", "-f", "aws-ccm-{version}.json"],
        "dry_run": ["--dry-run=server"],
    }


def running_releases(aws: ImmutableCluster) -> set[str]:
    """Return the image tags of the pods, without the "v"."""
    pods = aws.list_objects(f"/api/v1/pods?labelSelector=k8s-app={NAME}")
    return {pod["spec"]["containers"][0]["image"].rpartition(":v")[2] for pod in pods}


def deleted_nodes(aws: ImmutableCluster) -> set[str]:
    """Return the Nodes that the controller has deleted, according to its Events."""
    events = aws.list_objects("/api/v1/events?fieldSelector=reason=DeletingNode")
    return {event["involvedObject"]["name"] for event in events}

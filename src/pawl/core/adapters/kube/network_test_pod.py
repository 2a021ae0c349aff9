"""Builds the pod that tests the pod network, and parses its log.

The pod runs the cluster's own CoreDNS image, which is available in an air gap but has no shell.
It needs none: at startup, the `loop` plugin queries its own server for a random name
(https://coredns.io/plugins/loop/). The pod has one server per destination, which forwards that
query and logs the response code. The name is in the cluster domain, so the cluster's DNS answers
without an upstream server.
"""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from pawl.core.model.facts.markers import NETWORK_CHECK
from pawl.core.model.pod_network import NetworkPath, NodeResult

RESOLV_CONF = "/etc/resolv.conf"
FIRST_PORT = 10530
LIFETIME_SECONDS = 120
"""The kubelet stops a test pod after this time, even if pawl was killed."""
NONROOT_USER = 65532
"""The user of the distroless image on which upstream's CoreDNS image is based."""
_COREFILE = "pawl.dev/corefile"
_ANSWER = re.compile(r"pawl-(\d) (?:NXDOMAIN|NOERROR)")
"""Matches the log line of an answered query. SERVFAIL does not prove that a path works, because
the test pod also logs it after a timeout."""


class Destination(NamedTuple):
    """The receiver of a query. `address` is "IP:port" or `RESOLV_CONF`; `name` is for messages."""

    path: NetworkPath
    address: str
    name: str


def metadata(test_id: str) -> dict[str, Any]:
    """Return the metadata of a test pod or Service."""
    return {"generateName": "pawl-network-check-", "labels": {NETWORK_CHECK: test_id}}


def corefile(domain: str, destinations: Sequence[Destination]) -> str:
    """Return a Corefile that queries each destination: pods over TCP, and the others over UDP."""
    return "".join(
        f"{domain}:{FIRST_PORT + index} {{\n"
        "  loop\n"
        f'  log . "pawl-{index} {{rcode}}"\n'
        f"  forward . {destination.address} {{\n"
        f"    {'force_tcp' if destination.path == 'pod' else 'prefer_udp'}\n"
        "  }\n"
        "}\n"
        for index, destination in enumerate(destinations)
    )


def manifest(
    test_id: str, node: str, image: str, pull_secrets: Sequence[str], configuration: str
) -> dict[str, Any]:
    """Return a test pod that meets the restricted Pod Security Standard.

    The pod bypasses the scheduler and requests no resources, so it runs on a cordoned or full node.
    """
    container = {
        "name": "check",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "args": ["-conf", "/pawl/Corefile"],
        "volumeMounts": [{"name": "config", "mountPath": "/pawl", "readOnly": True}],
        "resources": {
            "requests": {"cpu": "0", "memory": "0"},
            "limits": {"cpu": "500m", "memory": "170Mi"},  # kubeadm's memory limit for CoreDNS
        },
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            # Since CoreDNS 1.11, the binary has this file capability and cannot start without it.
            "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
        },
    }
    file = {"path": "Corefile", "fieldRef": {"fieldPath": f"metadata.annotations['{_COREFILE}']"}}
    return {
        "metadata": {**metadata(test_id), "annotations": {_COREFILE: configuration}},
        "spec": {
            "nodeName": node,
            "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": LIFETIME_SECONDS,
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "imagePullSecrets": [{"name": name} for name in pull_secrets],
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": NONROOT_USER,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [container],
            "volumes": [{"name": "config", "downwardAPI": {"items": [file]}}],
        },
    }


def parse_log(node: str, destinations: Sequence[Destination], log: str) -> NodeResult:
    """Return the result in a test pod's log. A path passes if any of its destinations answered."""
    answered = {int(index) for index in _ANSWER.findall(log)}
    passed = dict.fromkeys(d.path for index, d in enumerate(destinations) if index in answered)
    failed = {d.path: f"no answer from {d.name}" for d in destinations if d.path not in passed}
    return NodeResult(node=node, passed=("start", *passed), failed=failed)

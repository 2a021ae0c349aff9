"""The origin of a node's labels, according to its managedFields."""

import msgspec

from pawl.core.formats.workloads import convert
from pawl.core.model.kube.api_objects import NodePart


def test_only_labels_without_an_automatic_owner_are_manual() -> None:
    owners = {
        "kubelet": ["f:pool"],
        "nfd-master": ["f:gpu"],
        "kubectl-label": [".", "f:edge", "f:pool"],
    }
    entries = [
        {"manager": name, "fieldsV1": {"f:metadata": {"f:labels": {key: {} for key in keys}}}}
        for name, keys in owners.items()
    ]
    entries.append({"manager": "kubectl-cordon", "fieldsV1": {"f:spec": {}}})
    node = msgspec.convert({"metadata": {"managedFields": entries}}, NodePart)
    assert convert.node(node).manual_labels == ("edge",)

"""Builds the files of small Helm charts."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml


def write_files(directory: Path, files: Mapping[str, object]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content if isinstance(content, str) else yaml.dump(content))


def crd(kind: str, versions: str = "v1", fields: str = "a") -> dict[str, Any]:
    """Return a CRD in the group example.com that stores its first version."""
    plural = f"{kind.lower()}s"
    properties = {name: {"type": "string", "nullable": False} for name in fields.split()}
    schema = {"openAPIV3Schema": {"type": "object", "properties": properties}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"kind": kind, "plural": plural},
            "versions": [
                {"name": name, "served": True, "storage": index == 0, "schema": schema}
                for index, name in enumerate(versions.split())
            ],
        },
    }

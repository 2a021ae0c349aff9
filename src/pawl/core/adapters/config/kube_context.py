"""Select a kubeconfig and one of its contexts, as kubectl's --kubeconfig and --context do.

pawl, its prober and the commands that install add-ons all use a kubeconfig's current context. A
selected context is therefore copied to a kubeconfig of its own, which they cannot interpret
differently.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import yaml

from pawl.core.model.errors import ConfigError
from pawl.core.verify.prober.kubeconfig import current_context

_PATH_FIELDS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")


def default_kubeconfig() -> Path:
    """Return the kubeconfig that kubectl would use. Raises ConfigError if it would merge files."""
    named = [n for n in os.environ.get("KUBECONFIG", "").split(os.pathsep) if n]
    files = list(dict.fromkeys(Path(name).expanduser() for name in named or ["~/.kube/config"]))
    existing = [file for file in files if file.is_file()] or files[:1]
    if len(existing) > 1:
        raise ConfigError(
            "$KUBECONFIG",
            [
                "lists several files, but pawl reads only one. Run `kubectl config view --flatten "
                "--minify >admin.conf`, then pass `--kubeconfig admin.conf`"
            ],
        )
    return existing[0]


def extract_context(kubeconfig: Path, name: str) -> bytes:
    """Return a kubeconfig that has only the named context, and that works from any directory.

    Raises:
        ConfigError: The kubeconfig is unusable or has no such context.
    """
    current_context(kubeconfig, name)  # validates the entries that are read below
    document = yaml.safe_load(kubeconfig.read_bytes())

    def entry(kind: str, name: str) -> dict[str, Any]:
        return dict(next(e for e in document[f"{kind}s"] if e["name"] == name)[kind])

    context = entry("context", name)
    cluster, user = entry("cluster", context["cluster"]), entry("user", context["user"])
    base = kubeconfig.absolute().parent
    for section in (cluster, user):
        section.update({key: str(base / section[key]) for key in _PATH_FIELDS if section.get(key)})
    if (plugin := user.get("exec")) and os.sep in plugin["command"]:
        plugin["command"] = str(base / plugin["command"])
    extracted = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "contexts": [{"name": name, "context": context}],
        "clusters": [{"name": context["cluster"], "cluster": cluster}],
        "users": [{"name": context["user"], "user": user}],
    }
    return yaml.safe_dump(extracted, sort_keys=False).encode()

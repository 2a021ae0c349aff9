"""Read and merge kubeconfig files, and select a context, as kubectl does."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pawl.core import user_files
from pawl.core.documents.trees import Unparsable, utf8
from pawl.core.documents.values import documents
from pawl.core.documents.writing import dump
from pawl.core.model.errors import ConfigError

TOKEN_SOURCE = "pawl-token-source"
"""The OIDC setting in a copied context that names the original file. pawl uses the tokens of that
file, because refreshing a copy could invalidate them."""
_PATH_FIELDS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")
_INVALID = "is not a valid kubeconfig: see `kubectl config view`"


def kubeconfig_error(kubeconfig: Path | str, why: object) -> ConfigError:
    return ConfigError(
        str(kubeconfig), [f"cannot be used as a kubeconfig: {why}; see `kubectl config`"]
    )


def kubeconfig_files(given: Path | None) -> list[Path]:
    """Return the files that kubectl would merge: `given`, else $KUBECONFIG, else ~/.kube/config."""
    if given:
        return [given]
    named = [n for n in os.environ.get("KUBECONFIG", "").split(os.pathsep) if n]
    files = list(dict.fromkeys(Path(name).expanduser() for name in named or ["~/.kube/config"]))
    return [file for file in files if file.is_file()] or files[:1]


def read_document(path: Path) -> dict[str, Any]:
    """Parse a kubeconfig file, which may be empty. Raise `ConfigError` if it is unreadable."""
    try:
        found = documents(utf8(user_files.read_bytes(path)), keep_nulls=True)
        document: object = next((each for _, each in found), {})
    except OSError as error:
        raise kubeconfig_error(path, error) from error
    except Unparsable as error:
        problem = f"is not a valid kubeconfig: line {error.line}: {error}"
        raise ConfigError(str(path), [problem]) from error
    if not isinstance(document, dict):
        raise ConfigError(str(path), [_INVALID])
    return document


def entry_of(document: dict[str, Any], kind: str, name: str) -> dict[str, Any]:
    """Return the named "context", "cluster" or "user". Raise `ValueError` if there is none."""
    for entry in document.get(f"{kind}s") or ():
        if entry["name"] == name:
            return entry.get(kind) or {}
    raise ValueError(f"it has no {kind} {name!r}")


def merge_context(files: Sequence[Path], name: str = "") -> dict[str, Any]:
    """Return a kubeconfig document with only the named or current context, and absolute paths.

    The first file that defines a context, cluster, user or current context takes precedence.

    Raises:
        ConfigError: A file is unusable, or the context is missing or incomplete.
    """
    loaded = {file: read_document(file) for file in files}
    where = os.pathsep.join(map(str, files))

    def find(kind: str, name: str) -> dict[str, Any]:
        for file, document in loaded.items():
            if any(entry["name"] == name for entry in document.get(f"{kind}s") or ()):
                return _with_absolute_paths(entry_of(document, kind, name), file.absolute())
        raise kubeconfig_error(where, f"it has no {kind} {name!r}")

    if not any(document.get("contexts") for document in loaded.values()):
        raise ConfigError(where, [_INVALID])
    name = name or next(filter(None, (d.get("current-context") for d in loaded.values())), "")
    if not name:
        raise kubeconfig_error(where, "it has no current context")
    try:
        context = find("context", name)
        cluster, user = context["cluster"], context.get("user") or ""
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "contexts": [{"name": name, "context": context}],
            "clusters": [{"name": cluster, "cluster": find("cluster", cluster)}],
            "users": [{"name": user, "user": find("user", user) if user else {}}],
        }
    except (KeyError, TypeError, AttributeError) as error:
        raise ConfigError(where, [_INVALID]) from error


def extract_context(files: Sequence[Path], name: str = "") -> bytes:
    """Return the result of `merge_context` as the content of a kubeconfig file."""
    return dump(merge_context(files, name)).encode()


def _with_absolute_paths(entry: dict[str, Any], file: Path) -> dict[str, Any]:
    entry.update({key: str(file.parent / entry[key]) for key in _PATH_FIELDS if entry.get(key)})
    if (plugin := entry.get("exec")) and os.sep in plugin["command"]:
        plugin["command"] = str(file.parent / plugin["command"])
    if settings := (entry.get("auth-provider") or {}).get("config"):
        settings.setdefault(TOKEN_SOURCE, str(file))
    return entry

"""Merge a node's kubelet files with those that kubeadm renders for it. Nothing here does I/O.

`kubeadm upgrade node` would replace the files, and so drop the node's own settings, comments and
the flags that it cannot parse. pawl takes only the CRI socket (KEP-4656) and the API server.
"""

import json
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from pawl.core.documents import values
from pawl.core.documents.trees import Unparsable
from pawl.core.model.facts import flags, kubeadm_flags
from pawl.core.model.facts.kubeadm_flags import (
    INSTANCE_CONFIG,
    KUBECONFIG,
    SOCKET_FIELD,
    SOCKET_FLAG,
)
from pawl.core.model.settings.layout import KUBELET_CONFIG

Files = Mapping[str, str | None]
"""The text of a host's files, by path. None is a file that does not exist."""

PATHS = (INSTANCE_CONFIG, KUBELET_CONFIG, kubeadm_flags.FILE)
"""The files in the order of writing, in which the kubelet and kubeadm always find the socket."""
_ENDPOINT = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"


def cri_socket(live: Files) -> str:
    """Return the socket that the kubelet gets from these files, or "" if they have none."""
    return socket_flag(live) or socket_field(live[KUBELET_CONFIG])


def has_instance_socket(files: Files) -> bool:
    """Return whether kubeadm finds the CRI socket on the host, without the Node's annotation."""
    return bool(socket_field(files[INSTANCE_CONFIG]))


def local_endpoint(manifest: str | None) -> dict[str, Any] | None:
    """Return the `localAPIEndpoint` that kubeadm has recorded in the API server's manifest."""
    annotations = settings(manifest).get("metadata", {}).get("annotations") or {}
    try:
        url = urlsplit(f"//{annotations[_ENDPOINT]}")
        return {"advertiseAddress": url.hostname, "bindPort": url.port}
    except KeyError, ValueError:
        return None


def upgraded(live: Files, rendered: Mapping[str, str], version: str) -> dict[str, str | None]:
    """Return the files for the kubelet `version`, in the order of `live`.

    Args:
        live: The `PATHS`, and on a control plane node also the `KUBECONFIG`.
        rendered: The files of kubeadm's dry run, by name.
        version: The Kubernetes version.
    """
    files = dict(live)
    if arguments := files[kubeadm_flags.FILE]:
        files[kubeadm_flags.FILE] = kubeadm_flags.without_removed_flags(arguments, version)
    if instance := rendered.get("instance-config.yaml"):
        files[INSTANCE_CONFIG] = files[INSTANCE_CONFIG] or instance
        files |= _without_socket_flag(files, socket_field(instance))
    if (kubeconfig := files.get(KUBECONFIG)) and "kubelet.conf" in rendered:
        # admin.conf has the controlPlaneEndpoint. Any other server is the operator's choice.
        shared, local = (rendered[name].split()[-1] for name in ("admin.conf", "kubelet.conf"))
        pattern = rf"""(?<=["'\s]){re.escape(shared)}(?![^"'\s,}}])"""
        files[KUBECONFIG] = re.sub(pattern, lambda _: local, kubeconfig)
    return files


def _without_socket_flag(files: Files, socket: str) -> dict[str, str]:
    """Return the files that change when the socket moves from its flag to the configuration.

    The flag stays if pawl cannot parse that file, or if instance-config.yaml has another socket,
    which a later kubeadm would copy to it.
    """
    config, arguments = files[KUBELET_CONFIG] or "", files[kubeadm_flags.FILE] or ""
    is_agreed = socket_field(files[INSTANCE_CONFIG]) == socket
    if not (socket_flag(files) and settings(config) and is_agreed):
        return {}
    return {
        KUBELET_CONFIG: with_socket(config, socket),
        kubeadm_flags.FILE: kubeadm_flags.without_flag(arguments, SOCKET_FLAG),
    }


def socket_flag(files: Files) -> str:
    found = re.findall(r"^\s*KUBELET_KUBEADM_ARGS=(.*)", files[kubeadm_flags.FILE] or "", re.M)
    words = re.sub(r'\\?"', "", " ".join(found)).split()
    return flags.value_of(flags.normalize(words), SOCKET_FLAG) or ""


def socket_field(text: str | None) -> str:
    return str(settings(text).get(SOCKET_FIELD) or "")


def settings(text: str | None) -> dict[str, Any]:
    """Return the content of a YAML file, or nothing if it is not valid."""
    try:
        return values.first_mapping((text or "").encode())
    except Unparsable:
        return {}


def with_socket(config: str, socket: str) -> str:
    if socket_field(config) == socket:
        return config
    line = f"{SOCKET_FIELD}: {socket}"
    edited, count = re.subn(rf"^{SOCKET_FIELD}:.*", lambda _: line, config, flags=re.MULTILINE)
    if not count:
        edited = f"{config.rstrip()}\n{line}\n"
    expected = settings(config) | {SOCKET_FIELD: socket}
    # The file can also be JSON, or YAML in a style that a new line would break.
    return edited if settings(edited) == expected else f"{json.dumps(expected, indent=2)}\n"

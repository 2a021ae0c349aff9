"""Shell commands that control static pods during an etcd snapshot restore (see `restore`).

Moving a manifest out of the kubelet's directory stops the pod, and moving it back starts the pod. A
pod that is still running is restarted by stopping its container. All commands are idempotent.
"""

from __future__ import annotations

from typing import Literal

from pawl.core.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig

ASIDE = RESTORE_MANIFESTS
LIST = (
    "PATH=$PATH:/usr/local/bin:/opt/bin; "
    "list() { if command -v crictl >/dev/null; then "
    "crictl ps -q --label io.kubernetes.pod.namespace=kube-system "
    '--label "io.kubernetes.container.name=$1"; else '
    "tasks=$(ctr -n k8s.io tasks ls) && all=$(ctr -n k8s.io containers ls -q "
    """'labels."io.kubernetes.pod.namespace"==kube-system,"""
    """labels."io.kubernetes.container.name"=='"$1") || return; """
    'for id in $all; do case $tasks in *"$id "*) echo "$id" ;; esac; done; fi; }; '
    'stop() { if command -v crictl >/dev/null; then crictl stop "$@"; '
    'else for id; do ctr -n k8s.io tasks kill "$id"; done; fi; }; '
)
"""Shell functions that list and stop containers. They filter by namespace because any pod may have
a container of the same name, and extend PATH because `sudo` may not find crictl (adapters/hosts).
"""
STOP = LIST + (
    'ids=$(list "$3"); mkdir -p "$2"; test ! -e "$1" || mv -- "$1" "$2/"; '
    'test -e "$2/$3.yaml" || mv -- "$4/pod.yaml" "$2/$3.yaml"; rm -rf -- "$4"; '
    'while test -n "$ids"; do sleep 1; ids=$(list "$3"); done'
)
"""Stops a static pod. Fails if the container runtime does not respond, because etcd might still be
writing. $4 is the directory where an interrupted upgrade keeps a stopped pod's manifest."""
CHOOSE = (
    'file="$2/$3.yaml"; test -e "$file" || file=$1; new="${file%/*}/.$3.pawl"; '
    'cp -p -- "$file" "$new"; '
    'sed -E -e "s#^( *image: .*/$3:)[0-9.]+-[0-9]+(@[a-z0-9:]+)?#\\1$4-0#;t" '
    '-e "s#^( *image: .*/$3:v?)[A-Za-z0-9_.@:-]+#\\1$4#" "$file" >"$new"; mv -f -- "$new" "$file"'
)
"""Changes a manifest's image tag, keeping its format as `facts.images.image_of` does. The temporary
file starts with a dot, because the kubelet reads every other file in its directory."""
START = LIST + (
    'if test -e "$2/$3.yaml"; then mv -- "$2/$3.yaml" "$1"; '
    'else ids=$(list "$3"); test -z "$ids" || stop $ids; fi'
)


def command(
    operation: Literal["stop", "select", "start"],
    component: str,
    version: str,
    layout: LayoutConfig,
) -> list[str]:
    """Return the command line that stops a static pod, changes its image, or starts it."""
    manifest = layout.flags_file(component)
    arguments = ["sh", manifest, ASIDE, component]
    match operation:
        case "stop":
            return ["sh", "-ec", STOP, *arguments, f"{layout.epoch_file}.stopped/{component}"]
        case "start":
            return ["sh", "-ec", START, *arguments]
        case "select":
            return ["sh", "-ec", CHOOSE, *arguments, version]

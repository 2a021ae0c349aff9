"""Commands for static pods, where a person puts a snapshot back: see `restore`.

A pod stops when its manifest leaves the kubelet's directory, and starts when it is there again. One
that was not stopped starts anew when its container ends. Done already, each command does nothing.
"""

from __future__ import annotations

from typing import Literal

from pawl.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig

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
"""Any pod may have a container of that name, and `sudo` may not find crictl (adapters/hosts)."""
STOP = LIST + (
    'ids=$(list "$3"); mkdir -p "$2"; test ! -e "$1" || mv -- "$1" "$2/"; '
    'test -e "$2/$3.yaml" || mv -- "$4/pod.yaml" "$2/$3.yaml"; rm -rf -- "$4"; '
    'while test -n "$ids"; do sleep 1; ids=$(list "$3"); done'
)
"""Fails if the container runtime does not answer, because etcd might still be writing. $4 is where
an interrupted upgrade keeps the manifest of a pod that it has stopped."""
CHOOSE = (
    'file="$2/$3.yaml"; test -e "$file" || file=$1; new="${file%/*}/.$3.pawl"; '
    'cp -p -- "$file" "$new"; '
    'sed -E -e "s#^( *image: .*/$3:)[0-9.]+-[0-9]+(@[a-z0-9:]+)?#\\1$4-0#;t" '
    '-e "s#^( *image: .*/$3:v?)[A-Za-z0-9_.@:-]+#\\1$4#" "$file" >"$new"; mv -f -- "$new" "$file"'
)
"""The kubelet reads no file whose name begins with a dot, and any other in its directory. The tag
keeps its form, as in `facts.images.image_of`."""
START = LIST + (
    'if test -e "$2/$3.yaml"; then mv -- "$2/$3.yaml" "$1"; '
    'else ids=$(list "$3"); test -z "$ids" || stop $ids; fi'
)


def command(
    do: Literal["stop", "choose", "start"], component: str, version: str, layout: LayoutConfig
) -> list[str]:
    """Return the argument list that stops a static pod, gives it another image, or starts it."""
    manifest = layout.flags_file(component)
    given = ["sh", manifest, ASIDE, component]
    match do:
        case "stop":
            return ["sh", "-ec", STOP, *given, f"{layout.epoch}.stopped/{component}"]
        case "start":
            return ["sh", "-ec", START, *given]
        case "choose":
            return ["sh", "-ec", CHOOSE, *given, version]

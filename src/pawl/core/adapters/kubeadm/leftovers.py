"""Recover a kubelet's files after pawl 0.6 was interrupted while kubeadm rewrote them.

That release held the originals only in memory. The host still has kubeadm's log, the backup of
config.yaml that the log names, and the running kubelet's arguments. Nothing here does I/O.
"""

import re
from dataclasses import dataclass

from pawl.core.adapters.kubeadm import kubelet_files
from pawl.core.model.commands import command
from pawl.core.model.facts import flags, kubeadm_flags
from pawl.core.model.facts.kubeadm_flags import SOCKET_FIELD, SOCKET_FLAG
from pawl.core.model.settings.layout import KUBELET_CONFIG
from pawl.core.model.version_table import KUBEADM_KUBELET_FLAGS_REMOVED

SCRIPT = r"""
log=$1 config=$2 flags=$3 unit=$4
backup=$(grep -so '/etc/kubernetes/tmp/kubeadm-kubelet-config[0-9-]*/config\.yaml' "$log") || exit 0
is_unchanged() { [ -n "$(find -L "$1" ! -cnewer "$log")" ]; }
echo "backup $backup"
! is_unchanged "$config" || echo untouched
[ -e "$backup" ] && [ ! "$backup" -nt "$flags" ] || exit 0
echo rewritten
is_unchanged "$flags" && pid=$(systemctl show -p MainPID -- "$unit") || exit 0
tr '\0' '\n' <"/proc/${pid#*=}/environ" | sed -n 's/^KUBELET_KUBEADM_ARGS=/running /p'
"""
"""Prints nothing unless the log is from a `kubeadm upgrade`, which only pawl 0.6 has run."""
_BACKUP = re.compile(r"backup (/etc/kubernetes/tmp/kubeadm-kubelet-config[0-9-]*/config\.yaml)\n")
_FLAG_NAME = re.compile(r"--?[\w-]{1,80}", re.ASCII)


@dataclass(frozen=True)
class Evidence:
    """What `SCRIPT` has found.

    Attributes:
        backup: The path of kubeadm's copy of config.yaml.
        is_config_untouched: Neither pawl nor the operator has changed config.yaml since kubeadm.
        has_new_flags: kubeadm-flags.env was rewritten, which kubeadm does to move the CRI socket.
        running: The kubelet's arguments from that file, if it still has kubeadm's content.
    """

    backup: str
    is_config_untouched: bool
    has_new_flags: bool
    running: str


def parse(output: str) -> Evidence | None:
    if not (backup := _BACKUP.match(output)):
        return None
    lines, running = output.splitlines(), output.partition("\nrunning ")[2]
    return Evidence(backup[1], "untouched" in lines, "rewritten" in lines, running)


def original_config(found: Evidence, live: kubelet_files.Files, backup: str | None) -> str | None:
    """Return the operator's config.yaml, with the CRI socket if kubeadm has moved it there."""
    if not (found.is_config_untouched and backup and kubelet_files.settings(backup)):
        return live[KUBELET_CONFIG]
    socket = kubelet_files.socket_field(live[KUBELET_CONFIG])
    if socket and (found.has_new_flags or socket == kubelet_files.socket_flag(live)):
        return kubelet_files.with_socket(backup, socket)
    return backup


def possible_loss(found: Evidence, files: kubelet_files.Files, backup: str | None) -> str:
    """Return what the files may still lack and what the operator must do, or ""."""
    if not kubelet_files.cri_socket(files) and (not backup or kubelet_files.socket_field(backup)):
        return f"the CRI socket from {KUBELET_CONFIG}. Set {SOCKET_FIELD} in that file"
    path = kubeadm_flags.FILE
    kept = {flags.name_of(word) for word in re.split(r'[\s"]', files[path] or "")}
    kept |= {SOCKET_FLAG, *(f"--{name}" for name in KUBEADM_KUBELET_FLAGS_REMOVED)}
    names = {flags.name_of(word) for word in found.running.split()}
    if lost := sorted(filter(_FLAG_NAME.fullmatch, names - kept)):
        return (
            f"the running kubelet's {', '.join(lost)} from {path}. Add them again, or confirm the "
            f"file with `{command(t'touch {path}')}`"
        )
    return ""

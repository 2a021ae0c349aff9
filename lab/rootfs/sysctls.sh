#!/bin/sh
# The kubelet (pkg/kubelet/cm) and Cilium (pkg/datapath/loader) set these kernel parameters, which
# are not namespaced. Cover each with a file, so that the host keeps its own values.
set -eu
mkdir -p /run/sysctls
for name in kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes \
    vm/overcommit_memory vm/panic_on_oom kernel/unprivileged_bpf_disabled kernel/timer_migration; do
    copy=/run/sysctls/${name##*/}
    if [ -e "/proc/sys/$name" ] && [ ! -e "$copy" ]; then
        cat "/proc/sys/$name" >"$copy"
        mount --bind "$copy" "/proc/sys/$name"
    fi
done

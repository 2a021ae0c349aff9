# Terminates a static pod whose removed manifest the kubelet ignores. A kubelet deletes no pod until it has reached its
# API server once (`deletePod` in pkg/kubelet/kubelet.go). It then also starts no successor, so for etcd, which that
# API server needs, the kubelet is restarted.
# usage: sh -c SCRIPT sh COMPONENT POD MANIFEST KUBELET_UNIT (after pod.sh)
# shellcheck disable=SC2154
[ ! -e "$1" ] && pid=$(pid) || exit 0 # the caller checks whether the pod has stopped
case $pid in '' | 0* | 1 | *[!0-9]*) exit 0 ;; esac
kill -TERM "$pid"
[ "$component" != etcd ] || systemctl try-restart --no-block -- "$2"

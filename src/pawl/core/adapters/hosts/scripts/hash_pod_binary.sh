# usage: sh -c SCRIPT sh COMPONENT POD (after digest.sh and pod.sh)
pid=$(pid) || exit
[ -z "$pid" ] || digest <"/proc/$pid/exe"

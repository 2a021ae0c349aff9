# usage: sh -c SCRIPT sh COMPONENT POD PREVIOUS (after hash_process.sh and pod.sh)
pid=$(pid) || exit
[ -z "$pid" ] || hash_process "$pid" "$1"

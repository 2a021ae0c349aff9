# usage: sh -c SCRIPT sh UNIT PREVIOUS (after hash_process.sh)
set -e
pid=$(systemctl show -p MainPID -- "$1")
pid=${pid#*=}
[ "${pid:-0}" -gt 0 ] || exit 0
hash_process "$pid" "$2"

# usage: sh -c SCRIPT sh UNIT (after digest.sh)
set -e
pid=$(systemctl show -p MainPID -- "$1")
pid=${pid#*=}
[ "${pid:-0}" -gt 0 ] || exit 0
digest <"/proc/$pid/exe"

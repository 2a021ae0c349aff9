# usage: sh -c SCRIPT sh UNIT
pid=$(systemctl show -p MainPID -- "$1") turns=0
pid=${pid#*=}
[ "${pid:-0}" -gt 0 ] || exit 0
while [ -e "/proc/$pid" ] && [ "$turns" -lt 20 ]; do
	sleep 0.05
	turns=$((turns + 1))
done

# usage: sh -c SCRIPT sh COMPONENT POD (after pod.sh)
pid=$(pid) turns=0
while [ -n "$pid" ] && [ -e "/proc/$pid" ] && [ "$turns" -lt 20 ]; do
	sleep 0.25
	turns=$((turns + 1))
done
running

# usage: sh -c SCRIPT sh COMPONENT POD (after pod.sh)
pid=$(pid) tenths=0
while [ -n "$pid" ] && [ -e "/proc/$pid" ] && [ "$tenths" -lt 50 ]; do
	sleep 0.1
	tenths=$((tenths + 1))
done
running

# usage: sh -c SCRIPT sh COMPONENT POD (after pod.sh)
for pause in 0 0.5 0.5 0.5 1 1 1; do
	sleep "$pause"
	ids=$(running) || exit
	[ -z "$ids" ] || break
done
printf %s "$ids"

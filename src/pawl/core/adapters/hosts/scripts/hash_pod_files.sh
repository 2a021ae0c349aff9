# Prints the checksums of binaries in a running pod.
# usage: sh -c SCRIPT sh COMPONENT POD NAME... (after digest.sh and pod.sh)
[ -n "${cri_client-}" ] || exit 0
pid=$(pid) || exit
[ -n "$pid" ] || exit 0
for name; do
	file=/proc/$pid/root/usr/local/bin/$name
	[ ! -f "$file" ] || printf '%s  %s\n' "$(digest <"$file")" "$name"
done

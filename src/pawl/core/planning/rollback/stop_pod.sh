# usage: sh -ec SCRIPT sh MANIFEST HOLDING_DIRECTORY COMPONENT SAVED_DIRECTORY (after containers.sh)
list "$3" >/dev/null
mkdir -p "$2"
test ! -e "$1" || mv -- "$1" "$2/"
test -e "$2/$3.yaml" || mv -- "$4/pod.yaml" "$2/$3.yaml"
rm -rf -- "$4"
# Check at least once more, because the kubelet may just be starting a container.
ids=unknown polls=0
while test -n "$ids"; do
	polls=$((polls + 1))
	# A kubelet that started during the outage ignores the removal (see terminate_pod.sh).
	if test "$polls" = 50; then
		# shellcheck disable=SC2086
		stop $ids || true
		systemctl try-restart kubelet || true
	fi
	sleep 1
	ids=$(list "$3")
done

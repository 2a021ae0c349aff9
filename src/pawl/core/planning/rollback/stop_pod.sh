# usage: sh -ec SCRIPT sh MANIFEST HOLDING_DIRECTORY COMPONENT SAVED_DIRECTORY (after containers.sh)
list "$3" >/dev/null
mkdir -p "$2"
test ! -e "$1" || mv -- "$1" "$2/"
test -e "$2/$3.yaml" || mv -- "$4/pod.yaml" "$2/$3.yaml"
rm -rf -- "$4"
# Check at least once more, because the kubelet may just be starting a container.
ids=unknown
while test -n "$ids"; do
	sleep 1
	ids=$(list "$3")
done

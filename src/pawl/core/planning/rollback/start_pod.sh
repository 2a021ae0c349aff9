# usage: sh -ec SCRIPT sh MANIFEST HOLDING_DIRECTORY COMPONENT (after containers.sh)
if test -e "$2/$3.yaml"; then
	mv -- "$2/$3.yaml" "$1"
else
	ids=$(list "$3")
	# shellcheck disable=SC2086
	test -z "$ids" || stop $ids
fi

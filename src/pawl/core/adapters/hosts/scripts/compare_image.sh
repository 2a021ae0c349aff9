# Prints "same" if IMAGE has the ID that is stored in DIRECTORY/.image, "other" if not, or nothing if no ID is stored.
# usage: sh -c SCRIPT sh IMAGE DIRECTORY pull|"" (after image_id.sh)
set -e
[ -s "$2/.image" ] || exit 0
identity "$1" >/dev/null || [ -z "$3" ] || crictl pull "$1" >/dev/null
[ "$(identity "$1")" = "$(cat -- "$2/.image")" ] && echo same || echo other

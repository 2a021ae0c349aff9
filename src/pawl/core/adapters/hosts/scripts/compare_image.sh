# Prints "same" if IMAGE has the ID that is stored in DIRECTORY/.image, "other" if not, or nothing if no ID is stored.
# usage: sh -c SCRIPT sh IMAGE DIRECTORY pull|"" (after image_id.sh)
set -e
[ -s "$2/.image" ] || exit 0
if ! id=$(identity "$1") && [ -n "$3" ]; then
	crictl pull "$1" >/dev/null
	id=$(identity "$1") || true
fi
[ "$id" = "$(cat -- "$2/.image")" ] && echo same || echo other

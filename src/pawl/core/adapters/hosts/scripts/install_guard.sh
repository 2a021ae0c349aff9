# usage: sh -c SCRIPT sh FILE SHA256 <guard.sh
set -eu
umask 077
[ ! -e "$1" ] || [ "$(sha256sum <"$1" | cut -d' ' -f1)" != "$2" ] || exit 0
mkdir -p -- "$(dirname -- "$1")"
cat >"$1.$$"
if [ "$(sha256sum <"$1.$$" | cut -d' ' -f1)" != "$2" ]; then
	rm -f -- "$1.$$"
	echo "the upload was incomplete" >&2
	exit 75
fi
sync -- "$1.$$" 2>/dev/null || sync
mv -f -- "$1.$$" "$1"
sync -- "$(dirname -- "$1")" 2>/dev/null || sync

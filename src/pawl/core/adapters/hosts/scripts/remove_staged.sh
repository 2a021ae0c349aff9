# Deletes a version that pawl has verified, unless DIRECTORY/current points to it.
# usage: sh -c SCRIPT sh DIRECTORY VERSION
set -eu
cd -- "$1"
case $2 in '' | .* | */*) exit 64 ;; esac
[ -f "$2/.checksums" ] && [ "$(readlink -f current)" != "$(readlink -f -- "$2")" ] || exit 0
rm -rf -- "$2"

# usage: sh -c SCRIPT sh FROM_DIRECTORY TO_DIRECTORY NAME...
set -eu
umask 022
place=$1 into=$2
shift 2
mkdir -p -- "$into"
for name; do cp -- "$place/$name" "$into/$name"; done
: >"$into/.saved" # read by facts.sh

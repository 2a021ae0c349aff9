# usage: sh -c SCRIPT sh FILE <CONTENT (after write.sh)
set -eu
(umask 022 && mkdir -p -- "${1%/*}")
umask 077
write "$1"

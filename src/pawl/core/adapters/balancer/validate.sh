# Fails with HAProxy's errors if the configuration on standard input is invalid.
# usage: sh -c SCRIPT sh CURRENT_FILE
# If the current file does not pass alone (it is one of several, or HAProxy runs in a
# container), there is nothing to compare with, and the check succeeds.
PATH=$PATH:/usr/local/sbin:/usr/sbin
# Relative paths in the file may refer to its directory.
candidate=$(mktemp "${1%/*}/.pawl-XXXXXXXX") || exit
trap 'rm -f -- "$candidate"' EXIT
cat >"$candidate" || exit
haproxy -c -f "$1" >/dev/null 2>&1 || exit 0
haproxy -c -f "$candidate" >&2

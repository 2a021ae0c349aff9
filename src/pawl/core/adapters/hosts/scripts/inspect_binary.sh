# Prints a binary's version, and the checksums of the named files in its directory.
# usage: sh -c SCRIPT sh BINARY NAME... (after digest.sh)
# shellcheck disable=SC2164
[ -x "$1" ] || exit 0
# The timeout only ends a hung binary. On a busy host, `--version` can take more than 10 s.
version=$(timeout 300 "$1" --version 2>&1 </dev/null | head -n 1)
echo "${version:-nothing}"
cd -- "$(dirname -- "$1")"
shift
for name; do
	[ ! -f "$name" ] || printf '%s  %s\n' "$(digest <"$name")" "$name"
done

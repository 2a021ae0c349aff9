# Prints the checksum of each file in a directory.
# usage: sh -c SCRIPT sh DIRECTORY (after digest.sh)
cd -- "$1" 2>/dev/null || exit 0
for file in *; do
	[ -f "$file" ] || continue
	printf '%s  %s\n' "$(digest <"$file")" "$file"
done

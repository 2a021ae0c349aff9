# Prints "SECONDS<TAB>PATH" with the last change of each regular file. Changes nothing.
# usage: sh -c SCRIPT sh LINK [FILE]...
# The link's own time is printed, if it exists. Unlike the modification time, ctime also shows a file that was moved or restored.
[ ! -L "$1" ] || stat -c '%Z	%n' -- "$1"
shift
for path; do
	shift
	[ ! -f "$path" ] || set -- "$@" "$path"
done
[ $# -eq 0 ] || stat -L -c '%Z	%n' -- "$@"

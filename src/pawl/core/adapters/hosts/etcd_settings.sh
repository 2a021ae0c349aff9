# Prints the sources of an etcd member's settings as "key<TAB>value..." lines, with contents in
# base64. Changes nothing.
# usage: sh -s -- unit UNIT FLAGS_FILE
#        sh -s -- files PATH...      prints the first of the files that exists
LC_ALL=C
export LC_ALL
encode() { head -c 262144 | base64 | tr -d '\n'; }
print_file() { # KEY PATH
	[ -f "$2" ] && [ -r "$2" ] && printf '%s\t%s\t%s\n' "$1" "$2" "$(encode <"$2")"
}

mode=$1
shift
case $mode in
files)
	for path; do ! print_file file "$path" || break; done
	;;
unit)
	properties=$(systemctl show -p ExecStart -p Environment -p EnvironmentFiles -p WorkingDirectory -p MainPID -- "$1" 2>/dev/null)
	printf 'unit\t%s\t%s\n' "$1" "$(printf '%s\n' "$properties" | encode)"
	pid=$(printf '%s\n' "$properties" | sed -n 's/^MainPID=\([1-9][0-9]*\)$/\1/p')
	[ -z "$pid" ] ||
		printf 'process\t%s\t%s\n' "$1" "$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | grep '^ETCD_' | encode)"
	printf '%s\n' "$properties" | sed -n 's/^EnvironmentFiles\{0,1\}=\(.*\) (ignore_errors=[a-z]*)$/\1/p' |
		while IFS= read -r pattern; do
			IFS=''
			for path in $pattern; do print_file environment "$path"; done # systemd expands wildcards too
		done
	print_file flags "$2"
	;;
esac
echo end

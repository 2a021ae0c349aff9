# Read byte ranges from the binaries of running processes. Read-only.
# For each "PID OFFSET LENGTH" line on standard input, print one line: "+" followed by the bytes in
# base64 (fewer at the end of the file), "gone" if the process has exited, or "unreadable".
# usage: sh -c THIS sh PROC
proc=$1
while read -r pid offset length; do
	file=$proc/$pid/exe
	if [ -f "$file" ] && [ -r "$file" ]; then
		printf '+%s\n' "$(tail -c "+$((offset + 1))" -- "$file" 2>/dev/null | head -c "$length" | base64 | tr -d '\n')"
	elif [ -e "$file" ]; then
		echo unreadable
	else
		echo gone
	fi
done

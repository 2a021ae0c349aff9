# Extract records from an API server audit log and its rotated files, newest file first, for
# `pawl check scan` and `pawl check inventory`. The script is read-only, runs at the lowest CPU priority and
# spends at most SECONDS on each file.
#
# usage: sh -s -- LOG DAYS SECONDS MAX_RECORDS [-e STRING]...
#
# Output:
#   #file<TAB>NAME     starts a file
#   #first<TAB>RECORD  the file's first record
#   RECORD...          up to MAX_RECORDS records that contain one of the strings; without strings,
#                      one summary record per client, with the number of requests in "count"
#   #unread<TAB>NAME   the file could not be read completely
#   #end               all files were processed
LC_ALL=C
export LC_ALL
log=$1 days=$2 seconds=$3 most=$4
shift 4
renice -n 19 -p $$ >/dev/null 2>&1

# Records are grouped by the JSON fields that identify a client, copied verbatim from the record.
# shellcheck disable=SC2016 # awk expands these
clients='
BEGIN {
	text = "\"([^\"\\\\]|\\\\.)*\""
	user = "\"user\":[{]\"username\":" text
	agent = "\"userAgent\":" text
	ref = "\"objectRef\":[{](" text "[:,]?)*[}]"
	object = ",\"(namespace|name|uid|resourceVersion|subresource)\":" text
	removed = "\"k8s.io/removed-release\":" text
	time = "\"requestReceivedTimestamp\":" text
}
function part(pattern) { return match($0, pattern) ? "," substr($0, RSTART, RLENGTH) : "" }
index($0, "\"stage\":\"RequestReceived\"") { next }
{
	client = part(user)
	if (client == "") { print "no record"; next }
	client = client "}" part(agent)
	if (index($0, "\"k8s.io/deprecated\":\"true\"")) {
		api = part(ref)
		gsub(object, "", api)
		client = client api ",\"annotations\":{\"k8s.io/deprecated\":\"true\"" part(removed) "}"
	}
	count[client]++
	at = part(time)
	if (at > last[client]) last[client] = at
}
END { for (client in count) print "{\"count\":" count[client] client last[client] "}" }'
if [ $# -gt 0 ]; then set -- grep -aF -m "$most" "$@"; else set -- awk "$clients"; fi

case $log in
*.*) stem=${log%.*} end=.${log##*.} ;;
*) stem=$log end='' ;;
esac
# kube-apiserver rotates FILE.log to FILE-<time>.log, and to .log.gz with --audit-log-compress.
{
	printf '%s\n' "$log"
	find "${log%/*}" -maxdepth 1 -type f -mtime "-$days" \
		\( -name "${stem##*/}-*$end" -o -name "${stem##*/}-*$end.gz" \) | sort -r
} | while read -r file; do
	if [ ! -r "$file" ]; then
		printf '#unread\t%s\n' "$file"
		continue
	fi
	printf '#file\t%s\n' "$file"
	case $file in
	*.gz)
		printf '#first\t%s\n' "$(gzip -dc -- "$file" 2>/dev/null | head -n 1 | head -c 65536)"
		gzip -dc -- "$file" | timeout "$seconds" "$@"
		;;
	*)
		printf '#first\t%s\n' "$(head -n 1 -- "$file" | head -c 65536)"
		timeout "$seconds" "$@" <"$file"
		;;
	esac
	[ $? -le 1 ] || printf '#unread\t%s\n' "$file" # grep exits with 1 if nothing matches
done
printf '#end\n'

# Reads the files that components need at startup. Changes nothing.
# Private keys, tokens and passwords in PEM files and kubeconfigs never leave the host.
#
# usage: sh -s -- MODE NAME [MODE NAME]...
# Prints lines of "MODE<TAB>NAME<TAB>STATUS<TAB>BASE64<TAB>KEY", then "end".
# STATUS is ok, missing, directory, or unknown if the file exists but cannot be inspected.
#
#   path       the path with symbolic links resolved
#   text       the content
#   yaml       the content with all values redacted, except the public fields of a kubeconfig;
#              also a pem line named NAME#N for each embedded certificate or key
#   pem        the certificates; KEY is none, truncated, present, or the public key in base64
#   drop-ins   the names of a directory's *.conf files, and a text line for each
#   manifests  the names of the files that the kubelet may run as pods, and a text line for each
#   unit       the definition of a systemd unit, in the format of unit.sh
LC_ALL=C
export LC_ALL
largest=1048576
newline='
'

emit() { printf '%s\t%s\t%s\t%s\t%s\n' "$1" "$2" "$3" "${4-}" "${5-}"; }

readable() { # MODE PATH: prints the status and fails if the file cannot be read
	if [ ! -e "$2" ]; then
		emit "$1" "$2" missing
	elif [ -d "$2" ]; then
		emit "$1" "$2" directory
	elif [ ! -f "$2" ] || [ ! -r "$2" ] || [ "$(wc -c <"$2")" -gt $largest ]; then
		emit "$1" "$2" unknown
	else
		return 0
	fi
	return 1
}

text() { # PATH
	! readable text "$1" || emit text "$1" ok "$(base64 -w0 <"$1")"
}

pem() { # NAME CONTENT. printf is a builtin, so the content appears in no process list.
	key=none certificates=''
	case $2 in
	*'PRIVATE KEY-----'*'-----END '*'PRIVATE KEY-----'*)
		key=$(printf '%s\n' "$2" | openssl pkey -pubout -passin pass: 2>/dev/null | base64 -w0)
		key=${key:-present}
		;;
	*'PRIVATE KEY-----'*) key=truncated ;;
	esac
	# Keys are deleted first, because the range of a truncated certificate would include them.
	case $2 in *'-----BEGIN CERTIFICATE-----'*)
		certificates=$(printf '%s\n' "$2" | sed -n -e '/BEGIN.*PRIVATE KEY/,/END.*PRIVATE KEY/d' \
			-e '/-----BEGIN CERTIFICATE-----/,/-----END CERTIFICATE-----/p' | base64 -w0)
		;;
	esac
	emit pem "$1" ok "$certificates" "$key"
}

# Replaces every word with x unless it is on an allow-list, and preserves the YAML or JSON syntax.
# Prints "text LINE" for the result, "data VALUE" for the Nth embedded value, which becomes dataN in
# the text, and "unsupported" for syntax that would not survive the redaction.
# shellcheck disable=SC2016
redact='
function take(count) { word = substr(rest, 1, count); rest = substr(rest, count + 1); return word }
BEGIN {
	public = "^(name|cluster|user|current-context|server|certificate-authority|client-certificate|client-key|tokenFile)$"
	embedded = "^(certificate-authority|client-certificate|client-key)-data$"
	section = "^(clusters|users|contexts|context)$"
}
{
	rest = $0; out = ""; comment = 0; same_line = 0
	if (NR == 1) sub(/^\357\273\277/, "", rest)
	while (rest != "") {
		if (match(rest, /^([][ \t\r{},]+|(-|---|\.\.\.|[|>][-+]?)([ \t\r]|$))/)) {
			out = out take(RLENGTH)
		} else if (rest ~ /^#/ && out ~ /(^|[ \t])$/) {
			out = out take(1); comment = 1
		} else if (!comment && match(rest, /^("[A-Za-z-]+"[ \t]*:|\047[A-Za-z-]+\047[ \t]*:|[A-Za-z-]+[ \t]*:([ \t\r]|$))/)) {
			key = take(RLENGTH); gsub(/[^A-Za-z-]/, "", key)
			if (key !~ public && key !~ embedded && key !~ section) sub(/[A-Za-z-]+/, "x", word)
			out = out word; same_line = 1; values = 0
		} else if (rest ~ /^["\047]/) {
			out = out take(1)
		} else if (out ~ /["\047][ \t]*$/ && rest ~ /^:/) {
			out = out take(1); if (!comment) key = ""
		} else {
			match(rest, /^([^][ \t\r{},"\047\\]|\\["\\]?)+/); take(RLENGTH)
			if (!comment && word ~ /^([&*!%?]|<<)/ && out !~ /["\047]$/) unsupported = 1
			if (word ~ /:$/ && out !~ /["\047]$/) {
				word = "x:"; if (!comment) key = ""
			} else if (comment) {
				word = "x"
			} else if (key ~ embedded) {
				if (!values++) count++
				value[count] = value[count] word; word = "data" count
			} else if (key ~ public && same_line) {
				values++
			} else {
				if (key ~ public && !values) unsupported = 1
				word = "x"
			}
			out = out word
		}
	}
	print "text " out
}
END {
	for (n = 1; n <= count; n++) print "data " value[n]
	if (unsupported) print "unsupported"
}'

yaml() { # PATH
	# A crash can leave a file filled with NUL bytes, which not every awk handles.
	{ tr -d '\000' <"$1" | awk "$redact" 2>/dev/null || echo unsupported; } | {
		redacted='' number=0 status=ok
		while IFS= read -r line; do
			case $line in
			'text '*) redacted=$redacted${line#text }$newline ;;
			'data '*)
				number=$((number + 1))
				pem "$1#data$number" "$(printf '%s' "${line#data }" | base64 -d 2>/dev/null)"
				;;
			*) status=unknown ;;
			esac
		done
		emit yaml "$1" $status "$(printf '%s' "$redacted" | base64 -w0)"
	}
}

listing() { # MODE NAME: reads paths from standard input
	paths=''
	while IFS= read -r path; do
		text "$path"
		paths=$paths$path$newline
	done
	emit "$1" "$2" ok "$(printf '%s' "$paths" | base64 -w0)"
}

while [ $# -ge 2 ]; do
	mode=$1 name=$2
	shift 2
	case $mode in
	text) text "$name" ;;
	pem) ! readable pem "$name" || pem "$name" "$(cat <"$name")" ;;
	yaml) ! readable yaml "$name" || yaml "$name" ;;
	unit) print_unit "$name" ;;
	path | drop-ins | manifests)
		if [ ! -e "$name" ]; then
			emit "$mode" "$name" missing
		elif [ "$mode" = path ]; then
			emit path "$name" ok "$(readlink -f -- "$name" | base64 -w0)"
		elif [ "$mode" = drop-ins ]; then
			find "$name/" -name '*.conf' ! -type d 2>/dev/null | listing "$mode" "$name"
		else
			for path in "$name"/*; do
				[ ! -f "$path" ] || ! grep -Iq containers -- "$path" || printf '%s\n' "$path"
			done | listing "$mode" "$name"
		fi
		;;
	esac
done </dev/null
echo end

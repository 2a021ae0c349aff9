# Reads a host's configuration for snapshot.py. Changes nothing.
# Private keys, tokens and passwords in PEM files, kubeconfigs and haproxy.cfg never leave the host.
# Containers are never inspected and processes are never matched by name, because any pod can fake both.
#
# usage: sh -s -- MODE NAME [MODE NAME]... (after unit.sh)
# Prints lines of "MODE<TAB>NAME<TAB>STATUS<TAB>BASE64<TAB>KEY", then "end".
# STATUS is ok, missing, directory, or unknown if the file exists but cannot be inspected.
# If STATUS is not ok, BASE64 is the reason.
#
#   path       the path with symbolic links resolved
#   text       the content
#   yaml       the content with all values redacted, except the public fields of a kubeconfig;
#              also a pem line named NAME#N for each embedded certificate or key
#   pem        the certificates; KEY is none, truncated, present, or the public key in base64
#   drop-ins   the names of a directory's *.conf files, and a text line for each
#   manifests  the names of the files that the kubelet may run as pods, and a text line for each
#   unit       the definition of a systemd unit, in the format of unit.sh
#   kinds      "LINE:MATCH" for each kind, API version and encryption provider in a file with secrets
#   haproxy    the lines of haproxy.cfg that cannot contain a password
#
# These modes return rows of "key<TAB>value...":
#   system     the container runtime and its deprecation warnings, subordinate IDs and SELinux mode; NAME is /
#   process    the arguments and KUBE_ variables of a unit's process; NAME is COMPONENT:MAIN_PID:CGROUP
#   survey     the host's addresses and the services that run components; NAME is /proc
LC_ALL=C
export LC_ALL
largest=1048576
newline='
'

emit() { printf '%s\t%s\t%s\t%s\t%s\n' "$1" "$2" "$3" "${4-}" "${5-}"; }
reject() { emit "$1" "$2" "$3" "$(printf '%s' "$4" | base64 -w0)"; } # MODE NAME STATUS REASON
row() { printf '%s' "$1"; shift; printf '\t%s' "$@"; echo; }

readable() { # MODE PATH: prints the status and fails if the file cannot be read
	if [ ! -e "$2" ]; then
		reject "$1" "$2" missing 'it does not exist'
	elif [ -d "$2" ]; then
		reject "$1" "$2" directory 'it is a directory'
	elif [ ! -f "$2" ] || [ ! -r "$2" ]; then
		reject "$1" "$2" unknown 'it is not a readable regular file'
	elif [ "$(wc -c <"$2")" -gt $largest ]; then
		reject "$1" "$2" unknown "it is larger than $largest bytes"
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
		[ $status = ok ] || redacted='its syntax cannot be redacted'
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

may_be_pod() { # PATH. The kubelet skips directories, dot files and anything else that is not a pod.
	[ -f "$1" ] || return 1
	[ -r "$1" ] || return 0
	grep -Iq containers -- "$1" || return 1
	[ "$(wc -c <"$1")" -le 262144 ] || grep -Eq '(^|")kind"?: *"?Pod("| *$)' -- "$1" # large files are slow to parse
}

kinds='"?(apiVersion|kind)"?[[:space:]]*:[[:space:]]*"?[A-Za-z0-9./-]+|"?(identity|aescbc|aesgcm|secretbox|kms)"?[[:space:]]*:'
# Select sections, sockets, servers and health checks without headers, which cannot contain a password.
balancer='/^[[:space:]]*\(global\|defaults\|frontend\|backend\|listen\|server\|default-server\|stats  *socket\)\([[:space:]]\|$\)/p
s/^[[:space:]]*\(option[[:space:]]\{1,\}\(httpchk\|ssl-hello-chk\|tcp-check\)\([[:space:]]\{1,\}[^[:space:]?#]\{1,\}\)\{0,2\}\).*/\1/p
s/^[[:space:]]*http-check[[:space:]]\{1,\}send[^#]*[[:space:]]\(uri[[:space:]]\{1,\}[^[:space:]?#]*\).*/http-check send \1/p'

system() {
	command -v containerd >/dev/null 2>&1 && row runtime containerd "$(containerd --version 2>/dev/null)"
	command -v crio >/dev/null 2>&1 && row runtime cri-o "$(crio --version 2>/dev/null | head -n 1)"
	# Kubespray installs ctr in directories that sudo does not search on every distribution.
	if used=$(PATH=$PATH:/usr/local/bin:/opt/bin timeout 10 ctr --connect-timeout 1s deprecations list 2>/dev/null </dev/null); then
		printf '%s\n' "$used" | sed -n 's|^io\.containerd\.deprecation/\([a-z0-9-]\{1,80\}\).*|deprecation	\1|p'
	else
		row deprecations unknown
	fi
	row pause "$(cat /etc/containerd/config.toml /etc/crio/crio.conf /etc/systemd/system/cri-dockerd.service 2>/dev/null |
		sed -n 's,^[^#]*/pause:\([0-9A-Za-z._-]*\).*,\1,p' | head -n 1)"
	grep -hsE '^kubelet:[0-9]{1,20}:[0-9]{1,20}$' /etc/subuid /etc/subgid | while IFS=: read -r _ start count; do
		row subordinate-ids "$start" "$count"
	done
	case $(cat /sys/fs/selinux/enforce 2>/dev/null) in
	1) row selinux enforcing ;;
	0) row selinux permissive ;;
	*) if [ -e /sys/fs/selinux/enforce ]; then row unread /sys/fs/selinux/enforce "it cannot be read"; else row selinux disabled; fi ;;
	esac
}

process() { # COMPONENT:MAIN_PID:CGROUP
	main=${1#*:} cgroup=${1#*:*:}
	{
		printf '%s\n' "${main%%:*}"
		case $cgroup in /?*) cat "/sys/fs/cgroup$cgroup/cgroup.procs" "/sys/fs/cgroup/systemd$cgroup/cgroup.procs" 2>/dev/null ;; esac
	} | sort -u | while IFS= read -r pid; do
		started=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" | head -n 1)
		[ "${started##*/}" = "${1%%:*}" ] || continue
		row arguments "$pid" "$(base64 -w0 2>/dev/null <"/proc/$pid/cmdline")"
		tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | grep -E '^KUBE_[A-Z_]*=' |
			grep -vE '^[A-Z_]*(TOKEN|SECRET|PASSWORD|KEY|ARGS|OPTS)' |
			while IFS= read -r variable; do row variable "$pid" "$variable"; done
	done
}

main_pid() { # UNIT: prints its main process. Fails for an alias and for a unit that is not running.
	shown=$(systemctl show -p Id -p MainPID -- "$1" 2>/dev/null </dev/null)
	printf '%s\n' "$shown" | grep -qxF "Id=$1" || return 1
	printf '%s\n' "$shown" | sed -n 's/^MainPID=\([1-9][0-9]*\)$/\1/p' | grep .
}

# Prints "UNIT PID" for the process that each systemd service runs. Only systemd connects a process to a unit, because
# any pod or user can choose a process's name, path and arguments. Cgroups only suggest which units to query.
service_processes() { # PROC
	queried=' '
	{
		printf '%s\n' etcd.service kubelet.service # a kubelet can move itself to another cgroup
		find "$1" -maxdepth 2 -path "$1/[0-9]*/cgroup" -exec cat -- {} + 2>/dev/null |
			sed -n 's,^[^/]*:\(/[^/]*\.slice\)*/\([A-Za-z0-9:_.@\\-]*\.service\)$,\2,p' | sort -u
	} | while read -r unit; do
		case $queried in *" $unit "*) continue ;; esac
		queried="$queried$unit "
		main=$(main_pid "$unit") || continue
		binary=$(readlink -- "$1/$main/exe")
		case ${binary%' (deleted)'} in
		*/sh | */bash | */dash | */busybox) # a wrapper script that does not use exec
			find "$1" -maxdepth 2 -path "$1/[0-9]*/status" -exec grep -lx "PPid:[[:space:]]*$main" -- {} + 2>/dev/null |
				while read -r child; do
					child=${child%/status}
					printf '%s %s\n' "$unit" "${child##*/}"
				done
			;;
		*) printf '%s %s\n' "$unit" "$main" ;;
		esac
	done
}

survey() { # PROC
	row hostname "$(cat /proc/sys/kernel/hostname)"
	for address in $(hostname -I 2>/dev/null || ip -o address show scope global | sed 's,.* inet6\{0,1\} \([^ /]*\).*,\1,'); do
		row address "$address" # minimal Red Hat and SUSE systems have no `hostname -I`
	done
	! command -v socat >/dev/null || row socat yes
	! rpm -q kubelet >/dev/null 2>&1 || row rpm yes
	service_processes "$1" | while read -r unit pid; do
		executable=$(readlink -- "$1/$pid/exe") || continue
		executable=${executable%' (deleted)'}
		component=${executable##*/}
		component=${component%%-v[0-9]*} # the unit may start a link to a file such as etcd-v3.5.9
		component=${component%%-[0-9]*}
		case $component in
		keepalived) row vip-service "$unit" ;;
		haproxy) row haproxy "$(tr '\0' '\n' <"$1/$pid/cmdline" | sed -n '/^-f$/{n;p;}' | head -n 1)" ;;
		etcd | kube-apiserver | kube-controller-manager | kube-scheduler | kube-proxy | kubelet | cloud-controller-manager)
			words=$(tr '\0' '\n' <"$1/$pid/cmdline")
			[ "$component" != etcd ] || words=$words$newline$(tr '\0' '\n' 2>/dev/null <"$1/$pid/environ" |
				sed -n 's/^ETCD_DATA_DIR=/--data-dir=/p; s/^ETCD_LISTEN_CLIENT_URLS=/--listen-client-urls=/p')
			row binary "$component" "$unit" "$(printf '%s' "$words" | base64 -w0)" \
				"$(systemctl show -p ExecStart -- "$unit" | base64 -w0)"
			[ -w "${executable%/*}" ] || row read-only "$component"
			[ "$component" != kubelet ] || dpkg-query -S "$executable" >/dev/null 2>&1 ||
				rpm -qf "$executable" >/dev/null 2>&1 || row unpackaged yes
			;;
		esac
	done
}

while [ $# -ge 2 ]; do
	mode=$1 name=$2
	shift 2
	case $mode in
	text) text "$name" ;;
	pem) ! readable pem "$name" || pem "$name" "$(cat <"$name")" ;;
	yaml) ! readable yaml "$name" || yaml "$name" ;;
	kinds) ! readable kinds "$name" || emit kinds "$name" ok "$(grep -noE "$kinds" <"$name" | base64 -w0)" ;;
	haproxy) ! readable haproxy "$name" || emit haproxy "$name" ok "$(sed -n "$balancer" <"$name" | base64 -w0)" ;;
	system | process | survey) emit "$mode" "$name" ok "$("$mode" "$name" | base64 -w0)" ;;
	unit) print_unit "$name" ;;
	path | drop-ins | manifests)
		if [ ! -e "$name" ]; then
			reject "$mode" "$name" missing 'it does not exist'
		elif [ "$mode" = path ]; then
			emit path "$name" ok "$(readlink -f -- "$name" | base64 -w0)"
		elif [ ! -r "$name" ]; then
			reject "$mode" "$name" unknown 'permission denied'
		elif [ "$mode" = drop-ins ]; then
			find "$name/" -name '*.conf' ! -type d 2>/dev/null | sort | listing "$mode" "$name"
		else
			for path in "$name"/*; do
				! may_be_pod "$path" || printf '%s\n' "$path"
			done | listing "$mode" "$name"
		fi
		;;
	esac
done </dev/null
echo end

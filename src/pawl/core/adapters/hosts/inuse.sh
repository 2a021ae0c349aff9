# Prints the startup configuration of a host's Kubernetes components as "key<TAB>value..." lines, with files
# in base64. Changes nothing. For files that contain secrets, only the kinds and provider names leave the
# host. For process environments, only KUBE_ variables that are not secrets do.
# usage: sh -s -- first [COMPONENT UNIT]... (after unit.sh)
#        sh -s -- files MODE PATH [MODE PATH]...
# MODE: plain, secret, directory (of drop-ins), manifests (a directory of static pods)
# Containers are never inspected and processes are never matched by name, because any pod can fake both.
LC_ALL=C
export LC_ALL
largest=262144
emit() { printf '%s' "$1"; shift; for v in "$@"; do printf '\t%s' "$v"; done; printf '\n'; }
read_error() { # PATH: prints the reason why the file cannot be read, or nothing if it is readable
	[ -e "$1" ] || { echo "it does not exist"; return; }
	[ -f "$1" ] || { echo "it is not a regular file"; return; }
	[ -r "$1" ] || { echo "permission denied"; return; }
	[ "$(wc -c <"$1")" -le $largest ] || echo "it is larger than $largest bytes"
}

manifests() { # DIRECTORY
	for manifest in "$1"/*; do
		# The kubelet skips directories, dot files and anything else that is not a pod.
		[ -f "$manifest" ] || continue
		[ ! -r "$manifest" ] || grep -Iq containers -- "$manifest" || continue
		[ ! -r "$manifest" ] || [ "$(wc -c <"$manifest")" -le $largest ] ||
			grep -Eq '(^|")kind"?: *"?Pod("| *$)' -- "$manifest" || continue
		why=$(read_error "$manifest")
		if [ -n "$why" ]; then emit unread "$manifest" "$why"; else emit manifest "$manifest" "$(base64 -w0 <"$manifest")"; fi
	done
	[ ! -d "$1" ] || [ -r "$1" ] || emit unread "$1" "permission denied"
}

running() { # COMPONENT MAIN_PID CGROUP: prints the component's process from among the processes of its unit
	{
		printf '%s\n' "$2"
		case $3 in /?*) cat "/sys/fs/cgroup$3/cgroup.procs" "/sys/fs/cgroup/systemd$3/cgroup.procs" 2>/dev/null ;; esac
	} | sort -u | while IFS= read -r pid; do
		started=$(tr '\0' '\n' 2>/dev/null <"/proc/$pid/cmdline" | head -n 1)
		[ "${started##*/}" = "$1" ] || continue
		emit process "$1" "$pid" "$(base64 <"/proc/$pid/cmdline" 2>/dev/null | tr -d '\n')"
		tr '\0' '\n' 2>/dev/null <"/proc/$pid/environ" | grep -E '^KUBE_[A-Z_]*=' |
			grep -vE '^[A-Z_]*(TOKEN|SECRET|PASSWORD|KEY|ARGS|OPTS)' |
			while IFS= read -r variable; do emit variable "$1" "$pid" "$(printf '%s' "$variable" | base64 | tr -d '\n')"; done
	done
}

first() {
	command -v containerd >/dev/null 2>&1 && emit runtime containerd "$(containerd --version 2>/dev/null)"
	command -v crio >/dev/null 2>&1 && emit runtime cri-o "$(crio --version 2>/dev/null | head -n 1)"
	emit pause "$(cat /etc/containerd/config.toml /etc/crio/crio.conf /etc/systemd/system/cri-dockerd.service 2>/dev/null |
		sed -n 's,^[^#]*/pause:\([0-9A-Za-z._-]*\).*,\1,p' | head -n 1)"
	grep -hsE '^kubelet:[0-9]{1,20}:[0-9]{1,20}$' /etc/subuid /etc/subgid | while IFS=: read -r _ start count; do
		emit subordinate-ids "$start" "$count"
	done
	case $(cat /sys/fs/selinux/enforce 2>/dev/null) in
	1) emit selinux enforcing ;;
	0) emit selinux permissive ;;
	*) if [ -e /sys/fs/selinux/enforce ]; then emit unread /sys/fs/selinux/enforce "it cannot be read"; else emit selinux disabled; fi ;;
	esac
	manifests /etc/kubernetes/manifests
	while [ $# -ge 2 ]; do
		# shellcheck disable=SC2086,SC2154
		shown=$(systemctl show $unit_properties -- "$2" 2>/dev/null </dev/null)
		print_unit "$2" "$shown"
		main=$(printf '%s\n' "$shown" | sed -n 's/^MainPID=//p')
		[ "${main:-0}" = 0 ] || running "$1" "$main" "$(printf '%s\n' "$shown" | sed -n 's/^ControlGroup=//p')"
		shift 2
	done
	emit end
}

files() {
	number=0
	while [ $# -ge 2 ]; do
		mode=$1 path=$2
		shift 2
		if [ "$mode" = manifests ]; then
			manifests "$path"
		elif [ "$mode" = directory ]; then
			if [ ! -d "$path" ]; then
				emit missing "$number" "it does not exist"
			else
				find "$path" -name '*.conf' ! -type d 2>/dev/null | sort | while IFS= read -r one; do
					why=$(read_error "$one")
					if [ -n "$why" ]; then emit unread "$one" "$why"; else emit member "$number" "$one" "$(base64 <"$one" | tr -d '\n')"; fi
				done
			fi
		else
			why=$(read_error "$path")
			if [ -n "$why" ]; then
				emit missing "$number" "$why"
			elif [ "$mode" = secret ]; then
				emit hits "$number" "$(grep -noE '"?(apiVersion|kind)"?[[:space:]]*:[[:space:]]*"?[A-Za-z0-9./-]+|"?(identity|aescbc|aesgcm|secretbox|kms)"?[[:space:]]*:' "$path" | base64 | tr -d '\n')"
			else
				emit got "$number" "$(base64 <"$path" | tr -d '\n')"
			fi
		fi
		number=$((number + 1))
	done
	emit end
}

what=$1
shift
case $what in
first) first "$@" ;;
files) files "$@" ;;
esac

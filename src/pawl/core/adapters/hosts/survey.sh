# Prints the components on a host for `pawl init`, as "key<TAB>value..." lines with data in base64. Changes nothing.
# Reads the static pod manifests, and only those lines of haproxy.cfg that cannot contain a password.
# Needs a POSIX shell, coreutils, find, grep, sed and systemctl. usage: sh -s -- PROC
LC_ALL=C
export LC_ALL
emit() { printf '%s' "$1"; shift; for v in "$@"; do printf '\t%s' "$v"; done; printf '\n'; }
encode() { base64 | tr -d '\n'; }
flag() { # NAME: prints the value of a flag; standard input has one argument per line
	sed -n "s/^--*$1=//p; /^--*$1\$/{n;p;}" | head -n 1
}

main_pid() { # UNIT: prints its main process. Fails for an alias and for a unit that is not running.
	shown=$(systemctl show -p Id -p MainPID -- "$1" 2>/dev/null </dev/null)
	printf '%s\n' "$shown" | grep -qxF "Id=$1" || return 1
	printf '%s\n' "$shown" | sed -n 's/^MainPID=\([1-9][0-9]*\)$/\1/p' | grep .
}

# Prints "UNIT PID" for the process that each systemd service runs. Only systemd connects a process to a unit, because
# any pod or user can choose a process's name, path and arguments. Cgroups only suggest which units to query.
services() { # PROC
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

emit hostname "$(cat /proc/sys/kernel/hostname)"
for address in $(hostname -I 2>/dev/null || ip -o address show scope global | sed 's,.* inet6\{0,1\} \([^ /]*\).*,\1,'); do
	emit address "$address" # minimal Red Hat and SUSE systems have no `hostname -I`
done
! command -v socat >/dev/null || emit socat yes
! rpm -q kubelet >/dev/null 2>&1 || emit rpm yes
manifests=/etc/kubernetes/manifests
# Select sections, sockets, servers and health checks without headers, which cannot contain a password.
balancer='/^[[:space:]]*\(global\|defaults\|frontend\|backend\|listen\|server\|default-server\|stats  *socket\)\([[:space:]]\|$\)/p
s/^[[:space:]]*\(option[[:space:]]\{1,\}\(httpchk\|ssl-hello-chk\|tcp-check\)\([[:space:]]\{1,\}[^[:space:]?#]\{1,\}\)\{0,2\}\).*/\1/p
s/^[[:space:]]*http-check[[:space:]]\{1,\}send[^#]*[[:space:]]\(uri[[:space:]]\{1,\}[^[:space:]?#]*\).*/http-check send \1/p'
services "$1" |
	while read -r unit pid; do
		process=$1/$pid
		executable=$(readlink -- "$process/exe") || continue
		executable=${executable%' (deleted)'}
		component=${executable##*/}
		component=${component%%-v[0-9]*} # the unit may start a link to a file such as etcd-v3.5.9
		component=${component%%-[0-9]*}
		case $component in
		etcd | kube-apiserver | kube-controller-manager | kube-scheduler | kube-proxy | kubelet | cloud-controller-manager | haproxy | keepalived) ;;
		*) continue ;;
		esac
		if [ "$component" = keepalived ]; then
			emit vip-service "$unit"
			continue
		fi
		words=$(tr '\0' '\n' <"$process/cmdline")
		[ "$component" != etcd ] || words="$(printf '%s\n' "$words"; tr '\0' '\n' <"$process/environ" 2>/dev/null | sed -n 's/^ETCD_DATA_DIR=/--data-dir=/p; s/^ETCD_LISTEN_CLIENT_URLS=/--listen-client-urls=/p')"
		if [ "$component" = haproxy ]; then
			file=$(printf '%s\n' "$words" | sed -n '/^-f$/{n;p;}' | head -n 1)
			emit haproxy "$file" "$(sed -n "$balancer" "$file" 2>/dev/null | encode)"
			continue
		fi
		emit binary "$component" "$unit" "$(printf '%s\n' "$words" | encode)" \
			"$(systemctl show -p ExecStart -- "$unit" | encode)"
		[ -w "${executable%/*}" ] || emit read-only "$component"
		if [ "$component" = kubelet ]; then
			dpkg-query -S "$executable" >/dev/null 2>&1 || rpm -qf "$executable" >/dev/null 2>&1 || emit unpackaged yes
			file=$(printf '%s\n' "$words" | flag config)
			named=$(printf '%s\n' "$words" | flag pod-manifest-path)
			[ -n "$named" ] || named=$(sed -n 's/^staticPodPath: *//p' "${file:-/dev/null}" 2>/dev/null | tr -d "\"'")
			emit manifests "${named:-$manifests}"
			emit api-server-url "$(tr -d "\"'," 2>/dev/null <"$(printf '%s\n' "$words" | flag kubeconfig)" | sed -n 's/^[ {-]*server: *//p' | head -n 1)"
			for file in "${named:-$manifests}"/kube-vip.y*ml "${named:-$manifests}"/keepalived.y*ml; do
				[ ! -e "$file" ] || emit vip-service "$file"
			done
			for component in etcd kube-apiserver kube-controller-manager kube-scheduler; do
				[ ! -r "${named:-$manifests}/$component.yaml" ] ||
					emit pod "$component" "$(encode <"${named:-$manifests}/$component.yaml")"
			done
		fi
	done
emit end

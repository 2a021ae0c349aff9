# Prints the state of a host as "key<TAB>value..." lines. It uses builtins where possible, because pawl polls
# it frequently and each fork costs 1 ms. Needs only a POSIX shell, coreutils, sed, find and systemctl.
# Certificates and other startup inputs are read by scripts/snapshot.sh.
# usage: sh -s -- ROOT EPOCH_FILE DISKS FULL ETCD_MEMBER TASKS IMAGES COMPONENT UNIT MANIFEST BINARY [COMPONENT ...] STAMPS (after unit.sh)
# A static pod has a MANIFEST instead of a UNIT. BINARY is the regular file that the unit starts,
# "package" for a kubelet from a package, or "" if the unit starts pawl's link.
# ETCD_MEMBER: etcd's member directory. DISKS: paths separated by colons, "" for none.
# FULL: yes, or no to omit facts that never change.
# TASKS and IMAGES: the "tasks" and "in-use" values of the previous poll, so that unchanged containers and images are omitted.
# STAMPS: the "binary-stamp" values of the binaries whose version is known. `--version` takes 0.1 s of CPU time.
LC_ALL=C
export LC_ALL
emit() { # one write per line, because each write can become an SSH packet
	row=$1
	shift
	for v; do row="$row	$v"; done
	printf '%s\n' "$row"
}
root=$1 epoch=$2 disks=$3 full=$4 etcd_member=$5 known=$6 images=$7
shift 7
for stamps; do :; done

first_line() { # KEY FILE DEFAULT
	line=$3
	[ -r "$2" ] && read -r line <"$2"
	emit "$1" "$line"
}

is_replacing_containerd() { # pawl has stopped the kubelet, and containerd is down
	[ -n "$kubelet_stopped" ] && [ -z "${other_runtime-}" ] &&
		[ "$(systemctl is-active -- containerd.service 2>/dev/null </dev/null)" != active ]
}

# The clock must come first: pawl compares it with the arrival time of the first byte.
now=$(date +%s.%N)
emit clock "$now"
for tool in base64 find flock grep sed sha256sum stat timeout; do
	command -v "$tool" >/dev/null || emit missing-tool "$tool"
done
[ -n "${cri_client-}" ] || emit missing-tool crictl # see crictl.sh
[ ! -S "${containerd_socket-}" ] || [ -n "${other_runtime-}" ] || command -v ctr >/dev/null || emit missing-tool ctr
[ -w /etc/systemd/system ] || emit watchdog no
if [ "$full" = yes ]; then
	parent=$root
	until [ -e "$parent/" ]; do parent=${parent%/*}; done
	case ,$(findmnt -n -o OPTIONS -T "$parent/" 2>/dev/null | tail -n 1), in *,noexec,*) emit noexec "$root" ;; esac
	script=${DPKG_ROOT-}/var/lib/dpkg/info/kubelet.postinst
	[ ! -e "$script" ] || [ -x "$script" ] || emit noexec /var/lib/dpkg
fi

first_line machine-id /etc/machine-id ''
first_line boot-id /proc/sys/kernel/random/boot_id ''
boot=$line
first_line hostname /proc/sys/kernel/hostname ''
first_line kernel /proc/sys/kernel/osrelease ''
[ "$full" = no ] || emit architecture "$(uname -m)"
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
	emit cgroup 2
elif [ -d /sys/fs/cgroup/memory ]; then
	emit cgroup 1
fi
first_line epoch "$epoch" 0
for note in served run; do # written by guard.sh; an empty or unreadable file must not look like a missing one
	[ -e "$epoch.$note" ] || continue
	line=''
	read -r line 2>/dev/null <"$epoch.$note"
	emit note "$note" "${line:-unreadable}"
done
kubelet_stopped=''
for record in "$epoch.stopped"/*/record; do # written by guard.sh; units start automatically after a reboot
	[ -r "$record" ] || continue
	{ read -r _ && read -r since; } <"$record" || continue
	[ "$since" = "$boot" ] || [ -e "${record%/record}/pod.yaml" ] || continue
	record=${record%/record}
	emit stopped "${record##*/}"
	[ "${record##*/}" != kubelet ] || kubelet_stopped=yes
done
old_ifs=$IFS
IFS=:
for disk in $disks; do
	[ -e "$disk" ] && emit disk "$disk" "$(df -PB1 -- "$disk" 2>/dev/null | sed -n '2s/  */ /gp' | cut -d' ' -f4)"
done
IFS=$old_ifs

units='' links='' directories='' pods='' checksums=''
while [ $# -ge 4 ]; do
	component=$1 unit=$2 manifest=$3 executable=$4
	shift 4
	if [ "$executable" != package ] && [ -x "$executable" ]; then
		stamp=$component.$(stat -L -c %i.%s.%.Z -- "$executable")
		emit binary-stamp "$component" "$stamp"
		case " $stamps " in
		*" $stamp "*) ;;
		*) emit binary "$component" "$(readlink -f -- "$executable")" "$(timeout 300 "$executable" --version 2>/dev/null </dev/null | head -n 1)" ;;
		esac
	fi
	if [ -n "$unit" ]; then
		units="$units $unit"
	else
		pods="$pods|$component"
		[ ! -e "$manifest" ] || emit placed "$component" "$(stat -c %Z -- "$manifest")"
		next=$epoch.stopped/$component/pod.yaml # the manifest for the next start, saved by guard.sh
		[ ! -e "$next" ] || [ "$manifest" -nt "$next" ] || manifest=$next
		[ -e "$manifest" ] || manifest=/etc/kubernetes/pawl-restore/$component.yaml # stopped by an etcd restore
	fi
	case $executable in
	package)
		package=$(dpkg-query -W -f '${db:Status-Status} ${Version}' kubelet 2>/dev/null || rpm -q --qf ' %{VERSION}' kubelet 2>/dev/null)
		# Ignore an interrupted installation, so that it is repeated. In that case rpm lists two versions.
		case $package in half-* | unpacked* | config-files* | not-installed* | *' '*' '*) package='' ;; esac
		# A rollback to binaries that were saved without their package does not change the package database.
		for saved in "$root"/kubelet/*/.saved; do
			if [ -e "$saved" ]; then
				actual=$(timeout 300 /usr/bin/kubelet --version 2>/dev/null </dev/null)
				[ "$saved" != "$root/kubelet/${actual#* v}/.saved" ] || package=" ${actual#* v}"
			fi
		done
		emit kubelet-package "${package#* }"
		[ "$full" = no ] || grep -HIE '/v?1\.[0-9]+' /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources \
			/etc/yum.repos.d/*.repo /etc/zypp/repos.d/*.repo 2>/dev/null | sed 's/^/package-source	/'
		;;
	esac
	# The inode and birth time of the member's data identify its disk.
	[ "$component" != etcd ] || emit etcd-data "$(stat -c %i.%W -- "$etcd_member" 2>/dev/null)"
	[ -L "$root/$component/current" ] && links="$links $root/$component/current"
	for version in "$root/$component"/*/; do
		[ -d "$version" ] || continue
		version=${version%/}
		version=${version##*/}
		case $version in current | *[!0-9A-Za-z.+-]*) continue ;; esac
		emit staged "$component" "$version"
		# The checksums that guard.sh verified. They remain valid until a file changes.
		[ -r "$root/$component/$version/.checksums" ] || continue
		directories="$directories $root/$component/$version"
		while IFS= read -r line; do
			checksums="${checksums}checksums	$component	$version	$line
"
		done <"$root/$component/$version/.checksums"
	done
	[ -r "$manifest" ] || continue
	emit flags "$component" ''
	sed "s/^/flags	$component	/" <"$manifest" # `read` would make one system call per byte
	echo
done
printf '%s' "$checksums"

# shellcheck disable=SC2086
[ -z "$links$directories" ] || find $links $directories -maxdepth 1 \
	\( -type l -name current -printf 'current\t%h\t%l\n' \) -o \
	\( -type f -printf 'stamp\t%p\t%s.%C@\n' \)
if [ -n "$pods" ]; then
	# containerd keeps a directory for each running container, so crictl is skipped while that set is unchanged and
	# containerd has had time to update its status. Other runtimes are always queried.
	tasks=''
	[ -n "${other_runtime-}" ] || tasks=$(stat -c %.Y /run/containerd/io.containerd.runtime.v2.task/k8s.io 2>/dev/null)
	if [ -n "$tasks" ] && [ "$((${now%.*} - ${tasks%.*}))" -le 10 ]; then
		tasks=''
		# ctr has no status to update, and listing its containers is ten times cheaper than describing them.
		if [ "${cri_client-}" = ctr ] && listed=$(ctr -n k8s.io containers ls -q && ctr -n k8s.io tasks ls); then
			tasks=$(printf '%s\n' "$listed" | sort | cksum)
		fi 2>/dev/null
	fi
	if [ -z "${cri_client-}" ]; then
		tasks=''
	elif [ -z "$tasks" ] || [ "$tasks" != "$known" ]; then
		# Only the kubelet sets these labels, so they reliably identify the pods in kube-system.
		set -- ps -a -o json --label io.kubernetes.pod.namespace=kube-system --name "^(${pods#|})\$"
		# crictl prints the error, and the output stays incomplete, unless pawl is replacing containerd.
		containers=$(crictl "$@" 2>/dev/null) || is_replacing_containerd || containers=$(crictl "$@") || exit 0
		emit containers "$(printf '%s' "$containers" | base64 -w0)"
		in_use=$(printf '%s' "$containers" | grep -o '"imageRef": *"[^"]*"' | sort -u | cksum)
		emit in-use "$in_use"
		[ "$in_use" = "$images" ] || emit images "$(crictl images -o json 2>/dev/null | base64 -w0)"
		case $containers in '' | *CONTAINER_CREATED*) tasks='' ;; esac
	fi
	emit tasks "$tasks"
fi
[ -n "$units" ] || {
	emit end
	exit 0
}
# shellcheck disable=SC2086,SC2154
shown=$(TZ=UTC systemctl show $unit_properties -p LoadState -p ActiveState -p Job -p NRestarts -p StateChangeTimestamp -p ActiveEnterTimestamp -- $units 2>/dev/null) || {
	if command -v systemctl >/dev/null; then echo "systemd is not responding"; else echo "systemctl is not installed"; fi >&2
	exit 0
}
# A stopped unit is not a component failure if the whole host is shutting down.
case $shown in
*ActiveState=inactive* | *ActiveState=deactivating* | *ActiveState=failed*)
	[ "$(systemctl is-system-running 2>/dev/null)" != stopping ] || {
		echo "the host is shutting down" >&2
		exit 0
	}
	;;
esac
printf '%s\n' "$shown" |
	{
		unit_line() {
			[ "$load" = not-found ] || [ "$id" = containerd.service ] || print_unit "$id" "$block"
			[ "$load" = loaded ] || return 0
			exe=
			[ "${pid:-0}" -gt 0 ] && exe=$(readlink "/proc/$pid/exe")
			[ "$active $job" != 'inactive queued' ] || active=activating # during a boot, it waits for other units
			emit unit "$id" "$active" "${restarts:-0}" "$since" "$exe"
			[ "$id" = containerd.service ] || return 0
			case $exe in
			*/containerd) [ "$full" = yes ] || return 0 ;; # the running binary is on disk, and pawl knows its version
			*)
				[ -n "$exe" ] || [ -z "${other_runtime-}" ] || return 0
				exe=$(readlink -f -- "$(systemctl show -p ExecStart -- "$id" | sed -n 's/^[^{]*{ path=\([^ ]*\) .*/\1/p')")
				;;
			esac
			[ "${exe##*/}" != containerd ] || emit binary containerd "$exe" "$(timeout 300 "$exe" --version 2>/dev/null </dev/null | head -n 1)"
		}
		id='' load='' active='' job='' restarts='' since='' pid='' block=''
		while IFS= read -r line; do
			block="$block$line
"
			case $line in
			'') unit_line; id='' load='' active='' job='' restarts='' since='' pid='' block='' ;;
			Id=*) id=${line#*=} ;;
			LoadState=*) load=${line#*=} ;;
			ActiveState=*) active=${line#*=} ;;
			Job=[1-9]*) job=queued ;;
			NRestarts=*) restarts=${line#*=} ;;
			StateChangeTimestamp=*) since=${line#*=} ;;
			ActiveEnterTimestamp=*) since=${since:-${line#*=}} ;; # RHEL 7 has no StateChangeTimestamp
			MainPID=*) pid=${line#*=} ;;
			esac
		done
		unit_line
	}
emit end

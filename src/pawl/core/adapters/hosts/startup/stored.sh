# Prints the stored state that a host's next boot and etcd's next start will use. Changes nothing.
# Each section starts with "@NAME". Lines from files have the form "PATH:LINE", without the leading slash.
# usage: sh -s -- ROOT SECONDS ETCD_SNAP_DIR UNIT...
# ROOT is "/" except in tests. SECONDS limits each slow command.
LC_ALL=C
export LC_ALL
PATH=$PATH:/usr/sbin:/sbin
cd -- "$1" || exit
seconds=$2 snapshots=$3
shift 3
has() { command -v "$1" >/dev/null; }
section() { printf '\n@%s\n' "$1"; }

# Prints "yes" or "no", or nothing if the distribution does not record whether a reboot is required.
pending_reboot() {
	if is_reboot_scheduled || [ -e run/reboot-required ] || [ -e run/reboot-needed ] || [ -n "$new_kernel" ]; then # Ubuntu and Flatcar, SUSE
		echo yes
	elif grep -Eqs '^ID(_LIKE)?=.*(debian|ubuntu|flatcar|suse)' etc/os-release; then
		echo no
	else
		for tool in 'dnf --cacheonly --disablerepo=* needs-restarting' needs-restarting; do
			has "${tool%% *}" || continue
			# shellcheck disable=SC2086
			output=$(timeout "$seconds" $tool -r)
			case $?:$output in # dnf also exits with 1 if it fails
			0:*) echo no && return ;;
			1:*'eboot is required'*) echo yes && return ;;
			124:*) return ;;
			esac
		done
	fi
}

is_reboot_scheduled() { grep -Eqs '^MODE=(reboot|kexec)' run/systemd/shutdown/scheduled; }

# Prints "yes" if a reboot is scheduled, as by dnf-automatic, or if unattended-upgrades may start one.
automatic_reboot() {
	if is_reboot_scheduled || [ "$(apt-config shell on Unattended-Upgrade::Automatic-Reboot/b)" = "on='true'" ]; then
		echo yes
	fi
}

# Sets $new_kernel if a newer kernel was installed since the boot, and prints it if it lacks its initramfs.
find_new_kernel() {
	new_kernel=''
	read -r running <proc/sys/kernel/osrelease && [ -e "boot/vmlinuz-$running" ] || return
	newest=$(printf '%s\n' boot/vmlinuz-[1-9]* | sort -V | tail -n 1)
	read -r uptime _ <proc/uptime
	[ "$newest" != "boot/vmlinuz-$running" ] && [ -n "$(find "$newest" -newerct "${uptime%.*} seconds ago")" ] || return
	new_kernel=${newest#boot/vmlinuz-}
	[ ! -s "boot/initrd.img-$running" ] || [ -s "boot/initrd.img-$new_kernel" ] || echo "$new_kernel"
	[ ! -s "boot/initramfs-$running.img" ] || [ -s "boot/initramfs-$new_kernel.img" ] || echo "$new_kernel"
}

# Prints the parameter that selects the cgroup version, for the running kernel and for GRUB's default entry.
# The other parameters are omitted, because they can contain passwords.
cgroup_parameters() {
	grep -qs BOOT_IMAGE= proc/cmdline || return # GRUB did not boot this host
	next=$(timeout "$seconds" grubby --info=DEFAULT | grep '^args=') ||
		next=$(cat boot/grub/grub.cfg boot/grub2/grub.cfg | grep -Em 1 '^[[:space:]]*linux(16|efi)?[[:space:]]') || return
	for line in "running $(cat proc/cmdline)" "next $next"; do
		echo "${line%% *} $(printf '%s\n' "$line" | grep -Eo 'systemd\.unified_cgroup_hierarchy(=[a-z0-9]*)?' | tail -n 1)"
	done
}

# Prints "SOURCE TARGET TYPE required|optional present|absent" for each entry that is used at boot.
# The options are omitted, because they can contain passwords.
fstab() {
	while read -r source target type options _ || [ -n "$source" ]; do
		case $source in '' | '#'*) continue ;; esac
		case ,$options, in
		*,x-systemd.automount,*) need=optional ;;
		*,noauto,*) continue ;;
		*,nofail,* | *,_netdev,*) need=optional ;;
		*) need=required ;;
		esac
		path=$(printf '%b' "$source" | tr -d \") device=present
		case $type:$path in
		*:UUID=* | *:LABEL=* | *:PARTUUID=* | *:PARTLABEL=*)
			timeout "$seconds" findfs "$path" >/dev/null || [ $? != 1 ] || device=absent
			;;
		*:/dev/* | swap:/*) [ -e ".$path" ] || device=absent ;;
		*) path=other ;;
		esac
		printf '%s\t%b\t%s\t%s\t%s\n' "$path" "$target" "$type" "$need" "$device"
	done <etc/fstab
}

# Prints the settings that the administrator's own boot scripts mention, because such a script may apply them.
scripted() {
	set -- etc/rc.local etc/rc.d/rc.local etc/systemd/system/*.wants/*.service etc/systemd/system/*.service.d/*.conf \
		etc/sysconfig/modules/*.modules var/lib/cloud/scripts/per-boot/* etc/ufw/sysctl.conf etc/tuned/*/tuned.conf
	lines=$(grep -hsv '^[[:space:]]*#' "$@"; grep -rhs '^@reboot' etc/crontab etc/cron.d var/spool/cron)
	scripts=$(printf '%s\n' "$lines" | grep -Eo '/(etc|opt|root|usr/local)/([A-Za-z0-9_./-]*\.sh|s?bin/[A-Za-z0-9_.-]*)' | sed 's,^,.,')
	# shellcheck disable=SC2086
	{ printf '%s\n' "$lines"; grep -Ihsv '^[[:space:]]*#' /dev/null $scripts; } |
		grep -Eo 'swapoff (-[a-z]*a|--all)|setenforce|br_netfilter|(net|vm|kernel)[./][a-z0-9_./-]*|mount( +-[a-z-]+( +[a-z0-9,]+)?)*( +[A-Z]+=[^ ]+)?( +/[^ ]+)+'
}

# Prints the configuration that containerd would load, if it was edited since containerd started.
containerd_config() {
	shown=$(TZ=UTC systemctl show -p ExecStart -p ActiveEnterTimestamp -- containerd.service)
	binary=${shown#*path=} words=${shown#*argv\[\]=} config=/etc/containerd/config.toml last=''
	binary=${binary%% ;*}
	[ "${binary##*/}" = containerd ] || return
	for word in ${words%% ;*}; do
		case $last in -c | --config) config=$word ;; esac
		case $word in -c=* | --config=*) config=${word#*=} ;; esac
		last=$word
	done
	started=$(printf '%s\n' "$shown" | sed -n 's/^ActiveEnterTimestamp=//p')
	[ -n "$(find -L ".${config%/*}" -newerct "${started:-@0}" -print -quit)" ] || return
	set -- --config "${PWD%/}$config"
	[ -e "$2" ] || set --
	dump=$(timeout "$seconds" "$binary" "$@" config dump) || { [ $? != 124 ] && dump=invalid; } || return
	printf '%s\n' "$config" "$dump" | grep -Eiv '^ *"?(password|auth|authorization|identitytoken)"? *='
}

{
	section units
	systemctl show -p Id -p LoadState -p ActiveState -p UnitFileState -p WantedBy -p RequiredBy -p BoundBy -p TriggeredBy -- "$@"
	section no-initramfs && find_new_kernel
	section pending-reboot && pending_reboot
	section automatic-reboot && automatic_reboot
	section containerd && containerd_config
	section docker
	[ ! -e etc/docker/daemon.json ] || sed 's,://[^/"]*@,://,g' etc/docker/daemon.json
	section sshd
	[ ! -e etc/ssh/sshd_config ] || sshd -t -f etc/ssh/sshd_config 2>&1 || echo failed
	section v2-store
	# The v2 store is the JSON document in the newest snapshot. These are the keys and accounts that etcd's
	# IsMetaStoreOnly (server/etcdserver/api/membership/storev2.go) rejects; it skips names that start with "_".
	for file in "${snapshots:-/nonexistent}"/*.snap; do [ ! -s "$file" ] || snapshot=$file; done
	[ -z "${snapshot-}" ] || grep -Eal '"Path":"/(1|2/[^/"]*)/[^_]' -- "$snapshot"

	# A container gets its kernel settings, mounts and hostname from outside.
	if [ ! -e run/systemd/container ]; then
		section fstab && fstab
		section mounts && grep -Ev '^([^ ]* ){4}(/(run|proc|sys|dev)/|[^ ]*/pods/)| - overlay ' proc/self/mountinfo
		section cgroup && cgroup_parameters
		section scripted && scripted
		section masked && find etc/systemd etc/sysctl.d etc/modules-load.d -maxdepth 2 \( -lname /dev/null -o -type f -empty \)
		section enabled
		printf '%s\n' etc/systemd/system/*.wants/* etc/systemd/system/*.requires/* run/systemd/generator.late/*.wants/*
		section mount-units && printf '%s\n' etc/systemd/system/*.mount usr/lib/systemd/system/*.mount run/systemd/generator.late/*.mount
		section zram && grep -Hs '' etc/systemd/zram-generator.conf usr/lib/systemd/zram-generator.conf
		section sysctl
		grep -Hs '' etc/sysctl.d/*.conf usr/local/lib/sysctl.d/*.conf usr/lib/sysctl.d/*.conf lib/sysctl.d/*.conf etc/sysctl.conf
		section modules
		grep -Hs '' etc/modules-load.d/*.conf usr/lib/modules-load.d/*.conf lib/modules-load.d/*.conf etc/modules etc/initramfs-tools/modules
		section active && grep -Hs -e '^1$' -e '^br_netfilter ' proc/modules proc/sys/net/ipv4/ip_forward proc/sys/net/bridge/bridge-nf-call-iptables
		section cni && grep -Ehos '"type" *: *"[a-z-]*"' etc/cni/net.d/*.conf etc/cni/net.d/*.conflist
		section hostname && grep -s '^[A-Za-z0-9]' etc/hostname
		section selinux && has getenforce && getenforce && grep -s '^SELINUX=' etc/selinux/config
	fi
	section end
} </dev/null 2>/dev/null

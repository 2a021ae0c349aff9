#!/bin/sh
# The pawl guard script. Every change on this host runs through it, under one lock. It compares the
# caller's fencing epoch with the highest epoch that this host has accepted, so that a paused or
# duplicate pawl process with a lower epoch cannot make changes. No code is generated from data: each
# verb takes plain arguments.
#
# Exit codes: 0 success, 64 usage error, 69 nothing is listening on the socket, 74 the change failed,
# 75 retry later, 76 the command arrived outside its window, 77 fenced (the higher epoch is on
# stdout), 78 a required tool is missing.
#
# usage: guard EPOCH_FILE EPOCH SECONDS WINDOW VERB [ARG...]
# EPOCH_FILE: one file per cluster that uses this host. All clusters share the lock next to it.
# SECONDS: how long to wait for the lock. It is shorter than the caller's timeout, so that a change
# is never applied after the caller has given up.
# WINDOW: FROM-TO, the period in which the command may run, in hundredths of a second since boot, or
# "" for no limit. FROM is this host's uptime from just before pawl checked the other hosts.
set -eu
umask 022
LC_ALL=C
export LC_ALL
PATH=$PATH:/usr/local/bin:/opt/bin:/usr/sbin:/sbin # `sudo` may not search these, and dpkg needs the last two
epoch_file=$1 epoch=$2 seconds=$3 window=$4 verb=$5
shift 5
[ "$verb" = hook ] || unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY # for requests to the cluster's API
stopped=$epoch_file.stopped drained=$epoch_file.drained
armed=$epoch_file.watchdog recovered=$epoch_file.recovered backends=$epoch_file.backends
cordon=$epoch_file.cordon disk=$armed.disk held=$epoch_file.held
originals=$epoch_file.originals renewed=$epoch_file.certificates/renewed
# The seconds without a command from pawl after which the watchdog starts components, and re-enables HAProxy servers.
# The difference lets an API server become ready first. ports/hosts.py has the same values.
recover_after=90 enable_after=150
read -r boot </proc/sys/kernel/random/boot_id

fail() { code=$1; shift; echo "$*" >&2; exit "$code"; }
flush() { sync -- "$@" 2>/dev/null || sync; }
hard_link() { [ "$1" -ef "$2" ] || ln -f -- "$1" "$2"; } # before 0.8, uutils' `ln -f` fails if the link exists
# Prefer openssl because it is faster; see hashing.py.
digest() { { openssl dgst -sha256 -r 2>/dev/null || sha256sum; } <"$1" | cut -d' ' -f1; }

is_same() { [ -e "$1" ] && [ -e "$2" ] && [ "$(digest "$1")" = "$(digest "$2")" ]; }

# changed_outside FILE: report that another process has changed or deleted FILE, and when.
changed_outside() { echo "pawl-foreign $(stat -L -c %Z -- "$1" 2>/dev/null || date +%s) $1"; }
reject_changed() { changed_outside "$1" && fail 75 "$1 was modified by another process"; }

# copy_label OLD NEW: give NEW the SELinux label of OLD, if it has one. A new file inherits the label of its directory,
# with which a service would start in the wrong domain. `restorecon` would lose a label that was set manually.
copy_label() {
	label=$(stat -L -c %C -- "$1" 2>/dev/null) || return 0
	[ "$label" = "$(stat -c %C -- "$2" 2>/dev/null)" ] || chcon -h -- "$label" "$2" || ! selinuxenabled 2>/dev/null ||
		fail 74 "cannot set the SELinux label $label on $2"
}

# install_file DESTINATION TEMPORARY: replace a file atomically, keeping its owner, mode and SELinux label.
install_file() {
	if [ -e "$1" ]; then
		chown --reference="$1" "$2"
		chmod --reference="$1" "$2"
		copy_label "$1" "$2"
	else
		chmod 0644 "$2"
	fi
	flush "$2"
	mv -f -- "$2" "$1"
	flush "$(dirname -- "$1")"
}

# run_systemctl VERB UNIT [OPTION]: run systemctl. During a shutdown, systemd rejects or ignores requests. That is not a
# failure of the unit, so the caller should retry after the reboot.
run_systemctl() {
	output=$(systemctl "$1" --no-block ${3:+"$3"} -- "$2" 2>&1) && return
	case $(systemctl is-system-running 2>/dev/null) in
	stopping | offline | unknown | '') fail 75 "the host is shutting down, or systemd is not responding" ;;
	esac
	case $output in
	*'timed out'* | *'did not receive a reply'* | *'Did not receive a reply'* | *'onnection reset'*)
		fail 75 "systemd is not responding: $output" ;;
	esac
	fail 74 "systemctl $1 failed: $output"
}

# reject_link PATH: the target of a link could be changed after verification by a user who cannot write to PATH.
reject_link() {
	[ ! -L "$1" ] || fail 74 "$1 is a symbolic link, which is not allowed for staged files: remove the link"
}

downloaded='' # the SHA-256, inode, size and ctime of each file that download.sh has just verified
verify_file() { # DIRECTORY NAME SHA256
	reject_link "$1/$2"
	[ -z "$downloaded" ] || ! printf '%s\n' "$downloaded" | grep -qxF -- "$3 $(stat -c '%i %s %z' -- "$1/$2")" || return 0
	[ -n "$2" ] && [ -n "$3" ] && [ "$(digest "$1/$2")" = "$3" ] && return
	rm -f -- "$1/.checksums"
	fail 74 "${2:-the content} in $1 does not match the approved checksum"
}

# verify DIRECTORY: verify its files against the SHA-256 list on stdin. The checksums are saved in .checksums with
# the size and ctime of each file. A ctime cannot be forged, so a file is not hashed again until it changes,
# or until a day has passed, in case the disk has corrupted it.
# Failure to save the checksums is ignored, because a full disk must not prevent a rollback.
verify() {
	[ -d "$1" ] || fail 74 "$1 does not exist"
	reject_link "$1"
	wanted=$(cat)
	stamps=$(find "$1" -maxdepth 1 -type f ! -name .checksums -printf '%f\t%s.%C@\n')
	recorded=$(find "$1" -maxdepth 1 -type f -name .checksums -user "$(id -u)" -mtime 0 -exec cat {} +) || recorded=''
	[ -z "$recorded" ] || [ "$recorded" != "$(printf '%s\n' "$wanted" "$stamps")" ] || return 0
	rm -f -- "$1/.checksums"
	printf '%s\n' "$wanted" | while read -r sum name; do
		verify_file "$1" "$name" "$sum"
	done || exit 74
	{ printf '%s\n' "$wanted" "$stamps" >"$1/.checksums.new" && mv -f -- "$1/.checksums.new" "$1/.checksums"; } 2>/dev/null ||
		rm -f -- "$1/.checksums.new"
}

# link_current DIRECTORY VERSION: atomically point the link DIRECTORY/current to VERSION.
link_current() {
	[ "$(readlink -- "$1/current" || true)" != "$2" ] || return 0
	ln -sfn -- "$2" "$1/.current.pawl"
	mv -T -f -- "$1/.current.pawl" "$1/current"
	flush "$1"
}

# install_binary FILE DESTINATION: install a binary atomically, by copying it next to DESTINATION and renaming it.
install_binary() {
	new=${2%/*}/.${2##*/}.pawl
	cp -- "$1" "$new"
	chmod 0755 -- "$new"
	copy_label "$2" "$new"
	is_new=$([ -e "$2" ] || echo yes)
	flush "$new"
	mv -f -- "$new" "$2"
	[ -z "$is_new" ] || restorecon -- "$2" 2>/dev/null || true
	flush "${2%/*}"
}

# install_binaries DIRECTORY/VERSION PLACE BINARY: install BINARY in the directory PLACE, and update the other binaries of that
# version that already exist there. Does nothing if they match the SHA-256 list on stdin.
install_binaries() {
	wanted=$(cat)
	[ ! -e "$2/$3" ] ||
		! printf '%s\n' "$wanted" | while read -r sum name; do
			[ ! -e "$2/$name" ] || [ "$(digest "$2/$name")" = "$sum" ] || exit 1
		done || return 0
	printf '%s\n' "$wanted" | verify "$1"
	install_binary "$1/$3" "$2/$3" # first, because its version determines which files are backed up
	for file in "$1"/*; do
		[ ! -e "$2/${file##*/}" ] || install_binary "$file" "$2/${file##*/}"
	done
}

# package_managers: print the names of the processes that hold a lock of dpkg or rpm, as apt and dnf also do. Containers have
# their own root directory and are ignored. So are other users, because anyone can lock their own file with the same name.
package_managers() {
	sed -n 's/^[0-9]*: POSIX .* \(READ\|WRITE\) \([0-9]*\) .*/\2/p' /proc/locks | while read -r holder; do
		{ [ "/proc/$holder/root" -ef / ] && grep -q "^Uid:.$(id -u)[^0-9]" "/proc/$holder/status"; } || continue
		find "/proc/$holder/fd" -printf '%l\n' | grep -Eq "^${DPKG_ROOT-}.*/(dpkg/lock(-frontend)?|\.rpm\.lock)\$" || continue
		cat "/proc/$holder/comm" || true # the process has exited
	done 2>/dev/null
}

# run_package_command LOG INPUT COMMAND...: run an idempotent command, and retry it while another package manager is running.
# Exits with 75 if that takes too long: the caller's timeout must also cover the guard's lock and the other commands.
# The output goes to LOG, so that the command survives a lost connection.
lock_seconds=$((seconds / 2))
run_package_command() {
	log=$1 input=$2 failures=0
	shift 2
	(umask 077 && touch -- "$log") || return
	until "$@" >"$log" 2>&1 <"$input"; do
		if [ -n "$(package_managers)" ]; then
			[ "$lock_seconds" -gt 0 ] || fail 75 "another package manager is running on the host"
			lock_seconds=$((lock_seconds - 1)) failures=0
			sleep 1
		else # the lock may have been released a moment ago, so only a second failure has another cause
			failures=$((failures + 1))
			[ "$failures" -lt 2 ] || return 1
		fi
	done
}

end_of_log() { echo "The end of $log: $(tail -n 8 -- "$log" | tr '\n' ' ')"; }

# install_rpms PACKAGE...: install RPM packages, replacing any version. Existing `versionlock` entries of yum, dnf or dnf5 move to
# the new release. Their formats are `kubelet-0:1.36.0-1.*`, `0:kubelet-1.36.0-1.*` (yum) and `value = "1.36.0-1"` (dnf5).
install_rpms() {
	command -v rpm >/dev/null || fail 78 "rpm is not installed on the host"
	# rpm waits for the transaction lock only if it has a terminal, and then without a timeout.
	run_package_command "$epoch_file.rpm.log" /dev/null saving_originals rpm -U --oldpackage --replacepkgs "$@" ||
		fail 74 "rpm could not install the packages. $(end_of_log)"
	lists=$(sed -n 's/^locklist *= *//p' /etc/dnf/plugins/versionlock.conf /etc/yum/pluginconf.d/versionlock.conf 2>/dev/null || true)
	for list in $lists /etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml; do
		[ -e "$list" ] || continue
		for package; do
			name=${package%.rpm}
			now=$(rpm -qp --nosignature --qf '%{VERSION}-%{RELEASE}' "$package") # the keys are in the database, which may be locked
			sed -i --follow-symlinks \
				-e "s/^\([0-9]*:\)\{0,1\}$name-\([0-9]*:\)\{0,1\}[0-9][^ -]*-[^ ]*$/\1$name-\2$now.*/" \
				-e "/^ *name *= *\"$name\"/,/^ *\[\[packages]]/s/^\( *value *= *\"\([0-9]*:\)\{0,1\}\)[0-9][^\":]*-[^\"]*/\1$now/" "$list"
		done
		flush "$list"
	done
}

holds() { dpkg-query -W -f '${Package} ${db:Status-Want}\n' "$@" 2>/dev/null | sed -n '/ hold$/p'; } # [PACKAGE...]

# restore_holds: hold the packages in $held again, unless they still are. The watchdog repeats this while $held exists.
restore_holds() {
	[ -e "$held" ] || return 0
	if grep -qvxF -- "$(holds)" "$held"; then
		run_package_command "$held.log" "$held" dpkg --set-selections ||
			fail 74 "dpkg could not restore the holds in $held. $(end_of_log)"
	fi
	rm -f -- "$held" "$held.log"
}

# install_debs PACKAGE...: install Debian packages, replacing any version. dpkg clears the hold of a package even if its
# installation fails. The holds are saved in a file until they are restored, so that they also survive a reboot.
install_debs() {
	command -v dpkg >/dev/null || fail 78 "dpkg is not installed on the host"
	{
		[ ! -e "$held" ] || cat -- "$held"
		for package; do holds "${package%.deb}"; done
	} | sort -u >"$held.new"
	flush "$held.new"
	mv -f -- "$held.new" "$held"
	export DEBIAN_FRONTEND=noninteractive
	result=0
	(
		run_package_command "$epoch_file.dpkg.log" /dev/null saving_originals dpkg --force-confdef --force-confold --force-downgrade -i "$@" ||
			fail 74 "dpkg could not install the packages. $(end_of_log)"
	) || result=$?
	lock_seconds=$((seconds / 4))
	restore_holds
	return "$result"
}

# A package replaces the operator's edits of the files that it ships, such as the kubelet's drop-in. $originals holds these
# edits until they are restored: "digests" lists what the old and new packages ship, "files" has the edited files, and
# "deleted" lists those that the operator has deleted from /etc. Files that no package ships are never touched.

shipped() { sed -n '/bin\//d; /^[0-9a-f]\{32,\} \//p'; } # select the lines "DIGEST PATH", except for binaries

installed_digests() { # PACKAGE...
	for package; do
		case $package in
		*.rpm) rpm -q --qf '[%{FILEDIGESTS} %{FILENAMES}\n]' -- "${package%.rpm}" ;;
		*)
			dpkg-query --control-show "${package%.deb}" md5sums | sed 's,  , /,'
			dpkg-query -W -f '${Conffiles}\n' "${package%.deb}" | sed 's,^ \(/.*\) \([0-9a-f]\{32\}\).*,\2 \1,'
			;;
		esac || true
	done 2>/dev/null | shipped
}

staged_digests() { # PACKAGE...
	for package; do
		case $package in
		*.rpm) rpm -qp --nosignature --qf '[%{FILEDIGESTS} %{FILENAMES}\n]' "$package" ;;
		*) # md5sums is optional, and unpacking is slow
			# shellcheck disable=SC2016
			{ dpkg-deb -I "$package" md5sums || dpkg-deb --fsys-tarfile "$package" |
				tar -x --to-command='echo "$(md5sum | cut -c-32)  ${TAR_FILENAME#./}"'; } | sed 's,  , /,'
			;;
		esac || true
	done 2>/dev/null | shipped
}

list_originals() { # PACKAGE...
	(umask 077 && mkdir -p -- "$originals/files") || return
	installed_digests "$@" | tee -- "$originals/digests.new" | cut -d' ' -f2- | grep '^/etc/' | while IFS= read -r path; do
		[ -e "${DPKG_ROOT-}$path" ] || printf '%s\n' "$path"
	done >>"$originals/deleted"
	[ ! -e "$originals/digests" ] || cat -- "$originals/digests" >>"$originals/digests.new" || return
	staged_digests "$@" >>"$originals/digests.new" && flush "$originals"/* && mv -f -- "$originals/digests.new" "$originals/digests"
}

is_from_package() { # PATH
	grep -qxF -e "$(md5sum <"${DPKG_ROOT-}$1" | cut -d' ' -f1) $1" -e "$(digest "${DPKG_ROOT-}$1") $1" "$originals/digests"
}

# saving_originals COMMAND...: save the edited files, and run the command. Each attempt saves them again, because the process
# that held the package manager's lock may have changed them. A full disk must not prevent a rollback, so it is only reported.
saving_originals() {
	cut -d' ' -f2- "$originals/digests" | sort -u | while IFS= read -r path; do
		file=${DPKG_ROOT-}$path copy=$originals/files$path
		{ [ -f "$file" ] && ! is_from_package "$path"; } || continue
		mkdir -p -- "${copy%/*}" && cp -p -- "$file" "$originals/copy" && flush "$originals/copy" &&
			mv -f -- "$originals/copy" "$copy" && flush "${copy%/*}" || echo "pawl-file unsaved $file" >&8
	done
	"$@" 8>&-
}

# restore_originals: restore each edited file that has a package's content or is gone, and print "pawl-file OUTCOME PATH".
# Other content is from a package's script or another tool. It stays, and the original is placed beside it.
restore_originals() {
	[ -e "$originals/digests" ] || { rm -rf -- "$originals"; return; }
	find "$originals/files" -type f -printf '/%P\n' | while IFS= read -r path; do
		file=${DPKG_ROOT-}$path copy=$originals/files$path outcome=restored
		! is_same "$copy" "$file" || continue
		target=$(readlink -m -- "$file")
		[ ! -e "$file" ] || is_from_package "$path" || target=$file.pawl-original outcome=changed
		mkdir -p -- "${target%/*}" && cp -p -- "$copy" "$target.pawl" && copy_label "$file" "$target.pawl" &&
			flush "$target.pawl" && mv -f -- "$target.pawl" "$target" && flush "${target%/*}" || exit 74
		echo "pawl-file $outcome $file"
	done || return
	while IFS= read -r path; do
		{ [ -f "${DPKG_ROOT-}$path" ] && is_from_package "$path"; } || continue
		rm -f -- "${DPKG_ROOT-}$path" && echo "pawl-file restored ${DPKG_ROOT-}$path" || return
	done <"$originals/deleted"
	rm -f -- "$originals/digests" && rm -rf -- "$originals"
}

# install_packages DIRECTORY PACKAGE...: verify DIRECTORY against the SHA-256 list on stdin, and install its packages.
install_packages() {
	verify "$1"
	cd -- "$1"
	shift
	case $1 in *.rpm) install=install_rpms ;; *) install=install_debs ;; esac
	# The output is collected, because printing could fail on a lost connection.
	changed=$(
		list_originals "$@" 2>/dev/null || echo "pawl-file unsaved $originals"
		"$install" "$@" 8>&1 >/dev/null & # `||` would disable `set -e` in the function
		status=0
		wait $! || status=$?
		restore_originals || fail 74 "cannot restore the files in $originals/files; check the free disk space"
		exit "$status"
	)
	systemctl daemon-reload
	[ -z "$changed" ] || printf '%s\n' "$changed"
}

# reinstall COMPONENT DIRECTORY: install the recorded packages. If that fails, install their verified binaries instead,
# because the cause of a failed upgrade, such as a broken package database, must not keep the component down.
reinstall() {
	# shellcheck disable=SC2086
	install_packages "$2" $packages <"$stopped/$1/checksums" & # `||` would disable `set -e` in the function
	wait $! && return
	result=$?
	grep -q "  $1\$" "$stopped/$1/checksums" || exit "$result"
	install_binaries "$2" "${DPKG_ROOT-}/usr/bin" "$1" <"$stopped/$1/checksums"
	touch -- "$2/.saved" || true # facts.sh must not trust the version in the package database
	echo "$1 was restored without its packages" >&2
}

# save_manifest COMPONENT MANIFEST: atomically save a copy of a static pod's manifest for its next start. An existing
# copy is reused unless the manifest has changed since.
save_manifest() {
	saved=$stopped/$1/pod.yaml
	# A file that was restored from a backup has an old mtime, but a new ctime.
	[ ! -e "$saved" ] || [ -n "$(find -L "$2" -cnewer "$saved" 2>/dev/null)" ] || return 0
	(umask 077 && mkdir -p -- "${saved%/*}")
	cp --preserve=all -- "$2" "$saved.new"
	flush "$saved.new"
	mv -f -- "$saved.new" "$saved"
}

# require_removed COMPONENT MANIFEST: fail once if another process has recreated a manifest that pawl removed. That ends
# the stop, and the caller's next attempt edits the new file instead of the saved one.
require_removed() {
	[ -e "$stopped/$1/before.yaml" ] && [ -e "$2" ] && ! is_same "$2" "$stopped/$1/pod.yaml" || return 0
	rm -rf -- "${stopped:?}/$1"
	reject_changed "$2"
}

# save_flags COMPONENT FILE: save the first version of a file that changes during a temporary stop, for `recover`.
save_flags() {
	[ -e "$stopped/$1/record" ] && [ -e "$2" ] || return 0
	saved=$stopped/$1/flags$(readlink -f -- "$2")
	[ ! -e "$saved" ] || return 0
	(umask 077 && mkdir -p -- "${saved%/*}" && cp -- "$2" "$stopped/$1/flags.new")
	mv -- "$stopped/$1/flags.new" "$saved"
}

# reload UNIT: reload systemd if the unit's files have changed, so that it starts with the flags that pawl has read.
reload() {
	case $(systemctl show -p NeedDaemonReload -- "$1" 2>/dev/null) in
	*NeedDaemonReload=yes*) systemctl daemon-reload || fail 75 "systemctl daemon-reload failed" ;;
	esac
}

# save_dependents COMPONENT UNIT: record the running units that systemd stops together with UNIT (Requires=, BindsTo= and
# PartOf=), because it does not start them again.
save_dependents() {
	for dependent in $(systemctl show -p RequiredBy -p BoundBy -p ConsistsOf -- "$2" 2>/dev/null | sed -n 's/^\(RequiredBy\|BoundBy\|ConsistsOf\)=//p'); do
		case $(systemctl is-active -- "$dependent") in active | activating) ;; *) continue ;; esac
		! grep -qsxF -- "$boot $dependent" "$epoch_file.dependents.$1" || continue
		printf '%s\n' "$boot $dependent" >>"$epoch_file.dependents.$1"
		save_dependents "$1" "$dependent"
	done
}

# stop_controllers COMPONENT UNIT: record and stop the controllers that have Wants=UNIT. A controller exits without its API
# server, and systemd would start UNIT again when it restarts the controller.
stop_controllers() {
	for controller in $(systemctl show -p WantedBy -- "$2" 2>/dev/null | sed -n 's/^WantedBy=//p'); do
		case $controller in *.service) ;; *) continue ;; esac
		systemctl show -p ExecStart -- "$controller" | grep -Eq '/kube-(controller-manager|scheduler) ' || continue
		case $(systemctl is-active -- "$controller") in active | activating) ;; *) continue ;; esac
		printf '%s\n' "$boot $controller" >>"$epoch_file.dependents.$1"
		save_dependents "$1" "$controller"
		run_systemctl stop "$controller"
	done
}

# start COMPONENT UNIT: start the unit and delete the record that pawl stopped it.
start() {
	[ "$1" != etcd ] || remove_disk_check
	reload "$2"
	systemctl reset-failed -- "$2" 2>/dev/null || true
	run_systemctl start "$2"
	[ ! -e "$epoch_file.dependents.$1" ] || while read -r since dependent; do
		[ "$since" != "$boot" ] || systemctl start --no-block -- "$dependent" </dev/null || true # it may have been removed
	done <"$epoch_file.dependents.$1"
	rm -rf -- "${stopped:?}/$1" "$epoch_file.dependents.$1"
}

# record_data: record the identity of each etcd directory on stdin. It is the inode and birth time, as in facts.sh.
record_data() {
	while IFS= read -r data; do [ ! -d "$data" ] || stat -L -c '%i.%W %n' -- "$data"; done >"$stopped/etcd/data"
}

require_same_data() { # RECORD
	[ ! -e "$1" ] || while read -r identity data; do
		[ "$(stat -L -c %i.%W -- "$data")" = "$identity" ] ||
			fail 74 "$data is missing or on another disk, and starting an etcd member without its Raft log is unsafe. Mount its disk or, if you have replaced the member, delete $1"
	done <"$1"
}

# add_disk_check UNIT: make etcd's unit require the verb `check-disk` after a reboot, because systemd starts an enabled unit
# automatically. The check has the unit's ordering, so it runs after the same mounts. Neither a deleted copy of this script
# nor systemd's start limit may prevent etcd from starting.
add_disk_check() {
	locate_watchdog && [ -s "$stopped/etcd/data" ] || return 0
	requires=$unit_directory/${1%.service}.service.requires
	printf '%s\n' "# $boot" '[Unit]' 'Description=Check that etcd has the data disk with which pawl stopped it' \
		"ConditionPathExists=$disk" "ConditionPathExists=$0" "Before=${1%.service}.service" \
		"$(systemctl show -p After -- "$1" | sed 's/pawl-watchdog[^ ]*//g; s/"//g; s/\\\\/\\/g')" \
		'[Service]' Type=oneshot StartLimitInterval=0 "ExecStart=$own_command check-disk" >"$disk_unit" &&
		cp -- "$stopped/etcd/data" "$disk" && mkdir -p -- "$requires" && flush "$disk" "$disk_unit" &&
		ln -sf -- "$disk_unit" "$requires" && flush "$requires" && return
	remove_disk_check || true
}

remove_disk_check() {
	locate_watchdog && [ -e "$disk_unit" ] || return 0
	for link in "$unit_directory"/*.requires/"${disk_unit##*/}"; do
		rm -f -- "$link"
		rmdir -- "${link%/*}" 2>/dev/null || true
	done
	rm -f -- "$disk_unit" "$disk"
}

# unit_data UNIT: print the data directories that etcd has open or, if it is down, had open at its previous stop.
unit_data() {
	pid=$(systemctl show -p MainPID -- "$1")
	open=$(find "/proc/${pid#*=}/fd" -printf '%l\n' 2>/dev/null | sed -n 's,/snap/db$,,p; s,/[^/]*\.wal$,,p')
	[ -z "$open" ] || printf '%s\n' "$open" >"$epoch_file.data"
	cat -- "$epoch_file.data" 2>/dev/null
}

# record_unit COMPONENT UNIT DIRECTORY VERSION FLAGS_FILE PLACE: record the version, flags and SHA-256 list (stdin) for `recover`.
record_unit() {
	mkdir -p -- "$stopped/$1"
	cat >"$stopped/$1/checksums"
	printf '%s\n' "$epoch" "$boot" "$3" "$4" "$5" "$2" "$6" >"$stopped/$1/record"
	echo >"$stopped/$1/written" # the SHA-256 of each file that pawl writes from now on, or of a missing one
	save_flags "$1" "$5"
	[ "$1" != etcd ] || unit_data "$2" | record_data
	[ "$1" != etcd ] || add_disk_check "$2"
	[ "$1" != kubelet ] || find "$stopped/$1" -exec sync -- {} + # the only unit whose record is used after a reboot
	arm
}

# copy_saved FILE DESTINATION [OPTION]: copy a saved file with cp. On a full disk, create a hard link, which needs no space.
copy_saved() {
	rm -f -- "$2"
	cp ${3:+"$3"} -- "$1" "$2" || { hard_link "$1" "$2" 2>/dev/null && touch -- "$2"; }
}

recover() { # COMPONENT UNIT
	[ -e "$stopped/$1/record" ] || return 0
	[ "$1" != kubelet ] || rm -f -- "$stopped"/*/forward
	{ read -r _; read -r _; read -r directory; read -r version; read -r _; read -r _; read -r place || place=''; } \
		<"$stopped/$1/record"
	if [ -z "$directory" ]; then
		: # the binary was not going to change
	elif [ -n "$place" ]; then
		install_binaries "$directory/$version" "$place" "$1" <"$stopped/$1/checksums"
	else
		packages=$(sed -n 's/^[^ ]*  \(.*\.\(deb\|rpm\)\)$/\1/p' "$stopped/$1/checksums")
		if [ -n "$packages" ]; then
			reinstall "$1" "$directory/$version"
		else
			verify "$directory/$version" <"$stopped/$1/checksums"
			link_current "$directory" "$version"
		fi
	fi
	find "$stopped/$1/flags" -type f -printf '/%P\n' 2>/dev/null | while IFS= read -r flags; do
		! is_same "$stopped/$1/flags$flags" "$flags" || continue
		if [ -e "$stopped/$1/written" ] && ! grep -qxF -- "$(digest "$flags")" "$stopped/$1/written"; then
			(changed_outside "$flags") || true # the start must follow, even on a lost connection
			continue
		fi
		copy_saved "$stopped/$1/flags$flags" "$flags.pawl" # without -p, because systemd detects only a newer mtime
		install_file "$flags" "$flags.pawl"
	done
	start "$1" "$2"
}

start_pod() { # COMPONENT MANIFEST pod|before
	[ "$3" = pod ] || [ -e "$stopped/$1/before.yaml" ] || return 0
	if [ ! -e "$2" ]; then
		[ -e "$stopped/$1/$3.yaml" ] || fail 74 "$2 does not exist, and there is no saved copy"
		new=$(dirname -- "$2")/.$1.pawl # the kubelet ignores dot files
		copy_saved "$stopped/$1/$3.yaml" "$new" --preserve=all
		flush "$new"
		mv -f -- "$new" "$2"
		flush "$(dirname -- "$2")"
		rm -rf -- "${stopped:?}/$1"
	else
		rm -f -- "$stopped/$1/record" "$stopped/$1/before.yaml"
	fi
}

# copy_below DIRECTORY FILE [SOURCE]: copy FILE, or SOURCE in its place, to the same path below DIRECTORY.
copy_below() {
	mkdir -p -- "$1${2%/*}"
	cp -p -- "${3:-$2}" "$1$2"
	copy_label "$2" "$1$2"
	flush "$1$2" "$1${2%/*}"
}

embedded() { sed -n "s,.*client-$1-data[\"']* *: *[\"']*\([A-Za-z0-9+/=]*\).*,\1,p" "$2" | sort -u; } # certificate|key KUBECONFIG

# embedded_only PART KUBECONFIG OTHER: print the values that OTHER does not have. Pipes keep keys out of the process list.
embedded_only() { { embedded "$1" "$2" && embedded "$1" "$3" && embedded "$1" "$3"; } | sort | uniq -u; }

# renew_copy DIRECTORY FILE [KEY]: let kubeadm renew a copy of a certificate or kubeconfig, and add it to $renewed/list.
# kubeadm has no flag for the location of kubeconfigs, so the copies cover the live files in a private mount namespace.
renew_copy() {
	name=$(printf %s "${2#"$1"/}" | sed '/\.conf$/s,.*/,,; s,\.crt$,,; s,/,-,g')
	# After a rollback to 1.28, kubeadm does not know super-admin.conf.
	[ "$name" != super-admin.conf ] || kubeadm certs renew --help 2>&1 | grep -qF "$name" || return 0
	live=$(readlink -f -- "$2") key=${3:+$(readlink -f -- "$3")}
	old=$renewed/previous$live new=$renewed/next$live
	for file in "$live" ${key:+"$key"}; do
		copy_below "$renewed/previous" "$file"
		copy_below "$renewed/next" "$file" "$renewed/previous$file"
	done
	# shellcheck disable=SC2016
	unshare -m sh -ec 'mount --make-rprivate /; next=$1 name=$2 directory=$3; shift 3
		for file; do mount --bind "$next$file" "$file"; done
		exec kubeadm certs renew "$name" --cert-dir="$directory"' \
		sh "$renewed/next" "$name" "$1" "$live" ${key:+"$key"} >"$log" 2>&1 </dev/null ||
		fail 74 "kubeadm did not renew $2. $(end_of_log)"
	! is_same "$old" "$new" || fail 74 "kubeadm did not renew $2. $(end_of_log)"
	if [ -n "$key" ]; then # kubeadm omits the intermediate CAs
		sed '1,/-END CERTIFICATE-/d' "$old" | sed -n '/-BEGIN CERTIFICATE-/,/-END CERTIFICATE-/p' >>"$new"
	else # kubeadm also replaces the trusted CAs with the first one in ca.crt, so take only the credentials
		for part in certificate key; do
			from=$(embedded_only "$part" "$old" "$new") to=$(embedded_only "$part" "$new" "$old")
			[ "$(echo "$from" | wc -w)$(echo "$to" | wc -w)" = 11 ] || fail 74 "$2 must have its client-$part-data on one line, for one user"
			echo "s,$from,$to,"
		done >"$renewed/edits"
		sed -f "$renewed/edits" "$old" >"$new"
	fi
	flush "$new" ${key:+"$renewed/next$key"}
	printf '%s\t%s\n' "$live" "$key" >>"$renewed/list.new"
}

# replace_together FILE...: replace the files with those in $renewed/next, all at the same instant. The files first become
# links through the link `current`, so that a single rename switches a certificate and its key.
replace_together() {
	beside=${1%/*}/.${1##*/}.pawl
	for file; do
		copy_below "$beside/previous" "$file"
		copy_below "$beside/next" "$file" "$renewed/next$file"
	done
	link_current "$beside" previous
	for file; do # a container can have the directory at another path
		ln -sfn -- "$(realpath --relative-to="${file%/*}" -- "$beside")/current$file" "$file.pawl"
		mv -T -f -- "$file.pawl" "$file"
		flush "${file%/*}"
	done
	link_current "$beside" next
	remove_links "$@"
}

# remove_links FILE...: turn the links of `replace_together` into regular files with the same content.
remove_links() {
	for file; do
		rm -f -- "$file.pawl"
		readlink -- "$file" | grep -qF .pawl/current/ || continue
		cp -p -- "$file" "$file.pawl"
		install_file "$file" "$file.pawl"
	done
	rm -rf -- "${1%/*}/.${1##*/}.pawl"
}

install_renewed() { # FILE [KEY]
	remove_links "$@"
	! is_same "$1" "$renewed/next$1" || return 0
	for file; do
		is_same "$file" "$renewed/previous$file" || { changed_outside "$file" && return; }
	done
	replace_together "$@"
}

each_renewed() { # FUNCTION: call it with each certificate and its key, or kubeconfig
	[ ! -e "$renewed/list" ] || while IFS='	' read -r live key; do "$1" "$live" ${key:+"$key"}; done <"$renewed/list"
}

# The watchdog is a temporary systemd service that returns this host to service if pawl dies or loses its connection.
# It runs the verb `watch` while the file $armed exists, and each command from pawl updates that file's mtime.

# locate_watchdog: set $watchdog, $unit_file, $boot_link, $disk_unit and $own_command. Fails if systemd is not running.
locate_watchdog() {
	unit_directory=$(systemctl show -p UnitPath 2>/dev/null | tr '= ' '[\n*]' | grep -m 1 '/etc/systemd/system$') || return
	watchdog=pawl-watchdog-$(printf %s "$epoch_file" | cksum | cut -d' ' -f1).service
	unit_file=$unit_directory/$watchdog boot_link=$unit_directory/multi-user.target.wants/$watchdog
	disk_unit=${unit_file%.service}-disk.service
	own_command="/bin/sh $(printf '%s\n' "$0" "$epoch_file" | sed 's/[\\"]/\\&/g; s/[%$]/&&/g; s/.*/"&"/' | tr '\n' ' ')0 60 -"
}

# arm: start the watchdog, now and after a reboot. A new unit needs no slow `daemon-reload`. A failure is only logged,
# because a full disk must not prevent a rollback.
arm() {
	[ ! -e "$armed" ] || return 0
	locate_watchdog || return 0
	printf '%s\n' '[Unit]' 'Description=Restart the components that pawl stopped if pawl does not return' '[Service]' \
		"ExecStart=$own_command watch" Restart=on-failure RestartSec=5 StartLimitInterval=0 >"$unit_file" &&
		mkdir -p -- "${boot_link%/*}" && ln -sf -- "$unit_file" "$boot_link" &&
		systemctl restart --no-block -- "$watchdog" && touch -- "$armed" &&
		flush "$armed" "$unit_file" "${boot_link%/*}" && return
	rm -f -- "$boot_link" "$unit_file" || true
	echo "cannot start $watchdog" >&2
}

last_renewal() { stat -c %y -- "$armed" 2>/dev/null || true; }

has_stopped_pods() {
	for each in "$stopped"/*/record; do [ ! -e "${each%/*}/before.yaml" ] || return 0; done
	return 1
}

# needs_watchdog: succeed if something is out of service. A reboot starts units and resets HAProxy, but starts no stopped pod.
needs_watchdog() {
	[ -e "$armed" ] || return
	has_stopped_pods || [ -e "$cordon" ] || [ -e "$held" ] || grep -qsxF -- "$boot" "$stopped"/*/record "$backends"/*
}

# recover_unattended COMPONENT: start a stopped component without pawl. The recorded version was the last one to use the
# data, unless a unit has been started since, so such a unit is left unchanged.
recover_unattended() {
	{ read -r _ && read -r since && read -r _ && read -r version && read -r manifest && read -r unit; } \
		<"$stopped/$1/record" || since='' unit=''
	if [ -e "$stopped/$1/before.yaml" ]; then
		[ "$1" != etcd ] || [ -e "$manifest" ] || require_same_data "$stopped/etcd/data"
		if [ -e "$stopped/$1/forward" ]; then start_pod "$1" "$manifest" pod; else start_pod "$1" "$manifest" before; fi
		[ "$1" != etcd ] || sleep 5 # an API server without etcd would make the kubelet hang
	elif [ "$1" = kubelet ] && [ -n "$unit" ] && { has_stopped_pods || [ -e "$stopped/$1/running" ]; }; then
		# A reboot may have started the new kubelet, which must not be newer than the API server.
		pid=$(systemctl show -p MainPID -- "$unit")
		"/proc/${pid#*=}/exe" --version 2>/dev/null | grep -qwF -- "v$version" || systemctl stop -- "$unit"
		recover "$1" "$unit"
	elif [ "$since" = "$boot" ] && ! systemctl is-active -- "$unit" | grep -q '^activ'; then
		case $1 in etcd | kube-apiserver) require_same_data "$stopped/etcd/data" ;; esac # an API server's unit can start etcd's
		recover "$1" "$unit"
	else
		rm -rf -- "${stopped:?}/$1"
	fi
}

# enable_backend RECORD: re-enable an HAProxy server, unless its srv_admin_state is no longer 8 (drained).
enable_backend() {
	{ read -r _ && read -r socket && read -r server; } <"$1" || return 0
	echo "show servers state ${server%/*}" | socat -t 5 - "UNIX-CONNECT:$socket" | cut -d' ' -f4,7 |
		grep -qxF -- "${server#*/} 8" || return 0
	echo "set server $server state ready" | socat -t 5 - "UNIX-CONNECT:$socket"
	rm -f -- "$drained/${1##*/}"
}

kubeconfig_value() { tr -d "\"',\r" <"$kubeconfig" | sed -n "s/^[ -]*$1: *//p" | head -n 1; }

# uncordon: remove the recorded cordon with the kubelet's credentials, if the node still has the annotation of pawl's run.
# Fails if a retry can succeed. Workers often have no kubectl. The credentials stay out of the process list.
uncordon() (
	{ read -r node && read -r owner && read -r kubeconfig; } <"$cordon/record" && cd -- "${kubeconfig%/*}" || exit 0
	umask 077
	status=$({
		for option in cacert:certificate-authority cert:client-certificate key:client-key; do
			file=$cordon/${option%:*}
			kubeconfig_value "${option#*:}-data" | base64 -d >"$file"
			[ -s "$file" ] || file=$(kubeconfig_value "${option#*:}")
			[ -z "$file" ] || printf '%s = "%s"\n' "${option%:*}" "$file"
		done
		kubeconfig_value token | sed 's/.*/header = "Authorization: Bearer &"/'
	} | curl -q -K - -gsS -m 4 -o /dev/null -w '%{http_code}' -X PATCH -H 'Content-Type: application/json-patch+json' \
		-d '[{"op":"test","path":"/metadata/annotations/pawl.dev~1cordoned-by","value":"'"$owner"'"},{"op":"remove","path":"/spec/unschedulable"}]' \
		--url "$(kubeconfig_value server | sed 's,/$,,')/api/v1/nodes/$node")
	echo "the request to uncordon $node returned the HTTP status $status"
	case $status in 000 | 429 | 5??) exit 1 ;; esac
)

case $epoch in '' | *[!0-9]*) fail 64 "the epoch must be a number" ;; esac

case $verb in # these verbs do not wait for the lock
postpone) # restart the watchdog's countdown unless the caller is fenced, and print "armed" if there is a watchdog
	[ -e "$armed" ] || exit 0
	[ "$epoch" -lt "$(cat -- "$epoch_file")" ] || touch -c -- "$armed"
	echo armed
	exit
	;;
package-managers) # see package_managers
	package_managers
	exit
	;;
try-packages) # SCRIPT DIRECTORY: run simulate_install.sh, and print the cause if the installation would fail
	trap 'rm -f -- "$2.log"' EXIT
	run_package_command "$2.log" /dev/null sh -c "$1" sh "$2" || grep . "$2.log" || echo "the dry run failed"
	exit
	;;
check-disk) # see add_disk_check
	require_same_data "$disk"
	remove_disk_check || true
	exit
	;;
watch) # the watchdog's main loop. It counts its own sleeps, so a change of the clock has no effect.
	idle=0 renewal=''
	while sleep 3; do
		previous=$renewal renewal=$(last_renewal) idle=$((idle + 3))
		[ "$renewal" = "$previous" ] || idle=0
		[ "$idle" -ge "$recover_after" ] || ! needs_watchdog || continue
		if sh "$0" "$epoch_file" "$(cat -- "$epoch_file" || echo 0)" "$seconds" '' expire "$renewal" "$idle"; then
			[ -e "$armed" ] || exit 0
		else
			sleep 15
		fi
	done
	exit 74
	;;
esac

mkdir -p -- "$(dirname -- "$epoch_file")"
umask 077 # any user who can read the lock file could hold it and block restarts
exec 9>>"$(dirname -- "$epoch_file")/lock"
umask 022
flock -w "$seconds" 9 || fail 75 "another pawl process holds the lock on this host"

seen=0
[ ! -e "$epoch_file" ] || seen=$(cat -- "$epoch_file") || fail 74 "$epoch_file cannot be read"
case $seen in '' | *[!0-9]* | ???????????*) fail 74 "$epoch_file does not contain a valid epoch" ;; esac
[ "$epoch" -ge "$seen" ] || { echo "$seen"; fail 77 "epoch $epoch is behind $seen"; }
if [ "$epoch" -gt "$seen" ]; then
	echo "$epoch" >"$epoch_file.new" || fail 74 "$epoch_file cannot be written; check the free disk space"
	flush "$epoch_file.new"
	mv -f -- "$epoch_file.new" "$epoch_file"
	flush "$(dirname -- "$epoch_file")"
fi
if [ -n "$window" ]; then
	read -r up _ </proc/uptime
	up=${up%.*}${up#*.}
	{ [ "$up" -ge "${window%-*}" ] && [ "$up" -le "${window#*-}" ]; } ||
		fail 76 "the safety check expired: it was $((up - ${window%-*}))0 ms old when the command arrived"
fi
[ "$verb" = expire ] || [ ! -e "$armed" ] || touch -c -- "$armed" || true
# The caller may still assume that the components are stopped. One rejection makes it repeat its step and safety checks.
[ ! -e "$recovered" ] || case $verb in
claim) rm -f -- "$recovered" ;;
stop | stop-pod | start | start-pod | switch | replace | package | save-manifest | write | script | reboot)
	rm -f -- "$recovered"
	fail 75 "the host restarted its stopped components while pawl was disconnected"
	;;
esac

# Finish the work of an installation that was killed, before anything can start with the package's files.
[ ! -e "$originals" ] || (restore_originals) >/dev/null 2>&1 </dev/null || true

case $verb in cordon | stop | stop-pod | package | hook | reboot) rm -rf -- "$cordon" ;; esac # a drain has ended

case $verb in
cordon) # NODE OWNER KUBELET_UNIT: let the watchdog uncordon the node during its drain. An empty OWNER ends that.
	[ -n "$2" ] || exit 0
	pid=$(systemctl show -p MainPID -- "$3")
	kubeconfig=$(tr '\0=' '[\n*]' <"/proc/${pid#*=}/cmdline" | sed -n '/^--kubeconfig$/{n;p;}' | tail -n 1)
	{ [ -f "$kubeconfig" ] && command -v curl >/dev/null; } || fail 78 "curl or the kubelet's kubeconfig was not found"
	mkdir -m 0700 -- "$cordon"
	printf '%s\n' "$1" "$2" "$kubeconfig" >"$cordon/record"
	arm
	;;
expire) # RENEWAL IDLE_SECONDS: revert what is overdue, unless pawl has returned. Remove the watchdog if nothing is left.
	status=0
	if needs_watchdog && [ "$1" = "$(last_renewal)" ] && [ "$2" -ge "$recover_after" ]; then
		for component in containerd kubelet etcd kube-apiserver kube-controller-manager kube-scheduler kube-proxy; do
			[ -e "$stopped/$component/record" ] || continue
			echo "pawl has sent no command for $2 s; recovering $component"
			hard_link "$armed" "$recovered" # this also works on a full disk
			recover_unattended "$component" & # `||` would disable `set -e` in the function
			wait $! || status=74
		done
		(restore_holds) || status=74
		# With the pauses between attempts, this limit ends the retries after about an hour.
		if [ ! -e "$cordon" ] || uncordon || [ "$2" -ge 600 ]; then rm -rf -- "$cordon"; else status=74; fi
		for backend in "$backends"/*; do
			if [ -e "$backend" ] && [ "$2" -ge "$enable_after" ]; then
				enable_backend "$backend"
				rm -f -- "$backend"
			fi
		done
	fi
	[ "$status" = 0 ] || exit "$status"
	if ! needs_watchdog; then
		locate_watchdog || fail 75 "systemd is not responding"
		grep -qsxF -- "$boot" "$stopped/kubelet/record" || rm -rf -- "$stopped/kubelet"
		! grep -qsxF -- "# $boot" "$disk_unit" || remove_disk_check
		rm -rf -- "$armed" "$boot_link" "$unit_file" "$backends" "$cordon"
	fi
	;;
claim) # prints the temporary changes that pawl processes have not reverted, one per line:
	# "stopped COMPONENT EPOCH VERSION" or "drained SERVER EPOCH"
	for record in "$stopped"/*/record; do
		[ -e "$record" ] || continue
		component=${record%/record}
		component=${component##*/}
		{ read -r by && read -r since && read -r _ && read -r version && read -r flags && read -r unit; } \
			<"$record" || since=''
		if [ -e "$stopped/$component/pod.yaml" ]; then # a reboot does not start a pod whose manifest was removed
			restored=$([ ! -e "$flags" ] || echo yes)
		else
			restored=$([ "$since" = "$boot" ] && [ "$(systemctl is-active -- "$unit")" != active ] || echo yes)
		fi
		if [ -n "$restored" ]; then
			rm -rf -- "${stopped:?}/$component"
		else
			echo "stopped $component $by $version"
		fi
	done
	for record in "$drained"/*; do
		[ -e "$record" ] || continue
		{ read -r by && read -r since; read -r service || service=''; } <"$record" || since=''
		case $service in /*) [ -e "$service" ] || since=$boot ;; esac # a reboot does not start a pod whose manifest was removed
		if [ "$since" = "$boot" ] || [ "$since" = always ]; then echo "drained ${record##*/} $by"; else rm -f -- "$record"; fi
	done
	;;
plan) # DIGEST running|ended: record the status of a verified plan, so that another machine can resume or roll it back
	mkdir -p -- "$epoch_file.plans"
	echo "$2" >"$epoch_file.plans/$1.new"
	install_file "$epoch_file.plans/$1" "$epoch_file.plans/$1.new"
	;;
note) # NAME TEXT: store one line of the cluster's history, which facts.sh prints
	printf '%s\n' "$2" >"$epoch_file.$1.new" || fail 74 "$epoch_file.$1 cannot be written; check the free disk space"
	install_file "$epoch_file.$1" "$epoch_file.$1.new"
	;;
commit) # UPLOADED FINAL: verify an upload against the SHA-256 list on stdin, sync it, and rename it to FINAL
	uploaded=$1 final=$2
	checksums=$(cat)
	if [ -d "$uploaded" ]; then
		downloaded=$(find "$uploaded" -maxdepth 1 -type f -name .downloaded -user "$(id -u)" -exec cat {} \; -delete)
		find "$uploaded" "$uploaded"/* -prune ! -perm 0755 -exec chmod 0755 -- {} +
		printf '%s\n' "$checksums" | verify "$uploaded"
		flush "$uploaded"/*
		if [ -d "$final" ]; then
			# The version already exists (a repair), so replace its files one by one.
			for file in "$uploaded"/*; do copy_label "$final/${file##*/}" "$file"; done
			find "$uploaded" -mindepth 1 -exec mv -f -t "$final" -- {} +
			rm -rf -- "$uploaded"
			printf '%s\n' "$checksums" | verify "$final"
		else
			mv -- "$uploaded" "$final"
		fi
		flush "$(dirname -- "$final")"
	else # already staged
		printf '%s\n' "$checksums" | verify "$final"
	fi
	;;
switch) # DIRECTORY VERSION: verify against the SHA-256 list on stdin, and point DIRECTORY/current to VERSION
	reject_link "$1/$2"
	for file in "$1/$2"/*; do copy_label "$1/current/${file##*/}" "$file"; done # first, because it changes the ctime
	verify "$1/$2"
	link_current "$1" "$2"
	;;
write) # FILE OLD NEW [COMPONENT UNIT]: replace FILE with stdin if FILE has the SHA-256 OLD and stdin has the SHA-256 NEW.
	# The optional arguments name the unit whose flags are in FILE.
	component=${4-} unit=${5-}
	[ ! -L "$1" ] || set -- "$(readlink -f -- "$1")" "$2" "$3" # update the target of a link, and keep the link
	mkdir -p -- "$(dirname -- "$1")"
	rm -f -- "$1.pawl"
	(umask 077 && cat >"$1.pawl")
	# A lost connection looks like the normal end of stdin, so verify the content.
	if [ "$(digest "$1.pawl")" != "$3" ]; then
		rm -f -- "$1.pawl"
		fail 75 "the upload of $1 was incomplete"
	fi
	now=absent
	[ ! -e "$1" ] || now=$(digest "$1")
	[ "$now" = "$2" ] || [ "$now" = "$3" ] || { rm -f -- "$1.pawl" && reject_changed "$1"; }
	[ -z "$unit" ] || save_flags "$component" "$1"
	for list in "$stopped"/*/written; do [ ! -e "$list" ] || echo "$3" >>"$list" || rm -f -- "$list"; done
	install_file "$1" "$1.pawl"
	[ -z "$unit" ] || reload "$unit"
	;;
replace) # DIRECTORY VERSION PLACE NOW: like `switch`, for a unit that starts a regular file in PLACE. The installed
	# binaries, of version NOW ("" for none), are backed up to DIRECTORY/NOW before they are replaced.
	wanted=$(cat)
	if [ "$2" != "$4" ]; then
		printf '%s\n' "$wanted" | verify "$1/$2"
		if [ -n "$4" ]; then
			mkdir -p -- "$1/$4"
			for file in "$1/$2"/*; do
				[ ! -e "$3/${file##*/}" ] || install_binary "$3/${file##*/}" "$1/$4/${file##*/}"
			done
			(cd -- "$1/$4" && sha256sum -- *) | verify "$1/$4"
		fi
	fi
	printf '%s\n' "$wanted" | install_binaries "$1/$2" "$3" "${1##*/}"
	;;
stop) # COMPONENT UNIT [DIRECTORY VERSION FLAGS_FILE PLACE]: request a stop. The caller waits for it, so that the lock
	# is not held meanwhile. The optional arguments mark a temporary stop: the version, flags and SHA-256 list (stdin)
	# are recorded first, so that the next pawl process can restart the unit if this one dies (`claim`, `recover`).
	# PLACE is the directory of the regular file that the unit starts, or "" if there is none.
	rm -rf -- "${stopped:?}/$1"
	[ $# -le 2 ] || record_unit "$@"
	save_dependents "$1" "$2"
	[ "$1" != kube-apiserver ] || stop_controllers "$1" "$2"
	# An API server with Requires=etcd.service has not been drained, and keeps running with the other members.
	if [ "$1" = etcd ]; then run_systemctl stop "$2" --job-mode=ignore-requirements; else run_systemctl stop "$2"; fi
	;;
record) # like a temporary `stop`, but the unit keeps running while its next version is installed
	rm -rf -- "${stopped:?}/$1"
	record_unit "$@"
	touch -- "$stopped/$1/running"
	;;
start) # COMPONENT UNIT
	if [ "$1" = kubelet ]; then # the previous manifests may be too old for this kubelet, so the watchdog must use the desired ones
		for pod in "$stopped"/*/before.yaml; do [ ! -e "$pod" ] || hard_link "$pod" "${pod%/*}/forward"; done
	fi
	start "$1" "$2"
	;;
recover) # COMPONENT UNIT: start a stopped unit with its previous version and flags, unless it was already started
	recover "$@"
	;;
save-manifest) # COMPONENT MANIFEST: save a copy of the manifest for editing, without affecting the running pod
	require_removed "$1" "$2"
	save_manifest "$1" "$2"
	;;
stop-pod) # COMPONENT MANIFEST VERSION: remove a static pod's manifest, so that the kubelet stops the pod. The caller
	# waits for that. Two copies are kept for `start-pod`: the desired manifest, and the previous one for recovery.
	require_removed "$1" "$2"
	if [ -e "$2" ]; then
		expected=$(digest "$2")
		save_manifest "$1" "$2"
		cp --preserve=all -- "$stopped/$1/pod.yaml" "$stopped/$1/before.yaml"
		[ -z "$3" ] || printf '%s\n' "$epoch" "$boot" '' "$3" "$2" '' >"$stopped/$1/record"
		rm -f -- "$stopped/$1/forward"
		[ "$1" != etcd ] || tr -d "\"'\r" <"$2" | grep -o 'path: *[^,}#]*' | while IFS=': ' read -r _ volume; do
			for data in "$volume/member" "$volume"/*/member "$volume/snap/db" "$volume"/*.wal; do
				[ ! -e "$data" ] || printf '%s\n' "$data"
			done
		done | sed 's,/snap/db$,,; s,/[^/]*\.wal$,,' | record_data
		flush "$stopped/$1"/*
		[ -z "$3" ] || arm
		[ "$(digest "$2")" = "$expected" ] || require_removed "$1" "$2"
		rm -f -- "$2"
		flush "$(dirname -- "$2")"
	fi
	;;
start-pod) # COMPONENT MANIFEST pod|before: restore the desired (pod) or previous (before) manifest to start the pod.
	# An existing manifest is left unchanged, and `before` does nothing if the manifest was already restored.
	[ "$3" = before ] || require_removed "$1" "$2"
	start_pod "$@"
	;;
address) # leave|join NAME SERVICE: make this host release a virtual IP address, or rejoin its failover group.
	# SERVICE is the unit or static pod manifest that manages the address. As with a drain, the change is
	# recorded before it is made.
	aside=$epoch_file.aside/${3##*/}
	if [ "$1" = leave ]; then
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" "$boot" "$3" >"$drained/$2"
		case $3 in
		/*)
			if [ -e "$3" ]; then
				(umask 077 && mkdir -p -- "${aside%/*}")
				cp --preserve=all -- "$3" "$aside"
				flush "$aside"
				rm -f -- "$3"
			fi
			;;
		*) run_systemctl stop "$3" ;;
		esac
	else
		case $3 in
		/*)
			if [ ! -e "$3" ]; then
				[ -e "$aside" ] || fail 74 "$3 does not exist, and there is no saved copy"
				new=${3%/*}/.${3##*/}.pawl # the kubelet ignores dot files
				cp --preserve=all -- "$aside" "$new"
				flush "$new"
				mv -f -- "$new" "$3"
			fi
			;;
		*) run_systemctl start "$3" ;;
		esac
		rm -f -- "$drained/$2"
	fi
	;;
package) # DIRECTORY PACKAGE...: verify against the SHA-256 list on stdin, and install the packages
	install_packages "$@"
	;;
renew) # DIRECTORY FILE...: prepare renewed copies of these certificates and kubeconfigs with the installed kubeadm
	command -v kubeadm >/dev/null || fail 78 "kubeadm is not installed on the host"
	each_renewed remove_links
	directory=$1 log=$epoch_file.kubeadm.log
	shift
	umask 077
	rm -rf -- "$renewed"
	mkdir -p -- "$renewed"
	ln -s -- "$(mktemp -d "${renewed%/*}/$(date -u +%Y-%m-%dT%H%M%SZ).XXXX")" "$renewed/previous"
	: >"$renewed/list.new"
	for each; do
		case $each in *.crt) renew_copy "$directory" "$each" "${each%.crt}.key" ;; *) renew_copy "$directory" "$each" ;; esac
	done
	install_file "$renewed/list" "$renewed/list.new"
	;;
install-renewed) # install what `renew` has prepared, except for the files that have changed since. The previous ones remain.
	changed=$(each_renewed install_renewed) # printing could fail on a lost connection
	rm -f -- "$renewed/list"
	rm -rf -- "$renewed"
	[ -z "$changed" ] || printf '%s\n' "$changed"
	;;
script) # SCRIPT ARG...: run one of pawl's own scripts under the lock
	script=$1
	shift
	sh -c "$script" sh "$@" 9>&- </dev/null || exit 74
	;;
hook) # SECONDS [NAME=VALUE...] COMMAND...: run a hook, and print its exit status and the end of its output.
	# A hook can run for a long time, so it holds its own lock instead of the guard's: another pawl process can take over,
	# but cannot start a second hook. The output goes to a file first, so that the hook survives a lost connection.
	limit=$1 log=$epoch_file.hook.log status=0
	shift
	umask 077
	exec 8>>"$epoch_file.hook.lock"
	flock -n 8 || fail 75 "an earlier hook is still running"
	exec 9>&-
	(umask 022 && exec timeout -k 5 "$limit" env -- "$@" 8>&-) >"$log" 2>&1 </dev/null || status=$?
	echo "$status"
	tail -c 65536 -- "$log"
	;;
reboot) # BOOT_ID: request a reboot, unless the host has rebooted since it had this boot ID or is shutting down
	if [ "$1" = "$boot" ] && [ "$(systemctl is-system-running 2>/dev/null)" != stopping ]; then
		output=$(systemctl reboot --no-block 2>&1) || fail 74 "systemctl reboot failed: $output"
	fi
	;;
remove) # DIRECTORY: delete a temporary directory that pawl created
	case $1 in */pawl-* | */.pawl-*) rm -rf -- "$1" ;; *) fail 64 "$1 is not a temporary directory of pawl" ;; esac
	;;
cleanup) # PREFIX: delete the temporary directories of earlier pawl processes that died or lost their connection
	for left in "$1"*; do
		case $left in *-"$epoch") ;; */pawl-* | */.pawl-*) rm -rf -- "$left" ;; esac
	done
	;;
socket) # SOCKET [STATE SERVER [BACKEND]]: send one command from stdin to a Unix socket, and print the response.
	# As with a stop, the drain of a load balancer backend is recorded before it is made. With BACKEND, the watchdog reverts it.
	command -v socat >/dev/null || fail 78 "socat is not installed on the host"
	if [ "${2-}" = drain ]; then
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" "$boot" >"$drained/$3"
	fi
	if [ $# -gt 3 ]; then
		mkdir -p -- "$backends"
		printf '%s\n' "$boot" "$1" "$4/$3" >"$backends/$3"
		arm
	fi
	socat -t 5 - "UNIX-CONNECT:$1" 2>/dev/null || fail 69 "nothing is listening"
	[ "${2-}" != ready ] || rm -f -- "$drained/$3" "$backends/$3"
	;;
balancer) # drain|returning|ready SERVER: record that this host is drained in a load balancer that keeps no such
	# record itself, such as a cloud load balancer. The record remains valid after a reboot.
	case $1 in
	drain)
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" always >"$drained/$2"
		;;
	ready) rm -f -- "$drained/$2" ;;
	esac
	;;
*) fail 64 "unknown verb $verb" ;;
esac

# Restores an etcd snapshot on one member. Every verb is safe to repeat, and none deletes etcd's data.
#
# usage: sh -s -- reserve STAMP MEMBER_DIR WAL_DIR SNAPSHOT_BYTES
#        sh -s -- restore STAMP MEMBER_DIR WAL_DIR TOOL_DIR SHA256 FLAG...
#        sh -s -- activate|clean STAMP MEMBER_DIR WAL_DIR
#
# reserve   Deletes the temporary files of earlier attempts, and checks the free disk space.
# restore   Restores the uploaded snapshot next to the member's data, while etcd may still run.
#           Prints the status of the snapshot as JSON.
# activate  Moves the current data aside and the restored data into its place. etcd must be stopped.
#           Prints the directories with previous data, oldest first.
# clean     Deletes the temporary files of this restore.
#
# STAMP identifies the restore. WAL_DIR is "" if the write-ahead log is in MEMBER_DIR.
set -eu
umask 077
verb=$1 stamp=$2 member=$3 wal=$4
shift 4
data=${member%/*}
snapshot=$data/pawl-$stamp.db
# Renames only work within one file system, so all directories are siblings of the real ones.
[ ! -L "$member" ] || member=$(readlink -f -- "$member")
[ ! -L "$wal" ] || wal=$(readlink -f -- "$wal")
staged=${member%/*}/pawl-restored-$stamp kept=${member%/*}/before-$stamp
staged_wal=$wal.restored-$stamp kept_wal=$wal.before-$stamp

fail() { echo "$*" >&2; exit 1; }

snapshot_tool() {
	if [ -x "$tools/etcdutl" ]; then
		"$tools/etcdutl" snapshot "$@" </dev/null
	else # etcd 3.4 and many images of 3.5 have no etcdutl
		ETCDCTL_API=3 "$tools/etcdctl" snapshot "$@" </dev/null
	fi
}

copy_attributes() { # CURRENT RESTORED
	reference=$1
	[ -e "$reference" ] || reference=${1%/*}
	chown -R --reference="$reference" -- "$2"
	chcon -R --reference="$reference" -- "$2" 2>/dev/null || true # fails without an SELinux label
}

remove_staged() { # STAMP_PATTERN
	# shellcheck disable=SC2086
	rm -rf -- "$data"/pawl-$1.db "${member%/*}"/pawl-restored-$1
	# shellcheck disable=SC2086
	[ -z "$wal" ] || rm -rf -- "$wal".restored-$1
}

require_space() { # DIRECTORY MIB
	mkdir -p -- "$1"
	free=$(($(stat -f -c '%a * %S' -- "$1") / 1048576))
	[ "$free" -ge "$2" ] ||
		fail "$1 has $free MiB free, but the restore needs $2 MiB. Free disk space or enlarge the volume."
}

reserve() {
	size=$(($1 / 1048576 + 1))
	segments=128 # etcd preallocates WAL segments of 64 MB: one for the restored data, one for the running member
	rm -f -- "$snapshot"
	if [ ! -e "$kept" ]; then
		remove_staged '????????T??????Z'
		require_space "${member%/*}" $((2 * size + segments))
		[ -z "$wal" ] || require_space "${wal%/*}/" "$segments"
	fi
	require_space "$data" "$size"
}

restore() {
	tools=$1
	[ "$(sha256sum <"$snapshot" | cut -d' ' -f1)" = "$2" ] || fail "$snapshot has the wrong checksum"
	shift 2
	for directory in "$member" "$wal"; do
		! mountpoint -q -- "$directory" 2>/dev/null || fail "$directory is a mount point and cannot be moved aside"
	done
	if [ ! -e "$kept" ]; then # otherwise this restore is already being activated
		rm -rf -- "$staged"
		[ -z "$wal" ] || { rm -rf -- "$staged_wal" && set -- "$@" "--wal-dir=$staged_wal"; }
		snapshot_tool restore "$snapshot" "--data-dir=$staged" "$@" >&2
		copy_attributes "$member" "$staged"
		[ -z "$wal" ] || copy_attributes "$wal" "$staged_wal"
		sync
	fi
	snapshot_tool status "$snapshot" --write-out=json
	rm -f -- "$snapshot"
}

replace_directory() { # CURRENT RESTORED KEPT
	[ -e "$2" ] || [ -e "$3" ] || fail "$2 does not exist"
	[ -e "$2" ] || return 0
	if [ ! -e "$1" ]; then # the member has lost its data, or an earlier attempt has moved it
		mkdir -p -- "$3"
	elif [ ! -e "$3" ]; then
		mv -T -- "$1" "$3"
	else # etcd started after an interrupted attempt and created new data
		mv -T -- "$1" "$3.$$"
	fi
	mv -T -- "$2" "$1"
}

activate() {
	replace_directory "$member" "$staged/member" "$kept"
	[ -z "$wal" ] || replace_directory "$wal" "$staged_wal" "$kept_wal"
	rm -rf -- "$staged"
	sync
	ls -d -- "${member%/*}"/before-????????T??????Z*
}

# A command of a killed pawl process may still be running.
mkdir -p -- "$data"
exec 9<"$data"
flock 9

case $verb in
reserve) reserve "$@" ;;
clean) if [ -e "$kept" ]; then rm -f -- "$snapshot"; else remove_staged "$stamp"; fi ;;
restore) restore "$@" ;;
activate) activate ;;
*) fail "unknown verb $verb" ;;
esac

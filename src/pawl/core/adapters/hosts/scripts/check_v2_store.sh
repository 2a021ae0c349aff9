# Prints the result of `etcdutl check v2store` from each etcdutl that has one of the checksums. Only 3.5 has that command.
# usage: sh -c SCRIPT sh DIRECTORY CHECKSUMS SNAP_DIR WAL_DIR (after digest.sh)
set -eu
# etcdutl deletes temporary files and renames incomplete snapshots, so it gets links instead of the live directory.
view=$(mktemp -d /var/tmp/pawl-v2-XXXXXXXX)
trap 'rm -rf -- "$view"' EXIT
mkdir -p "$view/member/snap"
ln -s -- "$4" "$view/member/wal"
for file in "$3"/*.snap; do
	[ ! -e "$file" ] || ln -s -- "$file" "$view/member/snap/"
done
for tool in "$1"/3.5.*/etcdutl; do
	[ -x "$tool" ] || continue
	case " $2 " in *" $(digest <"$tool") "*) "$tool" check v2store --data-dir "$view" 2>&1 </dev/null | tail -n 1 ;; esac
done

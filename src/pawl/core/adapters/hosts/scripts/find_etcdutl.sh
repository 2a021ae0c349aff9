# Prints the path of the first etcdutl or etcdctl that has one of the checksums.
# usage: sh -c SCRIPT sh DIRECTORY CHECKSUMS (after digest.sh)
for file in "$1"/current/etcdutl "$1"/*/etcdutl "$1"/current/etcdctl "$1"/*/etcdctl; do
	[ -x "$file" ] || continue
	case " $2 " in *" $(digest <"$file") "*) echo "$file"; exit ;; esac
done

# usage: sh -c SCRIPT sh DIRECTORY NAME... (after write.sh)
# shellcheck disable=SC2164
cd -- "$1"
shift
for name; do
	dpkg-deb --fsys-tarfile "$name.deb" | tar -xO "./usr/bin/$name" | write "$name"
	[ -s "$name" ] || rm -f -- "$name"
done 2>/dev/null
ls

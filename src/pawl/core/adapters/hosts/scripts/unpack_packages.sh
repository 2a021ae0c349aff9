# Extracts binaries from the packages in a directory, and lists the directory. A binary is skipped if that fails.
# usage: sh -c SCRIPT sh DIRECTORY NAME... (after write.sh)
cd -- "$1" || exit
shift
for name; do
	for package in "$name".*; do # such as kubelet.rpm or containerd.io.deb
		case $package in
		*.deb) dpkg-deb --fsys-tarfile "$package" | tar -b 128 -xO "./usr/bin/$name" ;;
		*.rpm)
			if command -v cpio >/dev/null; then
				rpm2cpio "$package" | cpio -i --to-stdout "./usr/bin/$name"
			else
				rpm2archive - <"$package" | tar -xzO "./usr/bin/$name"
			fi
			;;
		esac
	done | write "$name"
	[ -s "$name" ] || rm -f -- "$name"
done 2>/dev/null
ls

# Lets rpm verify the signature of the package on stdin. Prints "trusted", or rpm's objection.
# usage: sh -c SCRIPT
set -e
export LC_ALL=C
command -v rpm >/dev/null || { echo "the host has no rpm"; exit 0; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat >package

is_signed() { # rpm also succeeds for an unsigned package with correct digests
	rpm "$@" --checksig package >log 2>&1 && grep -qE 'signatures|pgp|gpg' log
}

if ! is_signed; then
	# dnf imports a repository's gpgkey when a package needs it. Do that in a temporary database.
	# A key from plain HTTP would prove nothing.
	cat /etc/yum.repos.d/*.repo /etc/zypp/repos.d/*.repo 2>/dev/null |
		awk '/^[^ \t]/ { in_key = /^gpgkey[ \t]*=/ } in_key' | grep -oE '(file|https)://[^[:space:],]+' | sort -u |
		while read -r url; do
			timeout 5 rpm --dbpath "$work/keys" --import "$url" </dev/null >/dev/null 2>&1 || true
		done
	if ! is_signed --dbpath "$work/keys"; then
		rpm --checksig -v package 2>&1 | grep -i -m 1 'signature' || echo "a package is not signed"
		exit 0
	fi
fi
echo trusted

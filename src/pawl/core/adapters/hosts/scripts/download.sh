# Downloads a file, and keeps it only if its checksum matches. The URL is on stdin, to keep it out of process lists.
# usage: sh -c SCRIPT sh FILE SHA256 BYTES SECONDS MEMBER <URL (after write.sh and digest.sh)
# MEMBER: the file's path in a .tar.gz archive, or "" if the URL is the file itself.
set -eu
file=$1 sum=$2 bytes=$3 seconds=$4 member=$5
read -r url
(umask 022 && mkdir -p -- "${file%/*}")
umask 077
# sudo removes the proxy variables, so default to the package manager's proxy.
proxy=$({
	apt-config dump --format '%f %v%n' | sed -n 's/^Acquire::https\{0,1\}::Proxy //Ip'
	sed -n 's/^proxy *= *//p' /etc/dnf/dnf.conf /etc/yum.conf
} 2>/dev/null | grep :// | tail -n 1)
[ -z "$proxy" ] || export http_proxy="${http_proxy:-$proxy}" https_proxy="${https_proxy:-$proxy}"
fetch() {
	if command -v curl >/dev/null; then
		printf 'url = "%s"\n' "$url" | curl -gfsSL --proto '=http,https' --connect-timeout 10 \
			--speed-limit 50000 --speed-time 20 --max-time "$seconds" -K -
	else
		printf '%s\n' "$url" | timeout "$seconds" wget -q -t 1 -T 10 -O - -i -
	fi
}
if [ -n "$member" ]; then fetch | tar -xzOf - -- "$member"; else fetch; fi | write "$file" "$bytes"
chmod 0755 -- "$file" # now, because it changes the ctime
stamp=$(stat -c '%i %s %z' -- "$file")
if [ "$(digest <"$file")" = "$sum" ]; then
	echo "$sum $stamp" >>"${file%/*}/.downloaded" # so that guard.sh does not hash the file again
	exit 0
fi
[ ! -s "$file" ] || echo "the download does not match the plan's checksum" >&2
rm -f -- "$file"
exit 1

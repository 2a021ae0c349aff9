# usage: PORT. Reject new connections from other hosts until the starting API server has loaded its RBAC rules, so that
# a proxy without a readiness check tries another server. Until then, it returns 403 even for /readyz. It becomes ready
# and joins the `kubernetes` Service later. The rule expires in the kernel after a minute, even if this script is killed.
# If the rule cannot be added, print the reason and succeed, because the API server must start in any case.
PATH=$PATH:/usr/sbin:/sbin # without secure_path, sudo keeps the PATH of the SSH user
url=https://127.0.0.1:$1/readyz end=$(($(date +%s) + 60))
set -- INPUT ! -i lo -p tcp --dport "$1" --syn -m time --datestop "$(date -u -d "@$end" +%FT%T)" \
	-m comment --comment pawl -j REJECT --reject-with tcp-reset
command -v curl >/dev/null || { echo "curl is not installed" && exit 0; }
error=$(iptables -w 2 -I "$@" 2>&1) || { echo "iptables failed: $error" && exit 0; }
trap '' HUP TERM
{
	while [ "$(date +%s)" -lt "$end" ]; do
		case $(curl -q -ks --noproxy '*' -m 2 -o /dev/null -w '%{http_code}' "$url") in
		000 | 403) sleep 0.1 ;;
		*) break ;;
		esac
	done
	iptables -w -D "$@"
} >/dev/null 2>&1 &

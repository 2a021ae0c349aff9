# usage: PORT. Reject new connections from other hosts until the starting API server has loaded its RBAC rules, so that
# a proxy without a readiness check tries another server. Until then, it returns 403 even for /readyz. It becomes ready
# and joins the `kubernetes` Service later. The rule expires in the kernel after a minute, even if this script is killed.
url=https://127.0.0.1:$1/readyz end=$(($(date +%s) + 60))
set -- INPUT ! -i lo -p tcp --dport "$1" --syn -m time --datestop "$(date -u -d "@$end" +%FT%T)" \
	-m comment --comment pawl -j REJECT --reject-with tcp-reset
{ command -v curl >/dev/null && iptables -w 2 -I "$@"; } || exit 0 # the API server must start in any case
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

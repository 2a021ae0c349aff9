# Prints "part" if keepalived or kube-vip is active, "holds" if this host has the address, and "session" for each connection.
# usage: sh -c SCRIPT sh ADDRESS PORT UNIT|MANIFEST
case $3 in
/*) [ ! -e "$3" ] || echo part ;;
*) ! systemctl is-active --quiet -- "$3" || echo part ;;
esac
[ -z "$(ip -o address show to "$1")" ] || echo holds
case $1 in *:*) set -- "[$1]" "$2" ;; esac # without brackets, `ss` reads the last group as a port
ss -Htn state established src "$1" sport = ":$2" | sed 's/^.*$/session/'

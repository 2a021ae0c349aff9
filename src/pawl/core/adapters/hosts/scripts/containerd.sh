# Operations on the containerd that containerd.service starts. Only `stop-containers` changes the host.
# usage: sh -c SCRIPT sh path | version | writable | dump [BINARY [SUBCOMMAND]] | cri | stop-containers GRACE_SECONDS
set -fu
LC_ALL=C
export LC_ALL
shown=$(systemctl show -p ExecStart -- containerd.service) # "ExecStart={ path=FILE ; argv[]=FILE ARG... ; ..."
binary=${shown#*path=} words=${shown#*argv\[\]=}
binary=$(readlink -f -- "${binary%% ;*}")
if [ "${binary##*/}" != containerd ]; then
	echo "containerd.service does not start a binary named containerd" >&2
	exit 1
fi
config=/etc/containerd/config.toml last=''
for word in ${words%% ;*}; do
	case $last in -c | --config) config=$word ;; esac
	case $word in -c=* | --config=*) config=${word#*=} ;; esac
	last=$word
done
PATH=${binary%/*}:$PATH

dump() { timeout 60 "${1:-$binary}" --config "$config" config "${2:-dump}" </dev/null; }
connect() {
	address=$(dump 2>/dev/null | sed -n '/^\[grpc\]/,/^$/s/^ *address = .\(\/.*\).$/\1/p')
	export CONTAINERD_ADDRESS="${address:-/run/containerd/containerd.sock}" CONTAINERD_NAMESPACE=k8s.io
}
running() { ctr tasks ls | awk 'NR > 1 && $3 != "STOPPED" { print $1 }'; }
# running_containers: like `running`, without the pods' sandboxes.
running_containers() { running | grep -Fx -e "$containers"; }

case $1 in
path) echo "$binary" ;;
version) "$binary" --version ;;
writable) [ -w "${binary%/*}" ] || echo "${binary%/*}" ;; # prints the directory if it is read-only
dump) dump "${2-}" "${3-}" ;;
cri) # containerd keeps running if its CRI plugin fails to load, and only logs a warning
	connect
	deadline=$(($(date +%s) + 60))
	until plugins=$(ctr --connect-timeout 1s plugins ls 2>/dev/null); do
		case $(systemctl show -p NRestarts -- containerd.service) in NRestarts=[2-9]*) break ;; esac
		[ "$(date +%s)" -lt "$deadline" ] || break
		sleep 0.2
	done
	printf '%s\n' "$plugins" | awk '$1 == "io.containerd.grpc.v1" && $2 == "cri" { print $NF }'
	;;
stop-containers)
	connect
	ctr --connect-timeout 5s version >/dev/null 2>&1 || exit 0 # a containerd that failed to start must remain replaceable
	containers=$(ctr containers ls -q 'labels."io.cri-containerd.kind"==container')
	for id in $(running_containers); do ctr tasks kill "$id" 2>/dev/null; done
	deadline=$(($(date +%s) + $2))
	while [ -n "$(running_containers)" ] && [ "$(date +%s)" -lt "$deadline" ]; do sleep 0.2; done
	for id in $(running); do ctr tasks kill --all --signal SIGKILL "$id" 2>/dev/null; done
	# The CRI plugin deletes each task that exits, which also ends its shim.
	deadline=$(($(date +%s) + 10))
	while [ -n "$(ctr tasks ls -q)" ] && [ "$(date +%s)" -lt "$deadline" ]; do sleep 0.2; done
	for id in $(ctr tasks ls -q); do ctr tasks delete --force "$id" >/dev/null 2>&1; done
	left=$(running | head -n 1)
	[ -z "$left" ] || { echo "container $left is still running after SIGKILL" >&2; exit 1; }
	;;
esac

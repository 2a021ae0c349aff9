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
sandboxes() { ctr containers ls -q 'labels."io.cri-containerd.kind"==sandbox'; }
containers() { ctr containers ls -q "labels.\"io.cri-containerd.kind\"==container${1-}"; }
terminate() { # IDS SECONDS: send the stop signal to these containers, and wait for them to exit
	[ -n "$1" ] || return 0
	for id in $(running | grep -Fx -e "$1"); do ctr tasks kill "$id" 2>/dev/null; done
	deadline=$(($(date +%s) + $2))
	while running | grep -qFx -e "$1" && [ "$(date +%s)" -lt "$deadline" ]; do sleep 0.2; done
}
# Only the CRI runs the CNI plugins, which release a pod's address and host ports. ctr cannot call it.
remove_sandboxes() { # IDS
	deadline=$(($(date +%s) + 30))
	for id in $1; do
		[ "$(date +%s)" -lt "$deadline" ] || break
		if command -v crictl; then
			timeout 15 crictl --runtime-endpoint "unix://$CONTAINERD_ADDRESS" --timeout 15s rmp --force "$id"
		else
			# A gRPC message of 66 bytes, whose first field is the ID of 64 bytes.
			printf '\0\0\0\0\102\n\100%s' "$id" | curl --disable --max-time 15 --noproxy '*' --http2-prior-knowledge \
				--unix-socket "$CONTAINERD_ADDRESS" -H 'Content-Type: application/grpc' -H 'TE: trailers' \
				--data-binary @- http://localhost/runtime.v1.RuntimeService/RemovePodSandbox
		fi >/dev/null 2>&1
	done
}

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
	PATH=$PATH:/usr/local/bin:/opt/bin # Kubespray installs crictl there
	# Pods with their own network go first, because a CNI plugin can need its agent, which uses the host network.
	networked='' clients=''
	for id in $(sandboxes); do
		ctr containers info --spec "$id" | grep -q '"type": "network"' || continue
		uid=$(ctr containers info "$id" | sed -n 's/^ *"io.kubernetes.pod.uid": "\([0-9a-f-]*\)".*/\1/p')
		networked="$networked $id"
		clients=$(containers ",labels.\"io.kubernetes.pod.uid\"==\"$uid\""; printf %s "$clients")
	done
	terminate "$clients" "$2"
	remove_sandboxes "$networked"
	for id in $networked; do sandboxes | grep -Fx "$id"; done # prints the sandboxes whose network remains
	terminate "$(containers)" "$2"
	remove_sandboxes "$(sandboxes)"
	for id in $(running); do ctr tasks kill --all --signal SIGKILL "$id" 2>/dev/null; done
	# The CRI plugin deletes each task that exits, which also ends its shim.
	deadline=$(($(date +%s) + 10))
	while [ -n "$(ctr tasks ls -q)" ] && [ "$(date +%s)" -lt "$deadline" ]; do sleep 0.2; done
	for id in $(ctr tasks ls -q); do ctr tasks delete --force "$id" >/dev/null 2>&1; done
	left=$(running | head -n 1)
	[ -z "$left" ] || { echo "container $left is still running after SIGKILL" >&2; exit 1; }
	;;
esac

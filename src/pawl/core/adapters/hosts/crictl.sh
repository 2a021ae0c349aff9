# Makes `crictl` usable in the script that follows. If crictl is not installed (the kubeadm package no longer
# depends on it), a shell function provides the subcommands that pawl uses, through containerd's own `ctr`.
# Sets $cri_client to "crictl", "ctr", or "" if the container runtime cannot be queried.
# Sets $other_runtime to "cri-o" or "docker", or to "" for containerd.

# kubespray installs crictl in directories that sudo does not search on every distribution.
PATH=$PATH:/usr/local/bin:/opt/bin
containerd_socket=${CONTAINERD_ADDRESS:-/run/containerd/containerd.sock}

# Many hosts still name the dockershim socket in /etc/crictl.yaml.
named=''
[ ! -r /etc/crictl.yaml ] || while read -r key named; do
	[ "$key" != runtime-endpoint: ] || break
done </etc/crictl.yaml
named=${named#[\"\']}
named=${named%[\"\']}
[ -S "${named#unix://}" ] || for socket in /run/containerd/containerd.sock /run/crio/crio.sock; do
	[ ! -S "$socket" ] ||
		export CONTAINER_RUNTIME_ENDPOINT="unix://$socket" IMAGE_SERVICE_ENDPOINT="unix://$socket"
done

other_runtime=''
[ ! -S /run/crio/crio.sock ] || other_runtime=cri-o
# Docker runs its own containerd, and cri-dockerd often remains after a migration, so the kubelet's endpoint decides.
if [ -S /run/cri-dockerd.sock ]; then
	endpoint=$(grep -Ehos '^[^#]*(container-runtime-endpoint[= ]|containerRuntimeEndpoint: *)[^ ]*' \
		/etc/default/kubelet /etc/sysconfig/kubelet /etc/kubernetes/kubelet.env /etc/kubernetes/kubelet-config.yaml \
		/var/lib/kubelet/kubeadm-flags.env /var/lib/kubelet/config.yaml | head -n 1)
	case ${endpoint:-$named} in *cri-dockerd.sock*)
		other_runtime=docker socket=unix:///run/cri-dockerd.sock
		export CONTAINER_RUNTIME_ENDPOINT="$socket" IMAGE_SERVICE_ENDPOINT="$socket"
		;;
	esac
fi

if command -v crictl >/dev/null; then
	cri_client=crictl
elif command -v ctr >/dev/null && [ -S "$containerd_socket" ] && [ -z "$other_runtime" ]; then
	cri_client=ctr
else
	cri_client=''
fi

[ "$cri_client" = crictl ] || crictl() (
	set +e
	[ -n "$cri_client" ] || { echo "crictl is not installed; install the cri-tools package" >&2; exit 78; }
	export CONTAINERD_NAMESPACE=k8s.io
	filter='labels."io.cri-containerd.kind"==container' last=''
	for word; do
		[ "$last" != --label ] || filter="$filter,labels.\"${word%%=*}\"==\"${word#*=}\""
		[ "$last" != --name ] || filter="$filter,labels.\"io.kubernetes.container.name\"~=\"$word\""
		last=$word
	done
	describe() { # ID: store the container's relevant fields in $info
		info=$(ctr containers info "$1" 2>/dev/null |
			grep -E '^ *"(CreatedAt|Image|Snapshotter|io.kubernetes.(pod|container).name|[vV]alue)": "')
	}
	field() { # NAME: store the first value of a field of $info in $value, without starting a process
		value=${info#*\""$1"\": \"}
		[ "$value" != "$info" ] || value=''
		value=${value%%\"*}
	}
	running() { printf '%s\n' "$tasks" | grep -q "^$1 .* RUNNING"; }
	snapshotter() { # the one that existing containers use
		describe "$(ctr containers ls -q "$filter" | head -n 1)"
		field Snapshotter
		echo "${value:-overlayfs}"
	}
	# Before containerd 2.0, ctr downloads images itself. It needs the proxy and the CAs with which containerd pulls them.
	use_daemon_environment() {
		unset http_proxy https_proxy no_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY
		pid=$(systemctl show -p MainPID -- containerd.service)
		while IFS= read -r setting; do
			[ -z "$setting" ] || export "${setting?}"
		done <<-SETTINGS
			$(tr '\0' '\n' <"/proc/${pid#*=}/environ" | grep -iE '^((https?|no)_proxy|ssl_cert_(file|dir))=')
		SETTINGS
	} 2>/dev/null
	case "$1 ${2-}" in
	'ps -q')
		ids=$(ctr containers ls -q "$filter") || exit
		[ -z "$ids" ] || tasks=$(ctr tasks ls) || exit
		for id in $ids; do
			! running "$id" || echo "$id"
		done
		;;
	'ps -a') # as JSON
		ids=$(ctr containers ls -q "$filter") && tasks=$(ctr tasks ls) || exit
		comma=''
		echo '{"containers": ['
		for id in $ids; do
			describe "$id" || continue # removed in the meantime
			state=EXITED
			! running "$id" || state=RUNNING
			# The CRI plugin keeps the restart count in a base64-encoded extension.
			attempt=$(printf '%s\n' "$info" | sed -n 's/^ *"[vV]alue": "\([A-Za-z0-9+/=]*\)".*/\1/p' |
				base64 -d 2>/dev/null | grep -ao '"attempt":[0-9]\{1,9\}' | head -n 1)
			field io.kubernetes.pod.name && pod_name=$value
			field io.kubernetes.container.name && container_name=$value
			field Image && image_name=$value
			field CreatedAt
			printf '%s{"id": "%s", "metadata": {%s}, "state": "CONTAINER_%s", "createdAt": "%s",\n' \
				"$comma" "$id" "$attempt" "$state" "$(date -d "$value" +%s%N)"
			printf '"imageRef": "%s", "labels": {"io.kubernetes.pod.name": "%s", "io.kubernetes.container.name": "%s"}}\n' \
				"$image_name" "$pod_name" "$container_name"
			comma=,
		done
		echo ']}'
		;;
	'images -o') # as JSON; ctr prints one row for each name of an image
		rows=$(ctr images ls) || exit
		printf '%s\n' "$rows" | awk 'NR > 1 {
			seen[$3] = 1
			if ($1 ~ /@/) digests[$3] = digests[$3] ",\"" $1 "\""; else tags[$3] = tags[$3] ",\"" $1 "\""
		} END {
			printf "{\"images\": ["
			for (id in seen)
				printf "%s{\"id\": \"%s\", \"repoTags\": [%s], \"repoDigests\": [%s]}",
					(count++ ? "," : ""), id, substr(tags[id], 2), substr(digests[id], 2)
			print "]}"
		}'
		;;
	'inspect '*) ctr tasks ls | awk -v id="$last" '$1 == id { print $2 }' ;; # the PID
	'imagefsinfo '*) echo "containerd.snapshotter.v1.$(snapshotter)" ;;
	'inspecti '* | 'pull '*)
		case ${last%%/*} in *.* | *:* | localhost) ;; *) last=docker.io/$last ;; esac
		if [ "$1" = inspecti ]; then # the digest
			ctr images ls "name==\"$last\"" | awk 'NR == 2 { print $3 }' | grep .
		else
			use_daemon_environment
			hosts=$(containerd config dump 2>/dev/null | sed -n "s/^ *config_path = [\"']\\(\\/[^:\"']*\\).*/\\1/p" | head -n 1)
			ctr images pull --snapshotter "$(snapshotter)" --hosts-dir "${hosts:-/etc/containerd/certs.d}" "$last" || {
				echo "(pulled with ctr, which ignores mirrors and credentials in config.toml; install crictl to use them)" >&2
				exit 1
			}
		fi
		;;
	*) echo "crictl is not installed; install the cri-tools package for 'crictl $1'" >&2; exit 78 ;;
	esac
)

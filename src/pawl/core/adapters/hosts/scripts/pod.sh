# Consumes the arguments COMPONENT and POD, and defines `running` and `pid` (after crictl.sh).
component=$1 pod=$2
shift 2
running() { # print the IDs of the running containers of the pod
	crictl ps -q --state Running --label io.kubernetes.pod.namespace=kube-system \
		--label "io.kubernetes.pod.name=$pod" --label "io.kubernetes.container.name=$component"
}
pid() { # print the host PID of the main process of the container
	ids=$(running) || return
	id=${ids%%[[:space:]]*}
	[ -z "$id" ] || crictl inspect --output go-template --template '{{.info.pid}}' "$id"
}

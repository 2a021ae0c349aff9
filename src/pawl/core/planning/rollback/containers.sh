# Defines `list COMPONENT` and `stop ID...` for containers, with crictl or else ctr.
PATH=$PATH:/usr/local/bin:/opt/bin
if test -S /run/cri-dockerd.sock && docker ps -q --filter label=io.kubernetes.pod.name | grep -q .; then
	export CONTAINER_RUNTIME_ENDPOINT=unix:///run/cri-dockerd.sock IMAGE_SERVICE_ENDPOINT=unix:///run/cri-dockerd.sock
fi
list() {
	if command -v crictl >/dev/null; then
		crictl ps -q --label io.kubernetes.pod.namespace=kube-system --label "io.kubernetes.container.name=$1"
	else
		tasks=$(ctr -n k8s.io tasks ls) &&
			all=$(ctr -n k8s.io containers ls -q 'labels."io.kubernetes.pod.namespace"==kube-system,labels."io.kubernetes.container.name"=='"$1") ||
			return
		for id in $all; do
			case $tasks in *"$id "*) echo "$id" ;; esac
		done
	fi
}
stop() {
	if command -v crictl >/dev/null; then
		crictl stop "$@"
	else
		for id; do ctr -n k8s.io tasks kill "$id"; done
	fi
}

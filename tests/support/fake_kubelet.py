"""A fake kubelet and container runtime that implement only the commands that pawl uses.

A static pod runs while its manifest is in the kubelet's manifest directory. Each image contains a
binary that prints the image's tag. kube-system also contains an unrelated pod with the same
container name.

Tests control the fake with files next to `crictl`. "build" changes the build of all images.
"removed" makes the images unavailable until the next pull. If "images" exists, it lists the only
images that the host has.
"""

from pathlib import Path

from pawl.core.model.settings.access import SshConfig

CRICTL = """\
#!/bin/sh
here=${0%/*}
manifests=$(cat "$here/manifests")
label() { # VALUE of io.kubernetes.container.name among the arguments
	for word; do case $word in io.kubernetes.container.name=*) echo "${word#*=}" ;; esac; done
}
each() { # FORMAT: for each manifest its component and image
	for file in "$manifests"/*.yaml; do
		[ -e "$file" ] || continue
		name=$(basename "$file" .yaml)
		printf "$1" "$name" "$name" "$(sed -n 's/^ *image: //p' "$file")"
	done
}
case "$1 $2" in
'ps -q')
	name=$(label "$@")
	[ ! -e "$manifests/$name.yaml" ] || echo "id-$name"
	case "$*" in *" io.kubernetes.pod.name=$name-h1 "*) ;; *) echo id-of-another ;; esac
	;;
'ps -a')
	pod='{"labels": {"io.kubernetes.container.name": "%s", "io.kubernetes.pod.name": "%s-h1"}'
	runs='"imageRef": "%s", "state": "CONTAINER_RUNNING", "createdAt": "9000000000"}'
	echo '{"containers": ['
	each "$pod, $runs,\\n" | sed '$s/,$//'
	echo ']}'
	;;
'images -o')
	echo '{"images": ['
	each '{"id": "%s-%s", "repoTags": ["%s"]},\\n' | sed '$s/,$//'
	echo ']}'
	;;
imagefsinfo*) echo '{"mountpoint": "/var/lib/containerd/io.containerd.snapshotter.v1.zfs"}' ;;
inspecti*)
	[ ! -e "$here/removed" ] || exit 1
	for image; do :; done
	[ ! -e "$here/images" ] || grep -qxF -- "$image" "$here/images" || exit 1
	echo "sha256:$(cat "$here/build" 2>/dev/null)$image"
	;;
inspect*) echo 1 ;;
pull*)
	rm -f "$here/removed"
	[ ! -e "$here/images" ] || echo "$2" >>"$here/images"
	;;
esac
"""
CTR = """\
#!/bin/sh
[ "$CONTAINERD_SNAPSHOTTER" = zfs ] || { echo 'snapshotter "overlayfs": not found' >&2; exit 1; }
case $4 in
mount)
	mkdir -p "$6/usr/local/bin"
	tag=${5##*:}
	printf '#!/bin/sh\\necho etcd Version: %s\\n' "${tag%-0}" >"$6/usr/local/bin/etcd"
	[ ! -e "${0%/*}/build" ] || cat "${0%/*}/build" >>"$6/usr/local/bin/etcd"
	;;
unmount) rm -rf "$6/usr" ;;
esac
"""
MANIFEST = """\
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --name=h1
    image: registry.k8s.io/etcd:VERSION-0
    name: etcd
"""


def kubelet(ssh: SshConfig, manifests: Path, version: str) -> None:
    """Install a fake kubelet that runs the given etcd version on the host that `ssh` connects
    to."""
    bin_dir = Path(ssh.key).parent / "sshd-bin"
    for name in ("build", "removed", "images"):
        (bin_dir / name).unlink(missing_ok=True)
    for name, text in (("crictl", CRICTL), ("ctr", CTR)):
        (bin_dir / name).write_text(text)
        (bin_dir / name).chmod(0o755)
    manifests.mkdir(parents=True, exist_ok=True)
    (bin_dir / "manifests").write_text(str(manifests))
    (manifests / "etcd.yaml").write_text(MANIFEST.replace("VERSION", version))

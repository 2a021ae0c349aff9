# Sets up one machine of cluster.yaml on Ubuntu 22.04. The user data sets the upper-case variables.
#
# kubeadm only writes this machine's files, so the launch template alone selects its version.
# shellcheck disable=SC2153
set -eu
address=$(hostname -I | cut -d ' ' -f 1)
# CloudFormation generates a name with capitals, which kubeadm rejects (kubernetes/kubernetes#82399).
endpoint=$(echo "${ENDPOINT:-}" | tr '[:upper:]' '[:lower:]')
download() { curl --fail --silent --show-error --location --retry 10 --retry-all-errors "$@"; }
retry() { until "$@"; do sleep 5; done; }

start_etcd() {
    release=etcd-v3.5.21-linux-amd64
    download -o /tmp/etcd.tar.gz "https://github.com/etcd-io/etcd/releases/download/v3.5.21/$release.tar.gz"
    tar -xzf /tmp/etcd.tar.gz -C /usr/local/bin --strip-components=1 "$release/etcd"
    systemd-run --unit=etcd --property=Restart=always /usr/local/bin/etcd --data-dir=/var/lib/etcd \
        "--listen-client-urls=http://$address:2379" "--advertise-client-urls=http://$address:2379"
}

install_packages() {
    modprobe br_netfilter
    sysctl -w net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    repository=https://pkgs.k8s.io/core:/stable:/v${VERSION%.*}/deb
    download -o /usr/share/keyrings/kubernetes.asc "$repository/Release.key"
    echo "deb [signed-by=/usr/share/keyrings/kubernetes.asc] $repository/ /" \
        >/etc/apt/sources.list.d/kubernetes.list
    export DEBIAN_FRONTEND=noninteractive
    retry apt-get update
    retry apt-get install -y containerd conntrack "kubeadm=$VERSION-*" "kubectl=$VERSION-*" "kubelet=$VERSION-*"
    mkdir -p /etc/containerd
    cat >/etc/containerd/config.toml <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { SystemdCgroup = true }
EOF
    systemctl restart containerd
}

print_configuration() {
    cat <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: "$address"}
nodeRegistration:
  criSocket: unix:///run/containerd/containerd.sock
  kubeletExtraArgs: [{name: provider-id, value: "aws:///$ZONE/$1"}]
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v$VERSION
controlPlaneEndpoint: "$endpoint:6443"
networking: {podSubnet: 10.244.0.0/16}
etcd: {external: {endpoints: ["http://$ETCD:2379"]}}
apiServer:
  extraArgs:
    - {name: shutdown-delay-duration, value: 5s}
    - {name: shutdown-watch-termination-grace-period, value: 2s}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
shutdownGracePeriod: 30s
shutdownGracePeriodCriticalPods: 20s
EOF
}

# phase NAME...: run one phase of `kubeadm init`.
phase() { kubeadm init phase "$@" --config /etc/kubernetes/kubeadm.yaml; }

write_files() {
    umask 077
    mkdir -p /etc/kubernetes/pki
    print_configuration "$(cat /var/lib/cloud/data/instance-id)" >/etc/kubernetes/kubeadm.yaml
    echo "$CA_CERTIFICATE" | base64 -d >/etc/kubernetes/pki/ca.crt
    echo "$CA_KEY" | base64 -d >/etc/kubernetes/pki/ca.key
    if [ "$ROLE" = worker ]; then
        # From 1.33 on, `phase kubeconfig kubelet` would select an API server on this machine.
        kubeadm kubeconfig user --config /etc/kubernetes/kubeadm.yaml --org system:nodes \
            --client-name "system:node:$(hostname)" >/etc/kubernetes/kubelet.conf
        return
    fi
    echo "$SERVICE_ACCOUNT_KEY" | base64 -d >/etc/kubernetes/pki/sa.key
    openssl pkey -in /etc/kubernetes/pki/sa.key -pubout -out /etc/kubernetes/pki/sa.pub
    phase certs all
    phase kubeconfig all
    phase control-plane all
}

register_control_plane() {
    set -- kubectl --kubeconfig /etc/kubernetes/super-admin.conf --server "https://$address:6443"
    retry "$@" taint node "$(hostname)" node-role.kubernetes.io/control-plane:NoSchedule --overwrite
    retry "$@" label node "$(hostname)" node-role.kubernetes.io/control-plane= --overwrite
    # Only the first machine installs the add-ons.
    if [ -z "$(retry "$@" get namespace kube-flannel --ignore-not-found -o name)" ]; then
        retry phase addon all
        retry "$@" apply -f https://github.com/flannel-io/flannel/releases/download/v0.27.4/kube-flannel.yml
    fi
}

if [ "$ROLE" = etcd ]; then
    start_etcd
else
    install_packages
    write_files
    phase kubelet-start
    [ "$ROLE" = worker ] || register_control_plane
fi

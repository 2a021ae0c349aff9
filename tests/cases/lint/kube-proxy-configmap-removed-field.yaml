# kube-proxy logs the field that 1.26 removed and still starts. All older kubeadm clusters have it.
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-proxy, namespace: kube-system}
data:
  config.conf: |
    apiVersion: kubeproxy.config.k8s.io/v1alpha1
    kind: KubeProxyConfiguration
    mode: ipvs
    udpIdleTimeout: 0s

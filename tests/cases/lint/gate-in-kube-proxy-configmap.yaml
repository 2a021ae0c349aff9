# EndpointSliceProxying was removed in 1.25, so kube-proxy does not start.
# exit: 2
# expect: 12 blocker gate-removed KubeProxyConfiguration
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-proxy, namespace: kube-system}
data:
  config.conf: |-
    apiVersion: kubeproxy.config.k8s.io/v1alpha1
    kind: KubeProxyConfiguration
    featureGates:
      EndpointSliceProxying: true
    mode: iptables

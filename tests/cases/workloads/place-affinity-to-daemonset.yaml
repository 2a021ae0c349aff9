# Hubble Relay requires a Cilium agent on its node, and every new node will run one.
# exit: 0
# expect: method relay restart
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: cilium}}
  template:
    metadata: {labels: {k8s-app: cilium}}
    spec:
      containers: [{name: agent, image: registry.example/agent:1, readinessProbe: {tcpSocket: {port: 80}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: relay, namespace: kube-system}
spec:
  replicas: 1
  selector: {matchLabels: {k8s-app: relay}}
  template:
    metadata: {labels: {k8s-app: relay}}
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector: {matchLabels: {k8s-app: cilium}}
              topologyKey: kubernetes.io/hostname
      containers: [{name: relay, image: registry.example/relay:1, readinessProbe: {tcpSocket: {port: 80}}}]

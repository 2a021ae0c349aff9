# CSI drivers and the Prometheus operator reference a kubelet directory or Service, but are not kubelets.
# exit: 2
# expect: 29 blocker flag-removed DaemonSet wrapped
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: driver}
spec:
  template:
    spec:
      containers:
      - name: driver
        args: [--kubelet-dir=/var/lib/kubelet, --logtostderr]
      - name: mounter
        args: [--root-dir, /var/lib/kubelet, --logtostderr]
      - name: operator
        args: [--kubelet-service=kube-system/kubelet, --logtostderr=true]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: wrapped}
spec:
  template:
    spec:
      containers:
      - name: kubelet
        command: [/usr/bin/nsenter, --target, "1", --]
        args:
        - /usr/bin/kubelet
        - --logtostderr

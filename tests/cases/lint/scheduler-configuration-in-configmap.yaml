# The scheduler configuration is embedded in a ConfigMap. Its API version was removed in 1.29.
# exit: 2
# expect: 9 blocker configuration-removed KubeSchedulerConfiguration
apiVersion: v1
kind: ConfigMap
metadata: {name: extra-scheduler, namespace: kube-system}
data:
  scheduler.yaml: |
    apiVersion: kubescheduler.config.k8s.io/v1beta3
    kind: KubeSchedulerConfiguration
    profiles:
    - schedulerName: extra

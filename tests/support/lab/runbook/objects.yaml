# Prometheus uses the operator's default storage, an emptyDir, so it loses its data in each drain.
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: lab, namespace: default}
spec:
  version: vPROMETHEUS_VERSION
  serviceAccountName: prometheus
  scrapeInterval: 15s
  serviceMonitorSelector: {}
  serviceMonitorNamespaceSelector: {}
  ruleSelector: {}
  ruleNamespaceSelector: {}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus, namespace: default}
spec:
  type: NodePort
  selector: {prometheus: lab}
  ports: [{port: 9090, nodePort: 30090}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: kube-state-metrics, namespace: kube-system}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: kube-state-metrics}}
  endpoints: [{port: http-metrics, honorLabels: true}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: apiserver, namespace: default}
spec:
  selector: {matchLabels: {component: apiserver}}
  endpoints:
  - port: https
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig: {caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, serverName: kubernetes}
    metricRelabelings:  # The latency metrics would reflect the load of the test host.
    - {action: keep, sourceLabels: [__name__], regex: apiserver_request_total}
---
apiVersion: v1
kind: Service
metadata: {name: redis-observer, namespace: pawl-lab}
spec:
  type: NodePort
  selector: {app: redis}
  ports: [{port: 6379, nodePort: 30379}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client, namespace: pawl-lab}
spec:
  replicas: 12
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      automountServiceAccountToken: false
      containers:
      - name: client
        image: pawl.lab/redis-client:1
        env:  # pawl infers the dependency from the name. The address keeps DNS out of the results.
        - {name: REDIS, value: "$(REDIS_SERVICE_HOST):6379"}
        - {name: REDIS_NAME, value: redis.pawl-lab}
